//! How a test says what it needs of the machine. For tests only.
//!
//! Where a need is missing the test ends with the panic `skipped: WHY`, so that no runner takes it for passed.
//! `tools/test` knows that panic and reports a skip. With `CI` set it allows only the skips in `.ci/unmet-needs`.
//!
//! `cargo test` cannot skip a test that has begun, so each test with a need also has `#[ignore = "needs ..."]`. `tools/test` runs them all.

use std::fmt::Display;

/// Fails a test that lacks the attribute. nextest runs each test in a process of its own, with `--ignored` if it has one.
#[track_caller]
fn require_attribute(need: &str) {
    let is_declared = std::env::args().any(|it| it == "--ignored");
    assert!(
        is_declared || std::env::var_os("NEXTEST").is_none(),
        "add #[ignore = \"needs {need}\"] to this test"
    );
}

/// Ends the test as skipped. Tests are grouped by `why`, so it names no temporary path.
#[track_caller]
pub fn skip(why: impl Display) -> ! {
    panic!("skipped: {why}")
}

/// Skips if there is a reason, such as the answer of `testbed::cluster::missing`.
#[track_caller]
pub fn skip_if(why: Option<String>) {
    require_attribute("a lab");
    if let Some(why) = why {
        skip(why);
    }
}

/// Skips unless the need is met.
#[track_caller]
pub fn that(is_met: bool, need: &str) {
    require_attribute(need);
    if !is_met {
        skip(format_args!("needs {need}"));
    }
}

/// What an attempt has made. Skips if it failed: for a need that shows only when it is tried.
#[track_caller]
pub fn made<T, E: Display>(attempt: Result<T, E>, need: &str) -> T {
    require_attribute(need);
    match attempt {
        Ok(made) => made,
        Err(error) => skip(format_args!("needs {need}\n{error}")),
    }
}

/// The rights of root.
#[track_caller]
pub fn root() {
    that(rustix::process::geteuid().is_root(), "root");
}

/// Root, and the device through which FUSE mounts. A sandbox may have put another one in its place.
#[track_caller]
pub fn fuse() {
    require_attribute("root and FUSE");
    root();
    let device = rustix::fs::stat("/dev/fuse").map(|device| device.st_rdev);
    that(device == Ok(rustix::fs::makedev(10, 229)), "/dev/fuse");
}

/// These programs on the `PATH`.
#[track_caller]
pub fn programs(names: &[&str]) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    for name in names {
        let is_there = std::env::split_paths(&path).any(|place| place.join(name).is_file());
        that(is_there, &format!("the program {name}"));
    }
}
