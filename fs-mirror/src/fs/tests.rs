//! The file system without a mount: the changes that each request ships, and their order.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::CopyConfig;
use crate::fs::shipping::Verdict;
use crate::fs::*;

mod listing;
mod many;
mod send_ahead;
mod syncs;

/// A request nobody waits for.
struct Nobody;

impl Completion for Nobody {
    fn finish(self, _verdict: Verdict) {}
}

/// Records the shipped changes.
#[derive(Default)]
struct Recorder {
    session: AtomicU64,
    binds_on_use: AtomicBool,
    acknowledges: AtomicBool,
    shipped: Mutex<Vec<String>>,
    abandoned: Mutex<Vec<&'static str>>,
}

impl Shipping<Nobody> for Recorder {
    fn session(&self) -> u64 {
        self.session.load(Ordering::Relaxed)
    }

    fn binds_on_use(&self) -> bool {
        self.binds_on_use.load(Ordering::Relaxed)
    }

    fn is_peer_equal(&self, _session: u64) -> bool {
        self.acknowledges.load(Ordering::Relaxed)
    }

    fn reserve(&self, _bytes: usize) {}

    fn ship(&self, session: u64, change: &Change<'_>) -> Ticket {
        assert_eq!(session, self.session.load(Ordering::Relaxed));
        let mut shipped = self.shipped.lock();
        shipped.push(describe(change));
        Ticket::Shipped {
            session,
            seq: shipped.len() as u64,
        }
    }

    fn abandon(&self, _session: u64, reason: &'static str) {
        self.abandoned.lock().push(reason);
    }

    fn is_acknowledged(&self, _ticket: Ticket) -> bool {
        self.acknowledges.load(Ordering::Relaxed)
    }

    fn complete_all(&self, _ticket: Ticket, _others: &[Ticket], completion: Nobody) {
        completion.finish(Verdict::Acknowledged);
    }

    fn flush(&self) {}
}

/// The facts that matter here, short enough to read in a test.
fn describe(change: &Change<'_>) -> String {
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    match *change {
        Change::Create {
            parent, name, file, ..
        } => format!("create {} in {}: {}", text(name), parent.0, file.0),
        Change::Link { file, parent, name } => {
            format!("link {} as {} in {}", file.0, text(name), parent.0)
        }
        Change::Unlink { parent, name } => format!("unlink {} in {}", text(name), parent.0),
        Change::Rmdir { parent, name } => format!("rmdir {} in {}", text(name), parent.0),
        Change::Rename {
            parent,
            name,
            new_parent,
            new_name,
            flags,
        } => {
            format!(
                "rename {} in {} to {} in {} ({flags})",
                text(name),
                parent.0,
                text(new_name),
                new_parent.0
            )
        }
        Change::Write { file, offset, data } => {
            format!("write {} at {offset}: {}", file.0, text(data))
        }
        Change::SetAttributes { file, change } => {
            let names = [
                ("mode", change.mode.is_some()),
                ("uid", change.uid.is_some()),
                ("gid", change.gid.is_some()),
                ("size", change.size.is_some()),
                ("atime", change.atime.is_some()),
                ("mtime", change.mtime.is_some()),
            ];
            let set: Vec<_> = names
                .iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(name, _)| *name)
                .collect();
            format!("set {}: {}", file.0, set.join(" "))
        }
        Change::SetXattr { file, name, .. } => format!("xattr {} of {}", text(name), file.0),
        Change::RemoveXattr { file, name } => format!("no xattr {} of {}", text(name), file.0),
        Change::Allocate {
            file,
            mode,
            offset,
            length,
        } => format!("allocate {} {mode} {offset}+{length}", file.0),
        Change::CopyRange { source, file, .. } => format!("copy {} to {}", source.0, file.0),
        Change::CreateUnnamed { file, .. } => format!("create {}", file.0),
        Change::Sync { file, data_only } => format!("sync {} {data_only}", file.0),
        Change::Forget { file } => format!("forget {}", file.0),
        Change::Bind { parent, name, file } => {
            format!("bind {} in {}: {}", text(name), parent.0, file.0)
        }
        Change::DirectoryBegin { directory, .. } => format!("begin {}", directory.0),
        Change::Entry {
            parent, name, file, ..
        } => format!("entry {} in {}: {}", text(name), parent.0, file.0),
        Change::DirectoryEnd { directory, .. } => format!("end {}", directory.0),
        Change::BlockDigest {
            file,
            offset,
            length,
            ..
        } => format!("digest {} {offset}+{length}", file.0),
        Change::Absent { name, .. } => format!("absent {}", name.escape_ascii()),
        Change::Unbind { file } => format!("unbind {}", file.0),
        Change::Barrier => "barrier".to_owned(),
    }
}

