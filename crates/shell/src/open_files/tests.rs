use std::process::{Child, Command, Stdio};

use super::*;
use crate::cgroup::Cgroup;

/// Set for a child that shall wait.
const CHILD: &str = "SIDEKICK_TEST_CHILD";
const LONG: Duration = Duration::from_secs(20);

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// Runs `script` in `directory` and returns when it is ready. The shell then waits for input, so that its name stays the same.
fn process(directory: &Path, script: &str) -> Process {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{script}; echo ready; read -r end")])
        .current_dir(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut ready = [0; 6];
    let output = child.stdout.as_mut().unwrap();
    std::io::Read::read_exact(output, &mut ready).unwrap();
    Process(child)
}

/// Goal: the search finds and names every process that could write below the directory, and no other. Method: real processes.
#[test]
fn who_uses_the_directory_is_named() {
    let place = tempfile::tempdir().unwrap();
    let (directory, beside) = (place.path().join("app"), place.path().join("app2"));
    fs::create_dir_all(directory.join("deep")).unwrap();
    fs::create_dir(&beside).unwrap();
    // This process has the directory open itself, as the daemon does.
    let _ours = fs::File::open(&directory).unwrap();
    let _stranger = process(&beside, "exec 3>file");
    let directories = [
        place.path().join("absent"),
        place.path().join("idle"),
        directory.clone(),
    ];
    fs::create_dir(&directories[1]).unwrap();
    let found = || find_holder(&directories, LONG).unwrap();
    assert_eq!(found(), None);
    let table = [
        (directory.join("deep"), "true", true),
        (beside.clone(), "exec 3>../app/deep/file", false),
        (beside.clone(), "exec 3>../app/gone; rm ../app/gone", false),
    ];
    for (stands, script, only_stands) in table {
        let holder = process(&stands, script);
        let named = found().expect(script);
        let expected = (holder.0.id(), "sh", only_stands);
        assert_eq!(
            (named.process, named.name.as_str(), named.only_stands),
            expected,
            "{script}"
        );
        assert_eq!(named.directory, directory);
        drop(holder);
        assert_eq!(found(), None, "{script}");
    }
    let late = find_holder(&directories, Duration::ZERO).unwrap_err();
    assert_eq!(late.kind(), std::io::ErrorKind::TimedOut);
}

/// Goal: a process that came before the cover is found below it.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_the_search_looks_below_the_cover() {
    needs::fuse();
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("app");
    fs::create_dir(&directory).unwrap();
    let root = fs::File::open(&directory).unwrap();
    let idle = tempfile::tempdir().unwrap();
    let idle_root = fs::File::open(idle.path()).unwrap();
    let directories = [(idle.path(), idle_root.as_fd()), (&directory, root.as_fd())];
    for (script, is_holder) in [("cd app", true), ("exec 3>app/f", true), ("true", false)] {
        let early = process(place.path(), script);
        fs_mirror::mount::cover(&directory).unwrap();
        let found = find_bypass(&directories, |_| false);
        fs_mirror::mount::uncover(&directory).unwrap();
        let is_early = |(path, bypass)| {
            path == directory
                && matches!(bypass, Bypass::Process(holder) if holder.process == early.0.id())
        };
        assert_eq!(
            found.unwrap().map(is_early),
            is_holder.then_some(true),
            "{script}"
        );
    }
}

/// Goal: a backup or a log shipper, which only reads, is not the application. Method: a process that is the first of its control group.
#[test]
#[ignore = "needs cgroups"]
fn regression_who_only_reads_is_no_application() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("app");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("file"), "text").unwrap();
    let root = needs::made(Cgroup::of_root(place.path()), "cgroups");
    let group = root.child("service").unwrap();
    let found = |(script, age_max): (&str, Duration)| {
        let service = process(place.path(), script);
        fs::write(
            group.path().join("cgroup.procs"),
            service.0.id().to_string(),
        )
        .unwrap();
        let found = find_application(
            std::slice::from_ref(&directory),
            Path::new("/none"),
            age_max,
            LONG,
        )
        .unwrap();
        found.map(|found| found.process == service.0.id())
    };
    let table = [
        ("exec 3<app/file", LONG),
        ("exec 3>>app/file", LONG),
        ("exec 3<>app/file", LONG),
        // It was there before the application was started.
        ("sleep 0.1; exec 3>>app/file", Duration::from_millis(10)),
    ];
    let found = table.map(found);
    root.kill_blocking(LONG).unwrap();
    assert_eq!(found, [None, Some(true), Some(true), None]);
}

