//! What is shipped depends on what a session has listed and bound.

use crate::fs::tests::*;

#[test]
#[ignore = "needs root"]
fn what_is_not_listed_is_not_shipped() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir(fixture.path().join("d")).unwrap();
    std::fs::write(fixture.path().join("d/f"), "x").unwrap();
    fixture.begin(true);
    assert_eq!(fixture.shipped(), ["begin 1", "entry d in 1: 2", "end 1"]);
    // The secondary knows the directory, but nothing in it.
    let directory = fixture.node("d");
    let (_, handle) = fixture.create(directory, "new");
    fixture.write(handle, "x");
    let _gone = fixture.fs.unlink(directory, b"f").unwrap();
    assert!(fixture.shipped().is_empty());
    let set = SetAttributes {
        mode: Some(0o700),
        ..SetAttributes::default()
    };
    let _set = fixture.fs.set_attributes(directory, None, set, ME).unwrap();
    assert_eq!(fixture.shipped(), ["set 2: mode"]);
    for found in fixture.fs.take_found() {
        fixture.fs.list(&found.inode, 7);
    }
    fixture.write(handle, "y");
    assert_eq!(
        fixture.shipped(),
        ["begin 2", "entry new in 2: 3", "end 2", "write 3 at 0: y"]
    );
}

#[test]
#[ignore = "needs root"]
fn a_name_that_moves_into_an_unlisted_directory_has_it_listed_first() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir_all(fixture.path().join("a/b")).unwrap();
    fixture.begin(true);
    fixture.create(NodeId::ROOT, "f");
    fixture.shipped();
    let deep = fixture.node("a/b");
    fixture.rename(NodeId::ROOT, "f", deep, "g");
    let shipped = fixture.shipped();
    assert_eq!(shipped[0], "begin 2", "{shipped:?}");
    assert_eq!(
        shipped[1..],
        [
            "entry b in 2: 4",
            "end 2",
            "begin 4",
            "end 4",
            "rename f in 1 to g in 4 (0)"
        ]
    );
}

#[test]
fn removing_a_directory_that_is_not_listed_lists_it_first() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir(fixture.path().join("d")).unwrap();
    fixture.begin(true);
    fixture.shipped();
    let directory = fixture.node("d");
    let _gone = fixture.fs.remove_directory(NodeId::ROOT, b"d").unwrap();
    assert_eq!(fixture.shipped(), ["begin 2", "end 2", "rmdir d in 1"]);
    for found in fixture.fs.take_found() {
        fixture.fs.release_found(&found.inode);
    }
    fixture.fs.forget(directory, 1);
    assert_eq!(fixture.shipped(), ["forget 2"]);
}

#[test]
fn a_file_whose_last_listed_name_goes_is_found_anew_under_another() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir(fixture.path().join("d")).unwrap();
    std::fs::write(fixture.path().join("f"), "x").unwrap();
    std::fs::hard_link(fixture.path().join("f"), fixture.path().join("d/g")).unwrap();
    fixture.begin(true);
    fixture.shipped();
    let node = fixture.node("f");
    let handle = fixture.fs.open(node, OFlags::RDWR.bits()).unwrap();
    let _gone = fixture.fs.unlink(NodeId::ROOT, b"f").unwrap();
    fixture.write(handle, "y");
    let shipped = fixture.shipped();
    assert_eq!(shipped[0], "unlink f in 1");
    assert!(
        shipped[1].starts_with("forget ") && shipped.len() == 2,
        "{shipped:?}"
    );
    for found in fixture.fs.take_found() {
        fixture.fs.list(&found.inode, 7);
    }
    fixture.write(handle, "z");
    let shipped = fixture.shipped();
    assert_eq!(shipped.last().unwrap(), "write 4 at 0: z", "{shipped:?}");
}

#[test]
fn objects_are_bound_on_first_use_in_a_session_that_began_in_sync() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir_all(fixture.path().join("a/b")).unwrap();
    std::fs::write(fixture.path().join("a/b/f"), "x").unwrap();
    fixture.recorder.binds_on_use.store(true, Ordering::Relaxed);
    fixture.recorder.session.store(7, Ordering::Relaxed);
    let node = fixture.node("a/b/f");
    // The name it was found by is not the one it has when it is used.
    fixture.rename(fixture.node("a"), "b", NodeId::ROOT, "c");
    let handle = fixture.fs.open(node, OFlags::RDWR.bits()).unwrap();
    fixture.write(handle, "y");
    fixture.write(handle, "z");
    let expected = [
        "bind a in 1: 2",
        "rename b in 2 to c in 1 (0)",
        "bind c in 1: 3",
        "bind f in 3: 4",
        "write 4 at 0: y",
        "write 4 at 0: z",
    ];
    assert_eq!(fixture.shipped(), expected);
}

#[test]
#[ignore = "needs root"]
fn regression_the_former_path_of_an_open_file_may_lead_through_anything() {
    let cases: [(&str, &[&str]); 3] = [
        ("rm -r logs; ln -s . logs", &[]),
        ("rm -r logs; touch logs", &[]),
        (
            "ln logs/log kept; rm -r logs; mkfifo logs",
            &["bind kept in 1: 2", "write 2 at 0: row"],
        ),
    ];
    for (script, expected) in cases {
        let fixture = Fixture::new(MountAccess::ReadWrite);
        std::fs::create_dir(fixture.path().join("logs")).unwrap();
        let (_, handle) = fixture.create(fixture.node("logs"), "log");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", script]).current_dir(fixture.path());
        assert!(shell.status().unwrap().success());
        fixture.recorder.binds_on_use.store(true, Ordering::Relaxed);
        fixture.recorder.session.store(7, Ordering::Relaxed);
        fixture.write(handle, "row");
        assert_eq!(fixture.shipped(), expected, "{script}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_binding_outlives_the_use_of_an_object_but_not_the_session() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    fixture.begin(true);
    let (node, handle) = fixture.create(NodeId::ROOT, "f");
    fixture.fs.release(handle);
    fixture.fs.forget(node, 1);
    assert_eq!(fixture.fs.inode_count(), 0);
    let write = || {
        let handle = fixture
            .fs
            .open(fixture.node("f"), OFlags::RDWR.bits())
            .unwrap();
        fixture.write(handle, "x")
    };
    assert!(matches!(write(), Ticket::Shipped { .. }));
    fixture.recorder.session.store(8, Ordering::Relaxed);
    fixture
        .fs
        .begin_resync(8, crate::journal::marks::Marked::whole());
    assert_eq!(write(), Ticket::NotShipped);
}