struct Fixture {
    fs: Fs<Nobody>,
    recorder: Arc<Recorder>,
    gate: Arc<Gate>,
    directory: tempfile::TempDir,
}

/// Of an ordinary program.
const WRITING: Writing<'_> = Writing {
    offset: 0,
    data: b"",
    clears_privileges: false,
    flags: 0,
    is_writeback: false,
};

impl Written {
    fn done(self) -> Changed<u32> {
        match self {
            Written::Done(changed) => changed,
            other => panic!("{other:?}"),
        }
    }
}

const ME: Caller = Caller { uid: 0, gid: 0 };

impl Fixture {
    fn new(access: MountAccess) -> Fixture {
        Fixture::with(access, Descriptors::of_process())
    }

    /// The same for a process that may have `limit` files open.
    fn with_descriptors(limit: usize) -> Fixture {
        Fixture::with(MountAccess::ReadWrite, Arc::new(Descriptors::new(limit)))
    }

    fn with(access: MountAccess, descriptors: Arc<Descriptors>) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let state_dir = directory.path().join("state");
        let copy = Copy::open(CopyConfig {
            module: "test".into(),
            directory: data,
            run_dir: state_dir.clone(),
            local_files: None,
            tuning: Default::default(),
            state_dir,
        })
        .unwrap();
        let (recorder, gate) = (
            Arc::new(Recorder::default()),
            Arc::new(Gate::open_forever()),
        );
        let shipping: Arc<dyn Shipping<Nobody>> = Arc::clone(&recorder) as _;
        let on_fault = Box::new(|fault| panic!("{fault:?}"));
        let gate_below = Arc::clone(&gate);
        let fs = Fs::sharing(&copy, access, gate_below, shipping, on_fault, descriptors).unwrap();
        Fixture {
            fs,
            recorder,
            gate,
            directory,
        }
    }

    /// A resync begins, and nothing is listed yet but the root when `lists_root`.
    fn begin(&self, lists_root: bool) {
        self.recorder.session.store(7, Ordering::Relaxed);
        let root = self
            .fs
            .begin_resync(7, crate::journal::marks::Marked::whole());
        if lists_root {
            self.fs.list(&root, 7);
        }
    }

    fn path(&self) -> std::path::PathBuf {
        self.directory.path().join("data")
    }

    fn node(&self, path: &str) -> NodeId {
        path.split('/').fold(NodeId::ROOT, |parent, name| {
            self.fs.lookup(parent, name.as_bytes()).unwrap().node
        })
    }

    fn new_object<'a>(&self, parent: NodeId, name: &'a str, mode: u32) -> NewObject<'a> {
        NewObject {
            parent,
            name: name.as_bytes(),
            mode,
            umask: 0o022,
            caller: ME,
        }
    }

    fn create(&self, parent: NodeId, name: &str) -> (NodeId, HandleId) {
        let flags = OFlags::RDWR.bits();
        let (attributes, handle) = self
            .fs
            .create(self.new_object(parent, name, 0o644), flags)
            .unwrap()
            .value;
        (attributes.node, handle)
    }

    fn write(&self, handle: HandleId, data: &str) -> Ticket {
        let writing = Writing {
            offset: 0,
            data: data.as_bytes(),
            ..WRITING
        };
        self.fs.write(handle, writing).unwrap().done().ticket
    }

    fn rename(&self, parent: NodeId, name: &str, new_parent: NodeId, new_name: &str) {
        let (name, new_name) = (name.as_bytes(), new_name.as_bytes());
        let _changed = self
            .fs
            .rename(Renaming {
                parent,
                name,
                new_parent,
                new_name,
                flags: 0,
            })
            .unwrap();
    }

    /// The changes shipped since the last call.
    fn shipped(&self) -> Vec<String> {
        assert!(self.recorder.abandoned.lock().is_empty());
        std::mem::take(&mut self.recorder.shipped.lock())
    }
}

#[test]
#[ignore = "needs root"]
fn without_a_session_nothing_is_shipped() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    let (_, handle) = fixture.create(NodeId::ROOT, "f");
    assert_eq!(fixture.write(handle, "x"), Ticket::NotShipped);
    fixture.fs.release(handle);
    fixture.fs.sweep_times();
    assert!(fixture.shipped().is_empty());
}

