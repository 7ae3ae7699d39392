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

fn paths(text: &str) -> Vec<PathBuf> {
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

#[test]
fn the_heaviest_entries_are_renamed_until_the_rest_is_light() {
    let entry = |path: &str, mebibytes: u64, count, is_movable| Entry {
        path: path.into(),
        bytes: mebibytes << 20,
        count,
        is_movable,
    };
    let entries = [
        entry("/srv/small", 300, 1, true),
        entry("/usr/lib", 9000, 1, false),
        entry("/var/lib/db", 5000, 1, true),
        entry("/var/mail", 10, 100_000, true),
        entry("/opt/medium", 400, 1, true),
    ];
    assert_eq!(
        choose_moves(&entries),
        paths("/var/lib/db /var/mail /opt/medium")
    );
    assert_eq!(choose_moves(&entries[..2]), Vec::<PathBuf>::new());
}

#[test]
fn the_host_keeps_its_programs_and_logins() {
    for path in paths("/usr/lib /usr/local/bin /var/lib/dpkg /home/ada/.ssh /var/log/journal") {
        assert!(is_of_host(&path), "{path:?}");
    }
    for path in paths("/usr/local/mysql /var/lib/dpkg-mirror /home/ada/.local /library") {
        assert!(!is_of_host(&path), "{path:?}");
    }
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
