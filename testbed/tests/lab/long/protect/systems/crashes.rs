//! A power cut at each step of a conversion, and of its undo.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::{ARCHIVE, INSIDE, PICKY, PROTECT, Pair, SERVES, SERVES_PLAIN};

/// Much shorter than the start of the service.
const COUNT_INTERVAL: Duration = Duration::from_millis(50);

/// Counts the instances of the service on all servers and in all systems of a lab. Their processes are visible to the test.
struct Counter {
    is_done: Arc<AtomicBool>,
    most: mpsc::Receiver<usize>,
}

impl Counter {
    /// Also returns the setup of the service, whose command it tells apart from those of other labs.
    fn start() -> (Counter, String) {
        let option = format!("-Xlab{}", std::process::id());
        let setup = ARCHIVE.replace("python3", &format!("python3 {option}"));
        let (is_done, (sender, most)) = (Arc::new(AtomicBool::new(false)), mpsc::channel());
        let (command, must_stop) = (format!("python3\0{option}\0"), is_done.clone());
        let count = move || {
            let processes = fs::read_dir("/proc").unwrap().flatten();
            let commands =
                processes.filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
            commands
                .filter(|found| found.starts_with(command.as_bytes()))
                .count()
        };
        std::thread::spawn(move || {
            let mut most = 0;
            while !must_stop.load(Ordering::Relaxed) {
                most = most.max(count());
                std::thread::sleep(COUNT_INTERVAL);
            }
            sender.send(most)
        });
        (Counter { is_done, most }, setup)
    }

    #[track_caller]
    fn assert_never_twice(self) {
        self.is_done.store(true, Ordering::Relaxed);
        assert_eq!(self.most.recv().unwrap(), 1, "instances at one time");
    }
}

impl Pair {
    /// Starts `command` on s1, and cuts its power as soon as each of the `conditions` has held there in turn.
    fn crash_during(&self, command: &str, conditions: &[&str]) {
        // The signal stops the conversion at that point, however long the cut takes.
        let stop = "pkill -STOP -x 'sknode|exe'";
        let waits = conditions
            .iter()
            .map(|condition| format!("until {condition}; do sleep 0.01; done\n"));
        self.run(
            "s1",
            &format!(
                "cat >/run/trigger <<'SCRIPT'\n{}{stop}; touch /run/triggered\nSCRIPT
                systemd-run --unit=sidekick-trigger sh /run/trigger; systemd-run --unit=attempt {command}",
                String::from_iter(waits)
            ),
        );
        let is_triggered = || self.attempt("s1", "[ -e /run/triggered ]");
        testbed::wait::until("the step", 3 * super::DEADLINE, is_triggered).unwrap();
        self.cut("s1");
        self.power_on("s1");
        self.until("s1", "! skcli status | grep -i 'protect.*office'");
    }

    /// Repeats `command` unless the conversion has completed by itself.
    fn complete(&self, command: &str) {
        self.until(
            "s1",
            &format!("{command} || skcli module state office | grep PRIM"),
        );
        self.wait_healthy();
    }
}

fn a_crash_leaves_one_server(condition: &str) {
    let (counter, setup) = Counter::start();
    let pair = Pair::of_office("", &setup);
    let command = format!("{PROTECT} --address 10.77.1.100 --yes");
    pair.crash_during(&command, &[condition]);
    pair.until_client(&format!("{SERVES} || {SERVES_PLAIN}"));
    pair.complete(&command);
    pair.until_client(&format!("{SERVES} && ! {SERVES_PLAIN}"));
    counter.assert_never_twice();
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_during_the_copy() {
    a_crash_leaves_one_server("[ -e /sidekick-systems/office/files/etc ]");
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_after_the_stop() {
    a_crash_leaves_one_server("! systemctl --quiet is-active archive");
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_after_the_rename() {
    a_crash_leaves_one_server("[ ! -e /srv/archive ]");
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_during_the_first_boot() {
    a_crash_leaves_one_server("pgrep -x systemd-nspawn");
}

/// The proof fails, so the conversion is undone until `condition` holds.
fn a_crash_leaves_the_former_server(condition: &str) {
    let (counter, setup) = Counter::start();
    let log = "echo old >/var/log/shop.log; fallocate --length 520M /var/log/shop.log";
    let pair = Pair::of_office("", &format!("{setup}; {log}; {PICKY}"));
    let command = format!("{PROTECT} --address 10.77.1.100 --yes");
    pair.crash_during(
        &command,
        &[&format!("{INSIDE} test -e /etc/note"), condition],
    );
    pair.until_client("curl -fsm 2 10.77.1.1:8081/note | grep -x inside");
    pair.until("s1", "systemctl is-active picky");
    pair.run(
        "s1",
        "grep inside /etc/note; [ $(head -n 1 /var/log/shop.log) = old ]",
    );
    pair.complete(&format!("{command} --without picky"));
    pair.until_client(&format!("{SERVES} && ! {SERVES_PLAIN}"));
    counter.assert_never_twice();
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_before_the_undo_renames() {
    a_crash_leaves_the_former_server("! pgrep -x systemd-nspawn");
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_while_the_undo_copies() {
    a_crash_leaves_the_former_server("[ -e /srv/archive ]");
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_while_the_address_moves() {
    let (counter, setup) = Counter::start();
    let pair = Pair::of_office("", &setup);
    pair.run(
        "s1",
        "ip address add 10.77.1.11/24 dev lan1; skcli cluster set s1 --address 10.77.1.11
        sed -i s,10.77.1.1/,10.77.1.11/, /etc/network/interfaces.d/lans; sync /etc/network/interfaces.d/lans",
    );
    pair.wait_healthy();
    let command = format!("{PROTECT} --address 10.77.1.1 --yes");
    pair.crash_during(&command, &["! ip address | grep -q ' 10.77.1.1/'"]);
    pair.until_client(SERVES_PLAIN);
    pair.complete(&command);
    pair.run("s1", &format!("{INSIDE} systemctl is-active archive"));
    pair.until_client(SERVES_PLAIN);
    counter.assert_never_twice();
}
