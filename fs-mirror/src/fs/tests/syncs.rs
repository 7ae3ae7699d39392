//! Which directories a sync covers, and which requests need no wait of their own.

use crate::fs::tests::*;

impl Fixture {
    /// The secondary follows an empty root, and acknowledges everything at once.
    pub(super) fn following(cache: CacheMode) -> Fixture {
        let mut fixture = Fixture::new(MountAccess::ReadWrite);
        fixture.fs.first_role.cache = cache;
        fixture.begin(true);
        fixture.recorder.acknowledges.store(true, Ordering::Relaxed);
        fixture
    }

    fn new_directory(&self, parent: NodeId, name: &str) -> NodeId {
        let made = self.fs.make_directory(self.new_object(parent, name, 0o755));
        made.unwrap().value.node
    }

    /// What an `fdatasync` ships. Its answer must wait for all of that.
    fn shipped_by_sync(&self, handle: HandleId) -> Vec<String> {
        self.shipped();
        let synced = self.fs.sync(handle, true).unwrap();
        let shipped = self.shipped();
        assert_eq!(synced.others.len() + 1, shipped.len());
        shipped
    }
}

#[test]
#[ignore = "needs root"]
fn with_write_behind_a_sync_covers_the_fresh_names_on_its_way_and_no_others() {
    let fixture = Fixture::following(CacheMode::WriteBehind);
    let a = fixture.new_directory(NodeId::ROOT, "a");
    let b = fixture.new_directory(a, "b");
    let (node, file) = fixture.create(b, "f");
    let alone = "sync 4 true";
    let all = ["sync 1 false", "sync 2 false", "sync 3 false", alone];
    assert_eq!(fixture.shipped_by_sync(file), all);
    assert_eq!(fixture.shipped_by_sync(file), [alone]);

    let other = fixture.new_directory(NodeId::ROOT, "other");
    fixture.create(b, "beside");
    fixture.rename(NodeId::ROOT, "other", NodeId::ROOT, "elsewhere");
    assert_eq!(fixture.shipped_by_sync(file), [alone]);

    fixture.rename(b, "f", b, "g");
    assert_eq!(fixture.shipped_by_sync(file), ["sync 3 false", alone]);
    fixture.rename(a, "b", a, "c");
    assert_eq!(fixture.shipped_by_sync(file), ["sync 2 false", alone]);
    let _linked = fixture.fs.link(node, other, b"second").unwrap();
    let second = ["sync 1 false", "sync 5 false", alone];
    assert_eq!(fixture.shipped_by_sync(file), second);
    assert_eq!(fixture.shipped_by_sync(file), [alone]);
}

#[test]
#[ignore = "needs root"]
fn a_name_is_fresh_until_the_secondary_has_synced_it() {
    let fixture = Fixture::following(CacheMode::WriteBehind);
    let acknowledges = &fixture.recorder.acknowledges;
    acknowledges.store(false, Ordering::Relaxed);
    let (_, first) = fixture.create(NodeId::ROOT, "first");
    let (_, second) = fixture.create(NodeId::ROOT, "second");
    for file in [first, second, first] {
        assert_eq!(fixture.shipped_by_sync(file)[0], "sync 1 false");
    }
    acknowledges.store(true, Ordering::Relaxed);
    assert_eq!(fixture.shipped_by_sync(second), ["sync 3 true"]);
}

#[test]
#[ignore = "needs root"]
fn the_sync_of_a_directory_covers_its_own_name_and_those_in_it() {
    let fixture = Fixture::following(CacheMode::WriteBehind);
    let directory = fixture.new_directory(NodeId::ROOT, "d");
    let (_, file) = fixture.create(directory, "f");
    let handle = fixture.fs.open_directory(directory).unwrap();
    fixture.shipped();
    let synced = fixture.fs.sync_directory(handle, false).unwrap();
    assert_eq!(synced.others.len(), 1);
    assert_eq!(fixture.shipped(), ["sync 1 false", "sync 2 false"]);
    assert_eq!(fixture.shipped_by_sync(file), ["sync 3 true"]);
}

