//! Containers usually forbid file handles, so each known object takes a descriptor.

use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use super::*;

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_first_copy_has_more_files_than_descriptors() {
    let mut sets = capabilities(None).unwrap();
    sets.effective -= CapabilitySet::DAC_READ_SEARCH | CapabilitySet::SYS_RESOURCE;
    set_capabilities(None, sets).unwrap();
    let limit = Some(2000);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit,
            maximum: limit,
        },
    )
    .unwrap();

    let files =
        "for d in $(seq 60); do mkdir $d; for f in $(seq 50); do echo $f >$d/$f; done; done";
    let mut pair = Pair::of(TestCopy::in_memory(), TestCopy::in_memory(), false, files);
    assert_eq!(pair.come_back().files_total, 3000);
    pair.finish_equal();
}
