use std::collections::BTreeSet;

use program::Program;

use super::*;

const TABLE: &str = "1 0 8:1 /@ / rw - btrfs /dev/sda1 rw
2 1 8:1 /@home /home rw - btrfs /dev/sda1 rw
3 1 8:1 / /mnt/top rw - btrfs /dev/sda1 rw
4 1 8:2 / /boot rw - ext4 /dev/sda2 rw
5 4 8:3 / /boot/efi rw - vfat /dev/sda3 rw
6 1 8:16 / /srv/data rw - xfs /dev/sdb rw
7 1 8:16 /www /opt/www rw - xfs /dev/sdb rw
8 1 0:40 / /mnt/nas rw - nfs4 nas:/export rw
9 1 0:41 / /var/lib/docker/overlay2/a/merged rw - overlay overlay rw
10 1 7:0 / /snap/core/1 ro - squashfs /dev/loop0 ro
11 1 8:32 / /media/usb rw - exfat /dev/sdc rw
12 1 11:0 / /media/manuals ro - iso9660 /dev/sr0 ro
13 1 0:42 / /run rw - tmpfs tmpfs rw
14 1 8:48 / /tmp rw - ext4 /dev/sdd rw
15 6 8:16 /storage /srv/data/storage rw - xfs /dev/sdb rw
";

pub(super) fn paths(text: &str) -> Vec<PathBuf> {
    text.split(' ').map(PathBuf::from).collect()
}

#[test]
fn each_local_disk_gets_one_directory() {
    let mounts = Mounts::of(&mountinfo::parse(TABLE.as_bytes()));
    assert_eq!(mounts.volumes, paths("/ /home /srv/data"));
    assert_eq!(mounts.merged, paths("/boot /boot/efi /media/manuals"));
    assert_eq!(mounts.foreign, paths("/media/usb /mnt/nas"));
    assert_eq!(mounts.passing, paths("/var/lib/docker/overlay2/a/merged"));
    assert_eq!(
        mounts.binds,
        [("/srv/data/www".into(), "/opt/www".into(), true)]
    );
    assert!(!mounts.skipped.contains(&"/srv/data/storage".into()));
    assert!(
        paths("/mnt/top /opt/www /snap/core/1")
            .iter()
            .all(|point| mounts.skipped.contains(point))
    );
}

/// Goal: an undone conversion loses no write of the system or the host, whatever the names of the files.
#[test]
#[ignore = "needs rsync"]
fn an_undo_returns_what_the_system_has_changed() {
    needs::programs(&["rsync"]);
    // The tests may run in a temporary directory, which a conversion leaves out.
    let place = tempfile::tempdir_in("/var/tmp").unwrap();
    let volume = place.path().to_owned();
    let sh = |directory: &Path, script: &str| {
        let program =
            Program::new("sh", &["-euc", script]).with(|command| command.current_dir(directory));
        program.run().unwrap()
    };
    let files = Files {
        module: "shop".to_owned(),
        volumes: vec![volume.clone()],
        left: vec![volume.join("swap")],
        moves: vec![volume.join("d[b]"), volume.join(r"a\b")],
        logs: Vec::new(),
        flagged: Vec::new(),
    };
    fs::create_dir_all(files.directory(&volume)).unwrap();
    sh(
        &volume,
        r"mkdir 'd[b]' 'a\b' db queue; for f in 'd[b]/rows' 'a\b/rows' db/other queue/sent log swap; do echo old >$f; done",
    );
    files.copy().unwrap();
    let inside = files.inside(&volume);
    assert_eq!(sh(&inside, "echo *"), "db log queue\n");
    files.move_in().unwrap();
    // Equal times would mark the host's log as a copy of the system's, and both writes can fall into one tick of the clock.
    sh(
        &inside,
        "echo new >>'d[b]/rows'; rm queue/sent; echo new >queue/received; echo system >>log; touch -d '1 minute ago' log",
    );

    // The clock of file times is coarse, so the earlier changes of the host end with a full second.
    let changed_at = |name: &str| volume.join(name).metadata().unwrap().ctime();
    while sh(&volume, "echo host >log; echo host >note; mkdir -p 'd[b]'").is_empty()
        && changed_at("log") == changed_at("swap")
    {}
    files.move_out().unwrap();
    files.copy_back(changed_at("swap") + 1, &[]).unwrap();
    // A power cut has left a file with its size and time, but without its content.
    sh(
        &volume,
        "cp -p queue/received queue/time; echo 000 >queue/received; touch -r queue/time queue/received; rm queue/time",
    );
    files.copy_back(changed_at("swap") + 1, &[]).unwrap();
    let content = sh(&volume, r"grep -r . --exclude-dir=sidekick-systems | sort");
    assert_eq!(
        content,
        "a\\b/rows:old\nd[b]/rows:new\nd[b]/rows:old\ndb/other:old\nlog:host\nnote:host\nqueue/received:new\nswap:old\n"
    );
}

