//! More files than descriptors, and the listings of their directories.

use crate::fs::tests::*;

const LIMIT: usize = 40;
const FILES: usize = 300;

impl Fixture {
    /// Every name in `directory`, with the number and kind that a program gets.
    fn list(&self, directory: NodeId) -> Result<Vec<(String, u64)>, Errno> {
        let handle = self.fs.open_directory(directory)?;
        let mut names = Vec::new();
        let mut position = 0;
        loop {
            let before = names.len();
            self.fs
                .read_directory_plus(handle, position, |node, listed, attributes| {
                    let name = String::from_utf8_lossy(listed.name).into_owned();
                    assert_eq!(attributes.is_none(), name == "." || name == "..");
                    names.push((name, node.0));
                    position = listed.next_position;
                    // As many as fit into an answer.
                    names.len() - before < 100
                })?;
            if names.len() == before {
                self.fs.release_directory(handle);
                return Ok(names);
            }
        }
    }

    fn create_many(&self, parent: NodeId) -> Vec<NodeId> {
        let create = |number: usize| {
            let (node, handle) = self.create(parent, &number.to_string());
            self.write(handle, &number.to_string());
            self.fs.release(handle);
            node
        };
        (0..FILES).map(create).collect()
    }
}

#[test]
#[ignore = "needs root"]
fn more_files_than_descriptors_are_listed_read_and_removed() {
    let fixture = Fixture::with_descriptors(LIMIT);
    fixture.begin(true);
    let nodes = fixture.create_many(NodeId::ROOT);
    let listed = fixture.list(NodeId::ROOT).unwrap();
    assert_eq!(listed.len(), FILES + 2);
    assert!(listed.iter().all(|(_, number)| *number != 0), "{listed:?}");
    for (number, node) in nodes.iter().enumerate() {
        let handle = fixture.fs.open(*node, OFlags::RDONLY.bits()).unwrap();
        let mut content = [0; 8];
        let length = fixture.fs.read(handle, 0, &mut content).unwrap();
        assert_eq!(content[..length], *number.to_string().as_bytes());
        fixture.fs.release(handle);
        let name = number.to_string();
        let _gone = fixture.fs.unlink(NodeId::ROOT, name.as_bytes()).unwrap();
    }
    assert_eq!(fixture.list(NodeId::ROOT).unwrap().len(), 2);
}

#[test]
#[ignore = "needs root"]
fn what_is_removed_while_it_has_no_descriptor_lives_on_for_its_users() {
    let fixture = Fixture::with_descriptors(LIMIT);
    let (node, handle) = fixture.create(NodeId::ROOT, "f");
    fixture.fs.release(handle);
    let directory = fixture.new_object(NodeId::ROOT, "d", 0o755);
    let directory = fixture.fs.make_directory(directory).unwrap().value.node;
    fixture.create_many(NodeId::ROOT);
    let _gone = fixture.fs.unlink(NodeId::ROOT, b"f").unwrap();
    let _gone = fixture.fs.remove_directory(NodeId::ROOT, b"d").unwrap();
    let (other, _) = fixture.create(NodeId::ROOT, "other");
    fixture.rename(NodeId::ROOT, "other", NodeId::ROOT, "0");
    assert_ne!(other, node);
    for node in [node, directory] {
        assert_eq!(fixture.fs.attributes(node).unwrap().stat.st_nlink, 0);
    }
}

/// Goal: a request that has changed something need not open it again to ship the change, which could fail. Method: everything else is opened
/// while the request uses its object.
#[test]
#[ignore = "needs root"]
fn regression_an_object_keeps_its_descriptor_during_a_request() {
    let fixture = Fixture::with_descriptors(LIMIT);
    let (node, handle) = fixture.create(NodeId::ROOT, "f");
    fixture.fs.release(handle);
    let in_use = fixture.fs.inode(node).unwrap();
    let nodes = fixture.create_many(NodeId::ROOT);
    assert!(in_use.has_descriptor());
    drop(in_use);
    for node in nodes {
        fixture.fs.attributes(node).unwrap();
    }
    assert!(!fixture.fs.inodes.get(node).unwrap().has_descriptor());
}

#[test]
#[ignore = "needs root"]
fn a_file_without_a_descriptor_can_be_named_to_the_secondary() {
    let fixture = Fixture::with_descriptors(LIMIT);
    std::fs::create_dir(fixture.path().join("d")).unwrap();
    let directory = fixture.node("d");
    let (node, handle) = fixture.create(directory, "f");
    fixture.fs.release(handle);
    fixture.create_many(NodeId::ROOT);
    fixture.recorder.binds_on_use.store(true, Ordering::Relaxed);
    fixture.recorder.session.store(7, Ordering::Relaxed);
    let handle = fixture.fs.open(node, OFlags::RDWR.bits()).unwrap();
    fixture.write(handle, "x");
    let expected = ["bind d in 1: 2", "bind f in 2: 3", "write 3 at 0: x"];
    assert_eq!(fixture.shipped(), expected);
}

#[test]
fn dots_have_the_numbers_of_their_directories() {
    let fixture = Fixture::new(MountAccess::ReadWrite);
    std::fs::create_dir(fixture.path().join("d")).unwrap();
    let directory = fixture.node("d");
    let mut listed = fixture.list(directory).unwrap();
    listed.sort();
    let expected = [
        (".".to_owned(), directory.0),
        ("..".to_owned(), NodeId::ROOT.0),
    ];
    assert_eq!(listed, expected);
}