#[test]
#[ignore = "needs root"]
fn the_life_of_a_file() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    fixture.begin(true);
    let (node, handle) = fixture.create(NodeId::ROOT, "f");
    assert_eq!(
        fixture.write(handle, "one"),
        Ticket::Shipped { session: 7, seq: 4 }
    );
    fixture.write(handle, "two");
    let _synced = fixture.fs.sync(handle, true).unwrap();
    let set = SetAttributes {
        mode: Some(0o600),
        ..SetAttributes::default()
    };
    let _set = fixture.fs.set_attributes(node, None, set, ME).unwrap();
    let cut = SetAttributes {
        size: Some(1),
        ..SetAttributes::default()
    };
    let _set = fixture
        .fs
        .set_attributes(node, Some(handle), cut, ME)
        .unwrap();
    let _linked = fixture.fs.link(node, NodeId::ROOT, b"g").unwrap();
    let _gone = fixture.fs.unlink(NodeId::ROOT, b"f").unwrap();
    let _gone = fixture.fs.unlink(NodeId::ROOT, b"g").unwrap();
    fixture.write(handle, "open");
    fixture.fs.release(handle);
    fixture.fs.forget(node, 2);
    let expected = [
        "begin 1",
        "end 1",
        "create f in 1: 2",
        "write 2 at 0: one",
        "write 2 at 0: two",
        "sync 2 true",
        "set 2: mode",
        "set 2: mode size mtime",
        "link 2 as g in 1",
        "unlink f in 1",
        "unlink g in 1",
        "write 2 at 0: open",
        "set 2: mtime",
        "forget 2",
    ];
    assert_eq!(fixture.shipped(), expected);
    fixture.fs.sweep_times();
    assert_eq!(fixture.shipped(), ["set 1: mtime"]);
    assert_eq!((fixture.fs.open_count(), fixture.fs.inode_count()), (0, 0));
}

#[test]
#[ignore = "needs root"]
fn a_write_by_another_user_takes_setuid_away_on_both_copies() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    fixture.begin(true);
    let (node, handle) = fixture.create(NodeId::ROOT, "f");
    let set = SetAttributes {
        mode: Some(0o6755),
        ..SetAttributes::default()
    };
    let _set = fixture.fs.set_attributes(node, None, set, ME).unwrap();
    fixture.shipped();
    for data in ["x", "y"] {
        let writing = Writing {
            offset: 0,
            data: data.as_bytes(),
            clears_privileges: true,
            ..WRITING
        };
        let _written = fixture.fs.write(handle, writing).unwrap();
    }
    assert_eq!(
        fixture.shipped(),
        ["set 2: mode", "write 2 at 0: x", "write 2 at 0: y"]
    );
    assert_eq!(
        fixture.fs.attributes(node).unwrap().stat.st_mode & 0o7777,
        0o755
    );
}

#[test]
fn blocks_are_compared_as_they_are_now() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::write(fixture.path().join("f"), vec![b'a'; 1000]).unwrap();
    fixture.begin(true);
    fixture.shipped();
    let found = fixture.fs.take_found().remove(0);
    assert_eq!(
        found.bytes.ranges(None).last().map_or(0, |run| run.end),
        1000
    );
    let open = fixture.fs.open_for_resync(&found.inode).unwrap();
    let block = |offset| blocks::BlockOf {
        inode: &found.inode,
        file: found.file,
        open: &open,
        offset,
        length: 600,
    };
    let mut buffer = Vec::new();
    let digest =
        |offset, buffer: &mut Vec<u8>| fixture.fs.ship_digest(7, block(offset), buffer).unwrap();
    assert_eq!(
        digest(0, &mut buffer),
        blocks::BlockShipment::Shipped {
            seq: 1,
            length: 600
        }
    );
    assert_eq!(
        digest(600, &mut buffer),
        blocks::BlockShipment::Shipped {
            seq: 2,
            length: 400
        }
    );
    assert_eq!(digest(1200, &mut buffer), blocks::BlockShipment::Nothing);
    let sent = fixture.fs.ship_content(7, block(600), &mut buffer).unwrap();
    assert_eq!(
        sent,
        blocks::BlockShipment::Shipped {
            seq: 3,
            length: 400
        }
    );
    fixture.fs.ship_barrier(7);
    let shipped = fixture.shipped();
    assert_eq!(shipped[..2], ["digest 2 0+600", "digest 2 600+400"]);
    assert_eq!(shipped[3..], ["set 2: mtime", "barrier"]);
}

