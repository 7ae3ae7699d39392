//! Stops some threads of a process and lets the others run, by a threaded control group and its freezer.

use crate::wait;
use anyhow::{Context as _, bail, ensure};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The kernel stops them within this time.
const FROZEN_DEADLINE: Duration = Duration::from_secs(5);

/// Stops the threads of `pid` whose names begin with `name`, below `group`; until the process ends.
///
/// # Errors
/// It has no such thread, or the kernel refuses.
pub(super) fn freeze(group: &Path, pid: u32, name: &str) -> anyhow::Result<usize> {
    // A group may be threaded only where no other group with processes is its sibling.
    let home = group.join("daemon");
    let frozen = home.join("frozen");
    fs::create_dir_all(&frozen).with_context(|| format!("make {}", frozen.display()))?;
    fs::write(home.join("cgroup.procs"), pid.to_string())?;
    fs::write(frozen.join("cgroup.type"), "threaded")?;
    let mut count = 0;
    for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = entry?.path();
        let Some(id) = thread.file_name() else {
            continue;
        };
        if fs::read_to_string(thread.join("comm")).is_ok_and(|comm| comm.starts_with(name)) {
            fs::write(frozen.join("cgroup.threads"), id.as_encoded_bytes())?;
            count += 1;
        }
    }
    ensure!(count > 0, "process {pid} has no thread called {name}");
    wait::until("threads that stop while they rest", FROZEN_DEADLINE, || {
        stop_at_rest(&frozen).map_err(|error| format!("{error:#}"))
    })?;
    Ok(count)
}

/// A thread that stops in the middle of its work may hold a lock of the whole process, such as those of the allocator. The other threads
/// would then stop too, so it is let go again.
fn stop_at_rest(frozen: &Path) -> anyhow::Result<()> {
    fs::write(frozen.join("cgroup.freeze"), "1")?;
    wait::until("stopped threads", FROZEN_DEADLINE, || {
        let events = fs::read_to_string(frozen.join("cgroup.events")).map_err(|e| e.to_string())?;
        if events.lines().any(|line| line == "frozen 1") {
            Ok(())
        } else {
            Err(events)
        }
    })?;
    for thread in fs::read_to_string(frozen.join("cgroup.threads"))?.lines() {
        let call = fs::read_to_string(format!("/proc/{thread}/syscall"))?;
        if !is_waiting(&call) {
            fs::write(frozen.join("cgroup.freeze"), "0")?;
            bail!("thread {thread} is at work: {call}");
        }
    }
    Ok(())
}

/// `call` is the number of a system call and its arguments, as `/proc` shows them.
fn is_waiting(call: &str) -> bool {
    let mut words = call.split(' ');
    let number = words
        .next()
        .and_then(|word| word.parse::<libc::c_long>().ok());
    let operation = words
        .nth(1)
        .and_then(|word| i32::from_str_radix(word.trim_start_matches("0x"), 16).ok());
    match number {
        Some(libc::SYS_futex) => operation.is_some_and(|operation| {
            [libc::FUTEX_WAIT, libc::FUTEX_WAIT_BITSET]
                .contains(&(operation & libc::FUTEX_CMD_MASK))
        }),
        #[cfg(target_arch = "x86_64")]
        Some(libc::SYS_epoll_wait) => true,
        Some(libc::SYS_epoll_pwait | libc::SYS_restart_syscall) => true,
        Some(_) | None => false,
    }
}
