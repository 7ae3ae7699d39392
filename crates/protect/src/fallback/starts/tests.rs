use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::fallback;

#[test]
fn only_an_exit_with_an_error_is_a_failure_to_start() {
    use State::*;
    for (properties, expected) in [
        ("ActiveState=active Type=notify", Some(Started)),
        ("ActiveState=active Type=simple", Some(Starting)),
        ("ActiveState=inactive Result=success", None),
        ("ActiveState=inactive LoadState=bad-setting", Some(Failed)),
        ("ActiveState=failed Result=resources", Some(Failed)),
        ("ActiveState=failed Result=protocol", Some(Failed)),
        (
            "ActiveState=failed Result=exit-code ExecMainCode=1 ExecMainStatus=1",
            Some(Failed),
        ),
        (
            "ActiveState=activating Result=exit-code ExecMainCode=1 ExecMainStatus=203",
            Some(Failed),
        ),
        (
            "ActiveState=failed Result=exit-code ExecMainCode=1 ExecMainStatus=137",
            Some(Interrupted),
        ),
        (
            "ActiveState=failed Result=start-limit-hit ExecMainCode=2 ExecMainStatus=9",
            Some(Interrupted),
        ),
        ("ActiveState=failed Result=signal", Some(Interrupted)),
        ("ActiveState=failed Result=core-dump", Some(Interrupted)),
        ("ActiveState=failed Result=oom-kill", Some(Interrupted)),
        ("ActiveState=failed Result=timeout", Some(Interrupted)),
    ] {
        let unit = Unit::parse(&properties.replace(' ', "\n"));
        assert_eq!(
            state_of(&unit, Duration::ZERO, || false),
            expected,
            "{properties}"
        );
    }
    let simple = Unit::parse("ActiveState=active\nType=simple");
    assert_eq!(state_of(&simple, Duration::ZERO, || true), Some(Started));
    assert_eq!(state_of(&simple, SETTLED_AFTER, || false), Some(Started));
}

struct Server {
    root: tempfile::TempDir,
    matching: Matching,
}

impl Server {
    fn new() -> Server {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("var/lib/sidekick/modules/shop")).unwrap();
        fs::create_dir(root.path().join("etc")).unwrap();
        let matching = Matching {
            files: [root.path().join("etc/main")].into(),
            follows: true,
            ..Matching::default()
        };
        Server { root, matching }
    }

    fn write(&self, text: &str) -> Digest {
        fs::write(self.root.path().join("etc/main"), text).unwrap();
        digest(&self.settings())
    }

    fn settings(&self) -> Snapshot {
        current(self.root.path(), "shop", &self.matching, None).unwrap()
    }

    fn see(&self, run: &str, state: State, age: Duration) -> Known {
        let part = Part {
            run: run.to_owned(),
            state,
            age,
            sees: None,
        };
        record(
            self.root.path(),
            "shop",
            &self.matching,
            &self.settings(),
            &[part],
        )
        .unwrap()
    }
}

#[test]
fn the_fallback_is_the_set_of_the_start_and_not_a_later_edit() {
    let server = Server::new();
    let first = server.write("first");
    assert!(
        server
            .see("1", State::Starting, Duration::ZERO)
            .started
            .is_empty()
    );
    let known = server.see("1", State::Started, Duration::ZERO);
    assert_eq!((known.started, known.fallback), (vec![first], None));
    server.write("typo");
    for _ in 0..2 {
        let known = server.see("1", State::Started, SETTLED_AFTER);
        assert_eq!((known.started, known.fallback), (vec![first], Some(first)));
    }
    let known = server.see("2", State::Failed, Duration::ZERO);
    assert_eq!((known.started, known.fallback), (vec![first], Some(first)));
}

#[test]
fn regression_a_file_that_is_edited_or_removed_after_a_start_is_not_proven() {
    let server = Server::new();
    server.write("edited within the last ten seconds");
    assert_eq!(
        server.see("1", State::Started, SETTLED_AFTER).fallback,
        None
    );
    fs::remove_file(server.root.path().join("etc/main")).unwrap();
    let known = server.see("2", State::Started, SETTLED_AFTER);
    assert_eq!((known.started, known.fallback), (Vec::new(), None));
}

#[test]
fn regression_a_slow_start_is_not_as_old_as_the_previous_one() {
    let unit = Unit::parse(
        "ActiveEnterTimestampMonotonic=1000000\nInactiveExitTimestampMonotonic=90000000\nExecMainStartTimestampMonotonic=95000000",
    );
    assert_eq!(
        ages(&unit, Duration::from_secs(100))[0],
        Duration::from_secs(5)
    );
}

#[test]
fn regression_a_full_list_keeps_the_newest_start() {
    let (server, sets) = (
        Server::new(),
        Vec::from_iter(
            (0..=STARTED_MAX).map(|number| *blake3::hash(&number.to_le_bytes()).as_bytes()),
        ),
    );
    let root = server.root.path();
    for list in [&sets[..STARTED_MAX], &sets[1..], &sets[..STARTED_MAX]] {
        learn(root, "shop", list, None).unwrap();
    }
    assert_eq!(
        Starts::edit(root, "shop", |_| Ok(false)).unwrap().started,
        sets[1..]
    );
}

#[test]
fn regression_only_a_write_ends_a_revert() {
    let server = Server::new();
    let (root, path) = (server.root.path(), server.root.path().join("etc/main"));
    server.write("good");
    let file = File::options().write(true).open(&path).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    let mark = fallback::write_mark(&server.settings(), &path);
    let reversal = fallback::Reversal {
        saved_in: PathBuf::new(),
        written: [(path.clone(), mark)].into(),
        changed_unix_ms: [].into(),
        trial: None,
    };
    fallback::set_reversal(root, "shop", Some(&reversal)).unwrap();
    let is_reverted = || {
        fallback::reverted(root, "shop", &server.settings())
            .unwrap()
            .is_some()
    };
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    assert!(is_reverted());
    server.write("good");
    assert!(!is_reverted());
}

#[test]
fn the_starts_of_0_5_are_read() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/0.5"));
    let starts = Starts::edit(root, "shop", |_| Ok(false)).unwrap();
    assert_eq!((starts.started, starts.runs.len()), (vec![[7; 32]], 1));
}