#[test]
fn a_secondary_refuses_every_change() {
    let fixture = Fixture::new(MountAccess::ReadOnly);
    std::fs::write(fixture.path().join("f"), "x").unwrap();
    let (fs, node) = (&fixture.fs, fixture.node("f"));
    let handle = fs.open(node, OFlags::RDONLY.bits()).unwrap();
    assert_eq!(fs.open(node, OFlags::RDWR.bits()).unwrap_err(), Errno::ROFS);
    let new = |name| fixture.new_object(NodeId::ROOT, name, 0o644);
    assert_eq!(
        fs.create(new("g"), OFlags::RDWR.bits()).unwrap_err(),
        Errno::ROFS
    );
    assert_eq!(fs.make_directory(new("g")).unwrap_err(), Errno::ROFS);
    assert_eq!(fs.make_link(new("g"), b"f").unwrap_err(), Errno::ROFS);
    assert_eq!(fs.link(node, NodeId::ROOT, b"g").unwrap_err(), Errno::ROFS);
    assert_eq!(fs.unlink(NodeId::ROOT, b"f").unwrap_err(), Errno::ROFS);
    assert_eq!(
        fs.set_xattr(node, b"user.a", b"", 0).unwrap_err(),
        Errno::ROFS
    );
    assert_eq!(fs.sync(handle, true).unwrap_err(), Errno::ROFS);
    let mut buffer = [0; 10];
    assert_eq!(fs.read(handle, 0, &mut buffer), Ok(1));
}

#[test]
#[ignore = "needs root"]
fn a_fenced_file_system_answers_nothing() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    let (node, handle) = fixture.create(NodeId::ROOT, "f");
    fixture.gate.fence();
    assert_eq!(fixture.fs.attributes(node).unwrap_err(), Errno::IO);
    assert_eq!(fixture.fs.read(handle, 0, &mut [0]).unwrap_err(), Errno::IO);
    let writing = Writing {
        offset: 0,
        data: b"x",
        ..WRITING
    };
    assert_eq!(fixture.fs.write(handle, writing).unwrap_err(), Errno::IO);
    assert_eq!(std::fs::read(fixture.path().join("f")).unwrap(), b"");
}

#[test]
fn names_that_lead_elsewhere_are_refused() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    for name in [&b".."[..], b"a/b", b"", b"."] {
        assert_eq!(
            fixture.fs.lookup(NodeId::ROOT, name).unwrap_err(),
            Errno::INVAL
        );
        assert_eq!(
            fixture.fs.unlink(NodeId::ROOT, name).unwrap_err(),
            Errno::INVAL
        );
    }
    assert_eq!(fixture.fs.attributes(NodeId(77)).unwrap_err(), Errno::STALE);
    assert_eq!(
        fixture.fs.read(HandleId(0), 0, &mut [0]).unwrap_err(),
        Errno::BADF
    );
}

/// The secondary makes the file anew under its other name, whose marks lack what was shipped meanwhile.
#[test]
fn regression_a_link_that_loses_its_listed_name_is_compared_as_a_whole() {
    use crate::journal::marks::{Marks, Part};

    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir(fixture.path().join("y")).unwrap();
    std::fs::write(fixture.path().join("a"), [1; 100]).unwrap();
    std::fs::hard_link(fixture.path().join("a"), fixture.path().join("y/b")).unwrap();
    let mut marks = Marks::default();
    marks.add(b"a", &Part::Bytes(0..10));
    marks.add(b"y/b", &Part::Bytes(0..10));
    fixture.recorder.session.store(7, Ordering::Relaxed);
    fixture.fs.begin_resync(7, marks.into_tree());
    let _unlinked = fixture.fs.unlink(NodeId::ROOT, b"a").unwrap();
    let found = fixture.fs.take_found();
    assert_eq!(found[0].bytes.ranges(None).next(), Some(0..100));
    fixture.fs.list(&found[1].inode, 7);
    let found = fixture.fs.take_found();
    assert_eq!(found[0].bytes.ranges(None).next(), Some(0..100));
}

/// Goal: of two sweeps that have both found an object marked, the later one ships nothing. The secondary would refuse it, and be dropped.
#[test]
#[ignore = "needs root"]
fn regression_no_time_follows_the_forgetting_of_an_object() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    fixture.begin(true);
    let new = fixture.new_object(NodeId::ROOT, "d", 0o755);
    let directory = fixture.fs.make_directory(new).unwrap().value.node;
    fixture.create(directory, "f");
    let _gone = fixture.fs.unlink(directory, b"f").unwrap();
    let _gone = fixture.fs.remove_directory(NodeId::ROOT, b"d").unwrap();
    fixture.fs.forget(directory, 1);
    let found_by_late_sweep = fixture.fs.inodes.get(directory).unwrap();
    fixture.fs.sweep_times();
    assert!(fixture.shipped().contains(&"forget 2".to_owned()));
    assert!(!fixture.fs.ship_times_locked(&found_by_late_sweep));
    assert_eq!(fixture.shipped(), [""; 0]);
}
