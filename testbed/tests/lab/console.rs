//! The tests in `console/tests`, each file in a lab of its own.

use testbed::console::{Options, perform};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../console/tests");

pub(crate) fn path_of(name: &str) -> String {
    format!("{FOLDER}/{name}.test.js")
}

pub(crate) fn file(name: &str) {
    needs::skip_if(testbed::cluster::missing());
    needs::programs(&["node"]);
    let options = Options {
        fresh: name.trim_start_matches("long/").starts_with("fresh"),
        command: vec!["node".to_owned(), path_of(name)],
    };
    match perform(&options) {
        Ok(skipped) => needs::skip_if(skipped),
        Err(error) => panic!("{error:#}"),
    }
}

#[test]
fn every_file_has_a_tier() {
    let tests = crate::long::all_tests();
    for (folder, module) in [("", "console"), ("long", "long::console")] {
        for entry in std::fs::read_dir(format!("{FOLDER}/{folder}")).unwrap() {
            let file = entry.unwrap().file_name().into_string().unwrap();
            if let Some(name) = file.strip_suffix(".test.js") {
                let name = name.replace('-', "_");
                let test = format!("{module}::{name}");
                assert!(
                    tests.contains(&test)
                        || tests.contains(&format!("long::{test}"))
                        || tests.contains(&format!("long::{module}::basic::{name}")),
                    "no command runs {file}: add the test {test}"
                );
            }
        }
    }
}

#[test]
#[ignore = "needs a lab"]
fn access() {
    file("access");
}

#[test]
#[ignore = "needs a lab"]
fn rest() {
    file("rest");
}

#[test]
#[ignore = "needs a lab"]
fn remote() {
    file("remote");
}

#[test]
#[ignore = "needs a lab"]
fn page_maintenance() {
    file("page-maintenance");
}

#[test]
#[ignore = "needs a lab"]
fn fresh_page() {
    file("fresh-page");
}
