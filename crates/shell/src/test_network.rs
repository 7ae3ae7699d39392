//! Networks for tests: each thread of a test may run in a network namespace of its own, which the kernel removes with the thread. The
//! namespaces have no names, so nothing is left behind.
#![expect(
    unsafe_code,
    reason = "moving a thread to another namespace is unsafe in rustix"
)]

use std::process::Command;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Instant;

use rustix::thread::{UnshareFlags, gettid, unshare_unsafe};

/// Runs `test` in a thread with an empty network of its own (loopback up), and passes its panic on. Where namespaces cannot be made, the
/// test is skipped.
pub(crate) fn in_own_network(test: impl FnOnce() + Send + 'static) {
    needs::programs(&["ip", "nsenter"]);
    let body = move || {
        enter_new_network();
        test();
    };
    let outcome = std::thread::spawn(body).join();
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

/// Another host: a thread that stays in its own network until it is dropped.
pub(crate) struct Host {
    leave: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
    tid: i32,
}

impl Host {
    pub(crate) fn new() -> Host {
        let (leave, left) = channel::<()>();
        let (ready, is_ready) = channel();
        let thread = std::thread::spawn(move || {
            enter_new_network();
            ready.send(gettid().as_raw_nonzero().get()).unwrap();
            // Ends when the other side is dropped.
            let _ = left.recv();
        });
        Host {
            leave: Some(leave),
            thread: Some(thread),
            tid: is_ready.recv().unwrap(),
        }
    }

    /// Moves an interface of this thread's network to the host.
    pub(crate) fn take(&self, interface: &str) {
        run(&format!("ip link set {interface} netns {}", self.tid));
    }

    /// Runs a command in the host's network.
    pub(crate) fn run(&self, command: &str) {
        run(&self.inside(command));
    }

    /// The output of a command in the host's network.
    pub(crate) fn output(&self, command: &str) -> String {
        output(&self.inside(command))
    }

    fn inside(&self, command: &str) -> String {
        format!("nsenter --net=/proc/{}/ns/net {command}", self.tid)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.leave.take());
        let _ = self.thread.take().unwrap().join();
    }
}

/// Runs a command in the network of the calling thread. An address that it adds with `nodad` answers when this returns.
pub(crate) fn run(command: &str) {
    let mut words = command.split_whitespace();
    let program = words.next().unwrap();
    let status = Command::new(program).args(words).status().unwrap();
    assert!(status.success(), "{command}: {status}");
    if let Some((ip, rest)) = command.split_once(" addr add ")
        && let Some((address, options)) = rest.split_once('/')
        && options.contains("nodad")
    {
        await_local_route(ip, address);
    }
}

/// A worker of the kernel gives an IPv6 address its route and its multicast group after `ip` has ended. Until then a connection to the
/// address looks for it on the LAN.
fn await_local_route(ip: &str, address: &str) {
    let start = Instant::now();
    while output(&format!("{ip} -6 route show table local {address}")).is_empty() {
        assert!(start.elapsed().as_secs() < 20, "{address} gets no route");
    }
}

/// The output of a command.
pub(crate) fn output(command: &str) -> String {
    let mut words = command.split_whitespace();
    let program = words.next().unwrap();
    let output = Command::new(program).args(words).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn enter_new_network() {
    // SAFETY: only the network of the calling thread changes; no memory or descriptor is shared
    // differently afterwards.
    let entered = unsafe { unshare_unsafe(UnshareFlags::NEWNET) };
    needs::made(entered, "network namespaces");
    run("ip link set lo up");
}
