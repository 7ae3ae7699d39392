use super::*;
use crate::testing::Nobody;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

const STORY: &str = "02:00:00:00:00:01 on eth0 has it";

fn down(text: &str) -> Fault {
    Fault::Down(text.to_owned())
}

fn not_clear(text: &str) -> Fault {
    Fault::Unclear(text.to_owned())
}

async fn refuse(to: SocketAddr) -> Result<(), Fault> {
    Err(down(&format!("{to} refuses")))
}

/// Goal: while another machine has the virtual address, the application runs without it, and nothing restarts it.
#[tokio::test]
async fn regression_an_address_of_another_machine_says_nothing_about_the_application() {
    let daemon = Nobody::but("127.0.0.1", STORY);
    let host = Host::new("127.0.0.1", daemon.clone());
    let found = host.try_all(80, refuse).await;
    let said = format!("{STORY}; 127.0.0.1:80 refuses");
    assert_eq!(found, Err(not_clear(&said)));
    let silence = host.silence("no answer".to_owned());
    assert_eq!(silence, not_clear(&format!("{STORY}; no answer")));

    let other = Host::new("127.0.0.2", daemon);
    let found = other.try_all(80, refuse).await;
    assert_eq!(found, Err(down("127.0.0.2:80 refuses")));
    assert_eq!(other.silence("no answer".to_owned()), down("no answer"));
}

/// Goal: a name server that is down or slow restarts no application. Method: it answers once, fails, and then hangs.
#[tokio::test]
async fn regression_the_last_addresses_count_while_the_name_server_is_down() {
    let (works, hangs) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicBool::new(false)),
    );
    let (is_up, is_slow) = (Arc::clone(&works), Arc::clone(&hangs));
    let lookup = move |_: &str| {
        if is_slow.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_secs(2));
        }
        match is_up.load(Ordering::SeqCst) {
            true => Ok(vec!["127.0.0.3:0".parse().unwrap()]),
            false => Err(io::Error::other("try again")),
        }
    };
    let host = Host::with_lookup("db.example", Nobody::at_all(), Arc::new(lookup));
    let accept = async |to: SocketAddr| Ok::<_, Fault>(to.to_string());

    let never_known = not_clear("db.example has no address: try again");
    assert_eq!(host.try_all(5, accept).await, Err(never_known));
    let silence = host.silence("no answer".to_owned());
    assert_eq!(
        silence,
        not_clear("the name db.example has not been resolved")
    );

    works.store(true, Ordering::SeqCst);
    let reached = Ok("127.0.0.3:5".to_owned());
    assert_eq!(host.try_all(5, accept).await, reached);
    works.store(false, Ordering::SeqCst);
    assert_eq!(host.try_all(5, accept).await, reached);
    let refused = host.try_all(5, refuse).await;
    assert_eq!(refused, Err(down("127.0.0.3:5 refuses")));

    hangs.store(true, Ordering::SeqCst);
    let begun = Instant::now();
    assert_eq!(host.try_all(5, accept).await, reached);
    assert!(begun.elapsed() < Duration::from_secs(2));
}

#[test]
fn errors_of_this_server_say_nothing_about_the_host() {
    let of = |number: i32| {
        let error = io::Error::from_raw_os_error(number);
        fault_of(&error, "it failed".to_owned())
    };
    for number in [libc::EADDRNOTAVAIL, libc::EMFILE, libc::ENOBUFS] {
        assert_eq!(of(number), not_clear("it failed"), "{number}");
    }
    for number in [libc::ECONNREFUSED, libc::EHOSTUNREACH, libc::ENETUNREACH] {
        assert_eq!(of(number), down("it failed"), "{number}");
    }
}
