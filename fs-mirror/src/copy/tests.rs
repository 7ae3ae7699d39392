use crate::copy::*;
use crate::testing::eventually;

fn open(directory: &Path, state: &Path) -> Result<Arc<Copy>, OpenError> {
    let (directory, state_dir) = (directory.to_owned(), state.to_owned());
    Copy::open(CopyConfig {
        module: "test".into(),
        directory,
        run_dir: state_dir.clone(),
        local_files: None,
        tuning: Default::default(),
        state_dir,
    })
}

#[test]
fn only_a_directory_below_the_root_is_taken() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state) = (dir.path().join("data"), dir.path().join("state"));
    assert!(matches!(open(&data, &state), Err(OpenError::Missing(_))));
    std::fs::write(&data, "").unwrap();
    assert!(matches!(
        open(&data, &state),
        Err(OpenError::NotADirectory(_))
    ));
    std::fs::remove_file(&data).unwrap();
    std::fs::create_dir(&data).unwrap();
    assert!(matches!(
        open(&data, &data.join("state")),
        Err(OpenError::StateInside { .. })
    ));
    assert!(matches!(
        open(Path::new("/"), &state),
        Err(OpenError::RootDirectory)
    ));
    assert!(matches!(
        open(Path::new("/proc/.."), &state),
        Err(OpenError::RootDirectory)
    ));
    assert!(matches!(
        open(Path::new("data"), &state),
        Err(OpenError::Relative(_))
    ));
    let copy = open(&data, &state).unwrap();
    assert_eq!(copy.epoch(), Epoch(0));
    copy.persist_epoch(Epoch(3)).unwrap();
    drop(copy);
    assert_eq!(open(&data, &state).unwrap().epoch(), Epoch(3));
}

/// Goal: a copy that was open since the machine started proves nothing about the other one, also for the next daemon. Method: the run
/// directory goes as in a reboot.
#[test]
fn regression_only_a_reboot_ends_the_use_of_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let [data, state, run] = ["data", "state", "run"].map(|name| dir.path().join(name));
    std::fs::create_dir(&data).unwrap();
    let config = CopyConfig {
        module: "test".into(),
        directory: data.clone(),
        state_dir: state.clone(),
        run_dir: run.clone(),
        local_files: None,
        tuning: Default::default(),
    };
    let copy = Copy::open(config.clone()).unwrap();
    copy.persist_epoch(Epoch(7)).unwrap();
    drop(copy);
    std::fs::rename(&data, dir.path().join("elsewhere")).unwrap();
    assert!(Copy::open(config.clone()).is_err(), "its disk is missing");
    let before_boot = || Copy::epoch_before_boot(&state, &run).unwrap();
    assert_eq!(before_boot(), None);
    std::fs::remove_dir_all(&run).unwrap();
    assert_eq!(before_boot(), Some(Epoch(7)));

    std::fs::rename(dir.path().join("elsewhere"), &data).unwrap();
    assert!(!Copy::is_elsewhere(&config).unwrap());
    assert!(!Copy::place(&config).unwrap());
    assert_eq!(before_boot(), Some(Epoch(7)), "asking opens nothing");
}

/// Goal: a copy whose disk failed stays doubted over a restart of the daemon, syncs nothing until its comparison begins, and is trusted
/// again after one in which nothing failed.
#[test]
fn regression_a_doubt_outlives_the_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state) = (dir.path().join("data"), dir.path().join("state"));
    std::fs::create_dir(&data).unwrap();
    let copy = open(&data, &state).unwrap();
    assert!(!copy.is_doubted());
    copy.note_disk_failure(Errno::NOSPC);
    assert_eq!(copy.sync(), Err(Errno::NOSPC));
    drop(copy);
    let copy = open(&data, &state).unwrap();
    copy.set_whole();
    assert!(copy.is_doubted(), "no comparison has begun");
    assert_eq!(copy.sync(), Err(Errno::IO));
    copy.begin_rewriting();
    copy.sync().unwrap();
    copy.set_whole();
    drop(copy);
    assert!(!open(&data, &state).unwrap().is_doubted());
}

fn config(directory: &Path, state: &Path) -> CopyConfig {
    CopyConfig {
        module: "test".into(),
        directory: directory.to_owned(),
        run_dir: state.to_owned(),
        local_files: None,
        tuning: Default::default(),
        state_dir: state.to_owned(),
    }
}

