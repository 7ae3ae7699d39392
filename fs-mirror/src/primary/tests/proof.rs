//! R24, without any help from the node.

use std::os::unix::fs::MetadataExt as _;

use super::by_hand::{by_hand, set_aside};
use super::*;

/// An access ACL that lets user 1234 read.
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\xd2\x04\0\0\x04\0\0\0\xff\xff\xff\xff\x10\0\x04\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
const ACL_NAME: &str = "system.posix_acl_access";

#[test]
#[ignore = "needs root and FUSE"]
fn a_resync_without_proof_saves_content_and_attributes() {
    for has_journal in [true, false] {
        let pair = Pair::in_sync(
            "mkdir d; for f in same orders wages d/gone; do echo new >$f; done; chown -R 7:8 orders wages d",
        );
        for name in ["orders", "wages", "d", "."] {
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::setxattr(pair.ours.path().join(name), ACL_NAME, ACL, flags).unwrap();
        }
        pair.assert_equal();
        let (ours, theirs) = pair.crash();
        by_hand(
            &ours,
            "rm -r orders wages d; echo old >orders; echo new >wages",
        );
        if !has_journal {
            ours.copy.journal.give_up("of the test").unwrap();
        }
        let mut pair = Pair::of(ours, theirs, false, "true");
        pair.come_back();
        eventually("only what differed is saved", || {
            set_aside(&pair)
                .iter()
                .map(|it| &it.0)
                .eq(["d/gone", "orders", "wages"])
        });
        let set = pair.theirs.copy.aside().summaries().unwrap().remove(0);
        assert!(set.needs_review);
        assert_eq!(
            std::fs::read(set.directory.join("overwritten/orders")).unwrap(),
            b"new\n"
        );
        for saved in ["overwritten/orders", "attributes/wages", "removed/d"] {
            let (path, mut acl) = (set.directory.join(saved), [0; ACL.len()]);
            rustix::fs::getxattr(&path, ACL_NAME, &mut acl).unwrap();
            assert_eq!(
                (path.metadata().unwrap().uid(), &acl[..]),
                (7, ACL),
                "{saved}"
            );
        }
        pair.finish_equal();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_first_sync_and_an_ordinary_return_save_nothing() {
    let mut pair = Pair::in_sync("chown 7 .; echo 1 >orders; echo 1 >old");
    for (has_journal, change) in [
        (true, "echo 2 >orders; rm old"),
        (false, "echo 3 >orders; chmod 600 orders"),
    ] {
        pair.stop_secondary();
        pair.sh(change);
        if !has_journal {
            pair.ours.copy.journal.give_up("of the test").unwrap();
        }
        assert_eq!(pair.come_back().is_from_journals, has_journal);
        assert!(!pair.theirs.copy.aside().place().exists());
    }
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_new_directory_on_the_primary_proves_nothing() {
    let pair = Pair::in_sync("echo 1 >orders");
    pair.assert_equal();
    let (_, theirs) = pair.crash();
    let mut pair = Pair::of(TestCopy::in_memory(), theirs, false, "true");
    pair.come_back();
    assert_eq!(set_aside(&pair), [("orders".to_owned(), true)]);
}
