//! The tests in `console/tests`, each file in a lab of its own.

use std::process::Command;

use testbed::console::{Options, run};

fn file(name: &str) {
    let lacks_node = || {
        Command::new("node")
            .arg("--version")
            .output()
            .err()
            .map(|_| "node is not installed".to_owned())
    };
    if let Some(why) = testbed::cluster::missing().or_else(lacks_node) {
        eprintln!("skipped: {why}");
        return;
    }
    let path = format!(
        "{}/../console/tests/{name}.test.js",
        env!("CARGO_MANIFEST_DIR")
    );
    let options = Options {
        fresh: name.starts_with("fresh"),
        command: vec!["node".to_owned(), path],
    };
    if let Err(error) = run(&options) {
        panic!("{error:#}");
    }
}

#[test]
fn access() {
    file("access");
}

#[test]
fn rest() {
    file("rest");
}

#[test]
fn notifications() {
    file("notifications");
}

#[test]
fn fresh_page() {
    file("fresh-page");
}

#[test]
fn fresh_pair() {
    file("fresh-pair");
}

#[test]
fn page_faults() {
    file("page-faults");
}

#[test]
fn page_screens() {
    file("page-screens");
}

#[test]
fn page_tasks() {
    file("page-tasks");
}

#[test]
fn page_together() {
    file("page-together");
}