#[test]
fn regression_each_undo_saves_what_the_host_has_put_in_the_place_of_a_file() {
    let place = tempfile::tempdir().unwrap();
    let (volume, path) = (place.path(), place.path().join("rows"));
    let files = Files {
        module: "shop".to_owned(),
        volumes: vec![volume.to_owned()],
        left: Vec::new(),
        moves: vec![path.clone()],
        logs: Vec::new(),
        flagged: Vec::new(),
    };
    fs::create_dir_all(files.inside(volume)).unwrap();
    fs::write(&path, "data").unwrap();
    for content in ["first", "second"] {
        files.move_in().unwrap();
        fs::write(&path, content).unwrap();
        files.move_out().unwrap();
    }
    let names = [
        "rows",
        "rows.sidekick-saved",
        "rows.sidekick-saved.sidekick-saved",
    ];
    let contents = names.map(|name| fs::read_to_string(volume.join(name)).unwrap());
    assert_eq!(contents, ["data", "first", "second"]);
}

#[test]
#[ignore = "needs root and rsync"]
fn regression_flags_reach_the_system_and_return_with_an_undo() {
    needs::root();
    needs::programs(&["rsync", "chattr"]);
    let place = tempfile::tempdir_in("/var/tmp").unwrap();
    let volume = place.path().to_owned();
    let sh = |directory: &Path, script: &str| {
        let program =
            Program::new("sh", &["-euc", script]).with(|command| command.current_dir(directory));
        program.run().unwrap()
    };
    let show = "lsattr -d audit mail mail/box resolver | cut -d ' ' -f 1 | tr -cd 'ia\\n' | xargs";
    sh(
        &volume,
        "mkdir mail; touch audit mail/box resolver; chattr +a audit mail/box; chattr +i mail resolver",
    );
    let mounts = Mounts {
        volumes: vec![volume.clone()],
        ..Mounts::default()
    };
    let (mut files, _) = Files::measure("shop", &[], &mounts, &Uses::default()).unwrap();
    files.moves = vec![volume.join("mail")];
    fs::create_dir_all(files.directory(&volume)).unwrap();
    files.copy().unwrap();
    files.move_in().unwrap();
    files.flag_inside().unwrap();
    let script = format!("echo new >>audit; {show}");
    let inside = sh(&files.inside(&volume), &script);
    // A mirror moves a flag into an attribute.
    let (attribute, moved) = ("trusted.sidekick.flags", volume.join("mail/box"));
    sh(&files.inside(&volume), "chattr -a mail/box");
    let how = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(files.inside(&moved), attribute, b"a", how).unwrap();
    files.move_out().unwrap();
    files.copy_back(i64::MAX, &[]).unwrap();
    let script = format!("cat audit; {show}; rm -r sidekick-systems; chattr -R -ia .");
    assert_eq!(sh(&volume, &script), "new\na i a i\n");
    assert_eq!(inside, "a i a i\n");
    let stored = rustix::fs::getxattr(&moved, attribute, &mut [0; 2][..]);
    assert_eq!(stored, Err(Errno::NODATA));
}

/// Goal: no large file is copied during the stop, although the host uses the directories around it.
#[test]
#[ignore = "needs root and rsync"]
fn regression_the_stop_does_not_grow_with_files_beside_those_of_the_host() {
    needs::root();
    needs::programs(&["rsync"]);
    let place = tempfile::tempdir_in("/var/lib").unwrap();
    let volume = place.path().to_owned();
    let sh = |directory: &Path, script: &str| {
        let program =
            Program::new("sh", &["-euc", script]).with(|command| command.current_dir(directory));
        program.run().unwrap()
    };
    sh(
        &volume,
        "mkdir -p shop/log shop/pictures agent; touch agent/program agent/settings
        for f in shop/pictures/all agent/table; do fallocate -l 520M $f; done
        yes | head -c 64M | tee shop/log/growing >shop/log/rotated",
    );
    let at = |names| BTreeSet::from_iter(paths(names).iter().map(|name| volume.join(name)));
    let uses = Uses {
        in_place: at("shop/log/growing shop/log/rotated"),
        logs: at("shop/log/growing shop/log/rotated"),
        with_surroundings: at("agent/program"),
        data: at("agent/table"),
    };
    let mounts = Mounts {
        volumes: vec![volume.clone()],
        ..Mounts::default()
    };
    let (files, _) = Files::measure("shop", &[], &mounts, &uses).unwrap();
    assert_eq!(
        BTreeSet::from_iter(files.moves.clone()),
        at("agent/table shop/pictures")
    );

    fs::create_dir_all(files.directory(&volume)).unwrap();
    files.copy().unwrap();
    files.forget_modified_since(0).unwrap();
    let inside = files.inside(&volume);
    let first_copy = File::open(inside.join("shop/log/growing")).unwrap();
    sh(
        &volume,
        "echo more >>shop/log/growing; yes n | head -c 65M >shop/log/rotated",
    );
    files.copy_again().unwrap();
    assert_eq!(first_copy.metadata().unwrap().nlink(), 1);
    sh(
        &volume,
        "diff -r shop/log sidekick-systems/shop/files/shop/log",
    );
    files.move_in().unwrap();
    assert_eq!(
        sh(&volume, "echo agent/*"),
        "agent/program agent/settings\n"
    );
    assert_eq!(
        sh(&inside, "echo agent/* shop/*"),
        "agent/program agent/settings agent/table shop/log shop/pictures\n"
    );
}