/// Method: the file is moved out of the copy behind the back of the file system. The directory `b` has no fresh name.
#[test]
#[ignore = "needs root"]
fn a_sync_without_a_path_covers_each_directory_that_may_have_fresh_names() {
    let listed = ["sync 1 false", "sync 2 false", "sync 4 true"];
    let all = [
        "sync 1 false",
        "sync 2 false",
        "sync 3 false",
        "sync 4 true",
    ];
    for (has_forgotten, expected) in [(false, listed.as_slice()), (true, all.as_slice())] {
        let fixture = Fixture::following(CacheMode::WriteBehind);
        let a = fixture.new_directory(NodeId::ROOT, "a");
        fixture.new_directory(NodeId::ROOT, "b");
        let (node, file) = fixture.create(a, "f");
        let place = fixture.directory.path();
        std::fs::rename(place.join("data/a/f"), place.join("f")).unwrap();
        if has_forgotten {
            let mut fresh = fixture.fs.leading.fresh.lock();
            (0..32_768_u64).for_each(|number| fresh.note(NodeId(u64::MAX - number), node));
            assert_eq!(fresh.directories(), None);
        }
        let mut shipped = fixture.shipped_by_sync(file);
        shipped.sort();
        assert_eq!(shipped, expected);
    }
}

#[test]
#[ignore = "needs root"]
fn by_default_a_sync_covers_its_file_alone() {
    let fixture = Fixture::following(CacheMode::WriteThrough);
    let (_, file) = fixture.create(NodeId::ROOT, "f");
    assert_eq!(fixture.shipped_by_sync(file), ["sync 2 true"]);
}

#[test]
#[ignore = "needs root"]
fn the_first_request_of_a_call_with_two_does_not_wait() {
    let fixture = Fixture::following(CacheMode::WriteThrough);
    let (node, file) = fixture.create(NodeId::ROOT, "f");
    let nothing = SetAttributes::default();
    let set = fixture.fs.set_attributes(node, None, nothing, ME).unwrap();
    assert_eq!(set.ticket, Ticket::NotShipped);
    for (flags, wait) in [
        (libc::O_DSYNC as u32, Wait::Later),
        (0, Wait::UnlessWriteBehind),
    ] {
        let writing = Writing {
            data: b"x",
            flags,
            ..WRITING
        };
        assert_eq!(fixture.fs.write(file, writing).unwrap().done().wait, wait);
    }
}

/// The kernel chooses direct I/O when the file is opened. It sends no fsync then, even after `fcntl` has cleared `O_DIRECT`.
#[test]
#[ignore = "needs root"]
fn regression_a_synced_write_is_synced_after_o_direct_was_cleared() {
    let fixture = Fixture::following(CacheMode::WriteThrough);
    let (node, _) = fixture.create(NodeId::ROOT, "f");
    let flags = OFlags::RDWR | OFlags::DIRECT;
    let file = fixture.fs.open(node, flags.bits()).unwrap();
    fixture.shipped();
    let writing = Writing {
        data: b"x",
        flags: libc::O_DSYNC as u32,
        ..WRITING
    };
    let Ok(Written::NeedsSync(write)) = fixture.fs.write(file, writing) else {
        panic!("the write is not synced")
    };
    assert_eq!(
        fixture.fs.sync_write(file, write).unwrap().wait,
        Wait::Always
    );
    assert_eq!(fixture.shipped(), ["write 2 at 0: x", "sync 2 true"]);
}

#[test]
#[ignore = "needs root"]
fn a_directory_is_not_synced_again_after_its_new_file_unless_something_changed() {
    let fixture = Fixture::following(CacheMode::WriteBehind);
    let (fs, root) = (&fixture.fs, NodeId::ROOT);
    let directory = fs.open_directory(root).unwrap();
    let syncs_after = |name: &str, step: &dyn Fn()| {
        fixture.shipped_by_sync(fixture.create(root, name).1);
        step();
        fixture.shipped();
        assert_eq!(
            fs.sync_directory(directory, false).unwrap().wait,
            Wait::Always
        );
        fixture.shipped().len()
    };
    assert_eq!(syncs_after("a", &|| ()), 0);
    assert_eq!(syncs_after("b", &|| drop(fs.unlink(root, b"a"))), 1);
    let chmod = SetAttributes {
        mode: Some(0o700),
        ..SetAttributes::default()
    };
    assert_eq!(
        syncs_after("c", &|| drop(fs.set_attributes(root, None, chmod, ME))),
        1
    );
    fixture
        .recorder
        .acknowledges
        .store(false, Ordering::Relaxed);
    assert_eq!(syncs_after("d", &|| ()), 1);
}