/// Goal: nobody is told to switch Sidekick off because a process of a module uses a directory.
#[test]
fn a_process_of_a_module_has_no_unit() {
    let of_module = "0::/system.slice/sidekick.service/sidekick-0123456789ab/shop/start_prim-1\n";
    assert_eq!(unit_of(of_module), None);
    let other = unit_of("0::/system.slice/sidekick-console.service\n");
    assert_eq!(other.unwrap(), "sidekick-console.service");
}

/// No test by itself: what a child of the next test runs.
#[test]
fn child_with_our_program() {
    if std::env::var_os(CHILD).is_some() {
        std::io::stdin().read_line(&mut String::new()).unwrap();
    }
}

/// Goal: a child of the daemon that has not begun its own program yet, and has all files of the daemon open, is not taken for a stranger.
/// Method: a child that runs our program.
#[test]
fn regression_our_own_child_is_no_stranger() {
    let place = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "open_files::tests::child_with_our_program"])
        .env(CHILD, "1")
        .current_dir(place.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut child = Process(command.spawn().unwrap());
    assert_eq!(find_holder(&[place.path().into()], LONG).unwrap(), None);
    assert!(child.0.try_wait().unwrap().is_none());
    drop(child.0.stdin.take());
    while child.0.try_wait().unwrap().is_none() {
        assert_eq!(find_holder(&[place.path().into()], LONG).unwrap(), None);
    }
    drop(child);
    let _stranger = process(place.path(), "true");
    assert!(find_holder(&[place.path().into()], LONG).unwrap().is_some());
}

/// Goal: the search finds a container that has a part of the directory at another path, and ignores another mount on the same path.
#[test]
fn places_are_those_of_the_file_system() {
    let host = Mounts(mountinfo::parse(
        b"22 1 8:1 / / rw - ext4 /dev/a rw\n30 22 8:2 /data /srv rw - ext4 /dev/b rw\n",
    ));
    let wanted = host.place(Path::new("/srv/pg"), None).unwrap();
    assert_eq!(
        (wanted.device, wanted.path.as_path()),
        ((8, 2), Path::new("/data/pg"))
    );
    let mapped = |rights: &str, path: &str| {
        let line = format!("7f00-7f01 {rights} 00000000 08:02 123                {path}\n");
        is_mapped(&line, &host, &wanted)
    };
    assert!(mapped("rw-s", "/srv/pg/index (deleted)") && !mapped("rw-s", "/srv/x"));
    assert!(!mapped("r-xp", "/srv/pg/library.so") && !mapped("rw-s", "anon_inode:x"));
    let container = Mounts(mountinfo::parse(
        b"90 80 0:50 / / rw - overlay o rw\n91 90 8:2 /data/pg/base /var/db rw - ext4 /dev/b rw\n",
    ));
    let held = |path: &str, mount| {
        let place = container.place(Path::new(path), mount);
        place.is_some_and(|place| wanted.holds(&place))
    };
    assert!(held("/var/db/1", Some(91)) && held("/var/db", None));
    assert!(!held("/srv/pg/1", Some(90)) && !held("/var/db/1", Some(90)));
    assert!(!held("/var/db/1", Some(77)), "a mount that is gone");
}

#[test]
fn the_unit_is_told_and_a_session_is_none() {
    let unit = |text| unit_of(text);
    let postgres = "0::/system.slice/system-postgresql.slice/postgresql@15-main.service\n";
    assert_eq!(
        unit(postgres).as_deref(),
        Some("postgresql@15-main.service")
    );
    assert_eq!(unit("0::/user.slice/user-0.slice/session-3.scope\n"), None);
    let terminal = "0::/user.slice/user-1.slice/user@1.service/app.slice/x.scope\n";
    assert_eq!(unit(terminal), None);
}