/// Goal: the directory below a mount point is not taken for the copy, and the copy is there again as soon as its disk is. Method: what a
/// mount does to a path, done by renaming.
#[test]
fn regression_a_disk_that_is_not_mounted_is_no_empty_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state) = (dir.path().join("data"), dir.path().join("state"));
    let disk = dir.path().join("disk");
    std::fs::create_dir(&data).unwrap();
    let copy = open(&data, &state).unwrap();
    std::fs::write(data.join("row"), "1").unwrap();
    // The module never ran: whatever is there is the copy.
    std::fs::rename(&data, &disk).unwrap();
    std::fs::create_dir(&data).unwrap();
    assert!(!copy.is_in_place());
    let copy = open(&data, &state).unwrap();
    copy.persist_epoch(Epoch(3)).unwrap();

    std::fs::remove_dir(&data).unwrap();
    std::fs::rename(&disk, &data).unwrap();
    assert!(!copy.is_in_place());
    let error = open(&data, &state).unwrap_err();
    assert!(
        matches!(error, OpenError::AnotherDirectory { .. }),
        "{error}"
    );
    assert!(Copy::place(&config(&data, &state)).unwrap());
    assert!(!Copy::place(&config(&data, &state)).unwrap());
    let copy = open(&data, &state).unwrap();
    assert!(copy.is_in_place());

    std::fs::rename(&data, &disk).unwrap();
    std::fs::create_dir(&data).unwrap();
    let error = open(&data, &state).unwrap_err();
    assert!(matches!(error, OpenError::EmptyDirectory { .. }), "{error}");
    assert!(error.lacks_copy());
    std::fs::remove_dir(&data).unwrap();
    std::fs::rename(&disk, &data).unwrap();
    assert_eq!(open(&data, &state).unwrap().epoch(), Epoch(3));
}

/// Goal: a module of the first release, which marked nothing, goes on, unless its directory is empty.
#[test]
fn a_copy_without_a_mark_is_adopted_when_it_has_files() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state) = (dir.path().join("data"), dir.path().join("state"));
    std::fs::create_dir(&data).unwrap();
    open(&data, &state)
        .unwrap()
        .persist_epoch(Epoch(3))
        .unwrap();
    std::fs::remove_file(state.join("copy")).unwrap();
    let error = open(&data, &state).unwrap_err();
    assert!(error.is_another_directory(), "{error}");
    assert!(error.to_string().contains("create a file in it"), "{error}");
    std::fs::write(data.join("row"), "1").unwrap();
    open(&data, &state).unwrap();
    std::fs::remove_file(data.join("row")).unwrap();
    open(&data, &state).unwrap();
}

/// A copy that replication used and left, equal to the other one.
fn used(directory: &Path, state: &Path) -> Arc<Copy> {
    let copy = open(directory, state).unwrap();
    copy.persist_epoch(Epoch(3)).unwrap();
    let use_id = copy.begin_use(false);
    copy.set_equal();
    copy.end_use(use_id);
    copy
}

/// Changes the file at a time that differs from now: the clock of inodes is coarse.
fn change_later(file: &Path) {
    let now = std::time::SystemTime::now();
    eventually("the clock of inodes goes on", || {
        std::fs::write(file, "changed").unwrap();
        std::fs::metadata(file).unwrap().modified().unwrap() > now
    });
}

/// Goal: a restart of the daemon does not forget that a person changed the copy, although the application has written the same file
/// since. Once both copies are equal, no daemon knows it any more.
#[test]
fn regression_a_change_by_hand_outlives_the_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let (data, state) = (dir.path().join("data"), dir.path().join("state"));
    std::fs::create_dir(&data).unwrap();
    let row = data.join("row");
    std::fs::write(&row, "1").unwrap();
    let copy = used(&data, &state);
    let is_changed = |copy: &Copy| copy.aside().is_changed_by_hand(false).unwrap();
    assert!(!is_changed(&copy));
    change_later(&row);
    assert!(is_changed(&copy));
    let use_id = copy.begin_use(false);
    change_later(&row);
    copy.end_use(use_id);
    drop(copy);

    let copy = open(&data, &state).unwrap();
    assert!(is_changed(&copy));
    copy.set_equal();
    assert!(!is_changed(&copy));
    drop(copy);
    eventually("the next daemon knows it", || {
        !is_changed(&open(&data, &state).unwrap())
    });
}

#[test]
fn the_note_of_a_repair_outlives_the_daemon() {
    let (data, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    used(data.path(), state.path()).aside().note_by_hand();
    let copy = open(data.path(), state.path()).unwrap();
    assert!(copy.aside().is_changed_by_hand(true).unwrap());
}
