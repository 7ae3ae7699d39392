//! Goal: a package with a false or forbidden entry is refused, and nothing is ever written outside its directory.
//! Method: archives that are built byte by byte, or written correctly and then damaged.

use super::{EntryProblem, Package, PackageError};
use proptest::prelude::*;
use std::io::{Cursor, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipWriter};

mod bad_input;

const CONFIGURATION: &str =
    r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/a"/></rfs><user/></service></safe>"#;

fn options() -> SimpleFileOptions {
    SimpleFileOptions::DEFAULT
        .compression_method(CompressionMethod::Deflated)
        .last_modified_time(DateTime::DEFAULT)
}

/// An archive of a good package and `extra` files.
fn archive(extra: &[(&str, SimpleFileOptions, &[u8])]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let good: [(&str, SimpleFileOptions, &[u8]); 3] = [
        ("conf/userconfig.xml", options(), CONFIGURATION.as_bytes()),
        ("bin/start_prim", options(), b"#!/bin/sh\n"),
        ("bin/stop_prim", options(), b"#!/bin/sh\n"),
    ];
    for (name, options, content) in good.iter().chain(extra) {
        writer.start_file(*name, *options).unwrap();
        writer.write_all(content).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn with_entry(name: &str) -> Vec<u8> {
    archive(&[(name, options(), b"x")])
}

/// Replaces all occurrences of one byte string by another of the same length.
fn replace(bytes: &mut [u8], from: &[u8], to: &[u8]) {
    assert_eq!(from.len(), to.len());
    let places: Vec<usize> = (0..=bytes.len() - from.len())
        .filter(|at| bytes[*at..].starts_with(from))
        .collect();
    assert!(!places.is_empty());
    for at in places {
        bytes[at..at + to.len()].copy_from_slice(to);
    }
}

fn problem(bytes: &[u8]) -> EntryProblem {
    match Package::read(bytes) {
        Err(PackageError::Entry { problem, .. }) => problem,
        other => panic!("expected a refused entry, got {other:?}"),
    }
}

/// The upper half of "external attributes" in the central directory is the Unix mode.
fn with_mode(mode: u32) -> Vec<u8> {
    let mut bytes = archive(&[("bin/qq", options().unix_permissions(0o123), b"x")]);
    let from = ((0o100_000_u32 | 0o123) << 16).to_le_bytes();
    replace(&mut bytes, &from, &(mode << 16).to_le_bytes());
    bytes
}

/// Returns an archive of a good package whose names all begin with `folder`, and of files without content.
fn in_folder(folder: &str, others: &[&str]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let module = [
        ("conf/userconfig.xml", CONFIGURATION),
        ("bin/start_prim", "#!/bin/sh\n"),
        ("bin/stop_prim", "#!/bin/sh\n"),
    ];
    for directory in ["", "conf/", "bin/"] {
        let name = format!("{folder}{directory}");
        if !name.is_empty() {
            writer.add_directory(name, options()).unwrap();
        }
    }
    for (name, content) in module {
        writer
            .start_file(format!("{folder}{name}"), options().unix_permissions(0o644))
            .unwrap();
        writer.write_all(content.as_bytes()).unwrap();
    }
    for name in others {
        writer.start_file(*name, options()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

/// Makes an archive look as if it came from Windows, where files have no Unix mode.
fn from_windows(mut bytes: Vec<u8>) -> Vec<u8> {
    let places: Vec<usize> = (0..bytes.len() - 4)
        .filter(|at| bytes[*at..].starts_with(b"PK\x01\x02"))
        .collect();
    for at in places {
        bytes[at + 5] = 0;
        bytes[at + 38..at + 42].copy_from_slice(&0x20_u32.to_le_bytes());
    }
    bytes
}

/// Goal: an archive made on Windows, on a Mac or of a whole folder holds the same package as a clean one.
#[test]
fn archives_as_people_make_them_read_the_same() {
    let back_slashes = |folder: &str| {
        let mut bytes = from_windows(in_folder(folder, &[]));
        for name in [
            "conf/userconfig.xml",
            "conf/",
            "bin/start_prim",
            "bin/stop_prim",
            "bin/",
        ] {
            let from = format!("{folder}{name}");
            if bytes
                .windows(from.len())
                .any(|part| part == from.as_bytes())
            {
                replace(
                    &mut bytes,
                    from.as_bytes(),
                    from.replace('/', "\\").as_bytes(),
                );
            }
        }
        bytes
    };
    let mut code_page = in_folder("donnXes/", &[]);
    replace(&mut code_page, b"donnXes/", b"donn\x82es/");
    let clean = Package::read(&in_folder("", &[])).unwrap();
    let cases = [
        ("no run bits", from_windows(in_folder("", &[]))),
        ("back slashes", back_slashes("")),
        ("a folder around everything", in_folder("My module/", &[])),
        ("a folder called like one of ours", in_folder("web/", &[])),
        ("a folder with an accent", code_page),
        ("a folder and back slashes", back_slashes("My module/")),
        (
            "files of file managers",
            in_folder(
                "pg/",
                &[
                    "__MACOSX/pg/bin/._start_prim",
                    ".DS_Store",
                    "pg/bin/Thumbs.db",
                ],
            ),
        ),
    ];
    let place = tempfile::tempdir().unwrap();
    for (index, (name, bytes)) in cases.iter().enumerate() {
        let package = Package::read(bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(package.files().eq(clean.files()), "{name}");
        assert_eq!(package.notices(), [], "{name}");
        let into = place.path().join(index.to_string());
        package.extract(&into).unwrap();
        let script = into.join("bin/start_prim").metadata().unwrap();
        assert_eq!(script.mode() & 0o777, 0o700, "{name}");
    }
}

#[test]
fn a_folder_beside_other_files_is_refused() {
    for (folder, other) in [
        ("pg/", "readme.txt"),
        ("pg/", "other/conf/userconfig.xml"),
        ("a/b/", "a/b/bin/x"),
    ] {
        let problem = problem(&in_folder(folder, &[other]));
        assert_eq!(problem, EntryProblem::OutsideAllowed, "{folder} {other}");
    }
}

#[test]
fn sizes_and_damage_that_are_refused() {
    let text = |bytes: &[u8]| Package::read(bytes).unwrap_err().to_string();
    assert!(text(b"").starts_with("not a readable .safe package (zip): "));
    assert!(text(b"<safe/>").starts_with("not a readable .safe package (zip): "));
    assert_eq!(
        text(&vec![0; super::PACKAGE_BYTES_MAX + 1]),
        "the package exceeds the limit of 16 MiB"
    );
    let bomb = archive(&[("web/bomb", options(), &vec![0; 4 * 1024 * 1024])]);
    assert_eq!(
        text(&bomb),
        "the compression of an entry exceeds the limit of 200 to 1"
    );
    let many: Vec<String> = (0..2000).map(|index| format!("web/{index}")).collect();
    let many: Vec<(&str, SimpleFileOptions, &[u8])> = many
        .iter()
        .map(|name| (name.as_str(), options(), b"".as_slice()))
        .collect();
    assert_eq!(
        text(&archive(&many)),
        "the number of entries exceeds the limit of 2000"
    );
    let mut prefixed = b"#!/bin/sh\n".to_vec();
    prefixed.extend(archive(&[]));
    assert_eq!(
        text(&prefixed),
        "not a .safe package: the zip file does not start at the first byte"
    );
    let mut damaged = archive(&[(
        "bin/x",
        options().compression_method(CompressionMethod::Stored),
        b"0123456789",
    )]);
    replace(&mut damaged, b"0123456789", b"9876543210");
    assert!(
        text(&damaged).starts_with("entry \"bin/x\": it cannot be unpacked: "),
        "{}",
        text(&damaged)
    );
    let whole = archive(&[]);
    assert!(text(&whole[..whole.len() - 30]).starts_with("not a readable .safe package"));
}

#[test]
fn what_a_package_must_hold() {
    let build = |files: &[(&str, &str)]| {
        let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in files {
            writer.start_file(*name, options()).unwrap();
            writer.write_all(content.as_bytes()).unwrap();
        }
        writer.finish().unwrap().into_inner()
    };
    let text = |files: &[(&str, &str)]| Package::read(&build(files)).unwrap_err().to_string();
    assert_eq!(
        text(&[("bin/x", "")]),
        "the package has no conf/userconfig.xml"
    );
    assert_eq!(
        text(&[("conf/userconfig.xml", "<safe>\n<x/></safe>")]),
        "conf/userconfig.xml: line 1, column 1: <safe> needs an element <service> (and 1 more error)"
    );
    assert_eq!(
        text(&[
            ("conf/userconfig.xml", CONFIGURATION),
            ("bin/stop_prim", "")
        ]),
        "the package has no bin/start_prim, which <user> needs"
    );
    let sections = [
        (
            "<check><custom ident=\"vm\" exec=\"look\"/></check>",
            "custom.vm",
        ),
        (
            "<errd><proc name=\"a\" class=\"prim\" action=\"look\"/></errd>",
            "the rule proc_a",
        ),
    ];
    for (section, used_by) in sections {
        let configuration = CONFIGURATION.replace("<user/>", &format!("<user/>{section}"));
        let mut files = vec![
            ("conf/userconfig.xml", configuration.as_str()),
            ("bin/start_prim", ""),
            ("bin/stop_prim", ""),
        ];
        assert_eq!(
            text(&files),
            format!("the package has no bin/look, which the configuration names for {used_by}")
        );
        files.push(("bin/look", ""));
        Package::read(&build(&files)).unwrap();
    }
    // The obsolete file of old packages is accepted and not written.
    let old = [
        ("conf/userconfig.xml", CONFIGURATION),
        ("bin/start_prim", ""),
        ("bin/stop_prim", ""),
        ("manifest.xml", "<a/>"),
    ];
    let package = Package::read(&build(&old)).unwrap();
    assert_eq!(
        package.scripts().collect::<Vec<_>>(),
        ["start_prim", "stop_prim"]
    );
    let place = tempfile::tempdir().unwrap();
    package.extract(&place.path().join("p")).unwrap();
    assert!(!place.path().join("p/manifest.xml").exists());
}

/// A module directory with one executable and one odd mode, which must not matter.
fn directory(place: &Path) {
    for (name, content) in [
        ("conf/userconfig.xml", CONFIGURATION),
        ("bin/start_prim", "#!/bin/sh\necho start\n"),
        ("bin/stop_prim", "#!/bin/sh\necho stop\n"),
        ("bin/lib/common", "x=1\n"),
        ("web/index.html", "<p>hello</p>"),
    ] {
        let path = place.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    std::fs::set_permissions(
        place.join("bin/stop_prim"),
        PermissionsExt::from_mode(0o4755),
    )
    .unwrap();
}

#[test]
fn a_directory_packs_to_the_same_bytes_and_comes_back() {
    let (one, two, target) = (
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    directory(one.path());
    directory(two.path());
    std::fs::set_permissions(
        two.path().join("bin/stop_prim"),
        PermissionsExt::from_mode(0o600),
    )
    .unwrap();
    for left_over in [".DS_Store", "bin/Thumbs.db"] {
        std::fs::write(two.path().join(left_over), "x").unwrap();
    }
    let bytes = Package::pack(one.path()).unwrap();
    assert_eq!(
        bytes,
        Package::pack(two.path()).unwrap(),
        "bytes depend on names and content alone"
    );
    let package = Package::read(&bytes).unwrap();
    assert_eq!(package.hash(), *blake3::hash(&bytes).as_bytes());
    let into = target.path().join("module");
    package.extract(&into).unwrap();
    let mode = |name: &str| into.join(name).metadata().unwrap().mode() & 0o7777;
    assert_eq!(
        std::fs::read_to_string(into.join("bin/lib/common")).unwrap(),
        "x=1\n"
    );
    assert_eq!(
        std::fs::read_to_string(into.join("web/index.html")).unwrap(),
        "<p>hello</p>"
    );
    assert_eq!(
        (mode("bin/stop_prim"), mode("bin/lib/common")),
        (0o700, 0o700)
    );
    assert_eq!(
        (mode("conf/userconfig.xml"), mode("conf"), mode("")),
        (0o600, 0o700, 0o700)
    );
    assert_eq!(
        std::fs::read_dir(target.path()).unwrap().count(),
        1,
        "nothing is left beside it"
    );
    let again = package.extract(&into).unwrap_err();
    assert_eq!(
        again.to_string(),
        format!("{} already exists", into.display())
    );
}

/// Goal: scripts that were saved on Windows run, and nothing else is changed.
#[test]
fn scripts_get_the_line_ends_of_unix_and_data_keeps_its_own() {
    let cases: [(&str, &[u8], &[u8]); 7] = [
        ("bin/a", b"#!/bin/sh\r\nexit 0\r\n", b"#!/bin/sh\nexit 0\n"),
        ("bin/b", b"\xef\xbb\xbf#!/bin/sh\r\nx", b"#!/bin/sh\nx"),
        (
            "bin/c",
            b"#!/bin/sh\nprintf 'a\r\n'\r\n",
            b"#!/bin/sh\nprintf 'a\r\n'\r\n",
        ),
        ("bin/data", b"a\r\nb\r\n", b"a\r\nb\r\n"),
        ("bin/program", b"#!/x\r\n\0\r\n", b"#!/x\r\n\0\r\n"),
        ("conf/x.ini", b"#!a\r\nb\r\n", b"#!a\r\nb\r\n"),
        ("web/x.html", b"#!a\r\n", b"#!a\r\n"),
    ];
    let files = cases.map(|(name, content, _)| (name, options(), content));
    let package = Package::read(&archive(&files)).unwrap();
    let place = tempfile::tempdir().unwrap();
    package.extract(&place.path().join("p")).unwrap();
    for (name, _, expected) in cases {
        let found = std::fs::read(place.path().join("p").join(name)).unwrap();
        assert_eq!(found, expected, "{name}");
    }
    let told: Vec<&str> = package.notices().iter().map(|n| n.text.as_str()).collect();
    let starts = [
        "bin/a was saved",
        "bin/b was saved",
        "bin/data has Windows line endings",
    ];
    assert_eq!(told.len(), starts.len(), "{told:?}");
    for (text, start) in told.iter().zip(starts) {
        assert!(text.starts_with(start), "{text}");
    }
}

/// Goal: a package that carries scripts which are never run is installed, and says so of each.
#[test]
fn scripts_that_are_never_run_are_named() {
    let extra = [
        "prestart",
        "start_second",
        "transition",
        "config",
        "level",
        "_rfs_failed",
        "_rfs_sync",
    ];
    let names = extra.map(|name| format!("bin/{name}"));
    let files: Vec<_> = names
        .iter()
        .map(|name| (name.as_str(), options(), b"#!/bin/sh\n".as_slice()))
        .collect();
    let package = Package::read(&archive(&files)).unwrap();
    let told = package.notices().iter().map(|notice| {
        let (what, why) = notice.text.split_once(": ").unwrap();
        assert!(why.contains(';'), "no alternative: {why}");
        (notice.at.line, what)
    });
    let expected = ["_rfs_failed", "_rfs_sync"].map(|name| (1, format!("bin/{name} is never run")));
    assert!(told.eq(expected.iter().map(|(line, what)| (*line, what.as_str()))));
}

#[test]
fn extraction_does_not_follow_what_stands_at_its_place() {
    let package = Package::read(&archive(&[])).unwrap();
    let place = tempfile::tempdir().unwrap();
    let elsewhere = place.path().join("elsewhere");
    std::fs::create_dir(&elsewhere).unwrap();
    symlink(&elsewhere, place.path().join("p")).unwrap();
    assert!(matches!(
        package.extract(&place.path().join("p")),
        Err(PackageError::Exists { .. })
    ));
    assert_eq!(std::fs::read_dir(&elsewhere).unwrap().count(), 0);
    let missing = package.extract(&place.path().join("no/p")).unwrap_err();
    assert!(
        matches!(missing, PackageError::Io { action: "open", .. }),
        "{missing}"
    );
}

#[test]
fn packing_refuses_what_does_not_belong() {
    let refuse = |add: &dyn Fn(&Path)| {
        let place = tempfile::tempdir().unwrap();
        directory(place.path());
        add(place.path());
        let error = Package::pack(place.path()).unwrap_err().to_string();
        error.replace(&place.path().display().to_string(), "DIR")
    };
    assert_eq!(
        refuse(&|place| symlink("/etc/passwd", place.join("conf/link")).unwrap()),
        "DIR/conf/link: only regular files and directories are allowed, this is a symbolic link"
    );
    assert_eq!(
        refuse(&|place| std::fs::write(place.join("notes.txt"), "").unwrap()),
        "DIR/notes.txt: only conf/, bin/ and web/ are allowed in a package"
    );
    assert_eq!(
        refuse(&|place| std::fs::remove_file(place.join("conf/userconfig.xml")).unwrap()),
        "the package has no conf/userconfig.xml"
    );
    assert_eq!(
        refuse(&|place| std::fs::write(place.join("conf/userconfig.xml"), "<safe>").unwrap()),
        "conf/userconfig.xml: line 1, column 1: not well-formed XML: <safe> is not closed"
    );
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
        let _ = Package::read(&bytes);
    }

    #[test]
    fn a_damaged_package_never_panics(changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6)) {
        let mut bytes = archive(&[]);
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        if let Ok(package) = Package::read(&bytes) {
            let place = tempfile::tempdir().unwrap();
            package.extract(&place.path().join("p")).unwrap();
        }
    }
}

#[test]
fn regression_a_script_in_utf16_is_examined_as_it_will_run() {
    let script = "\u{feff}#!/bin/sh\r\n# needs: psql\r\n".encode_utf16();
    let script = Vec::from_iter(script.flat_map(u16::to_le_bytes));
    let files = [
        ("conf/userconfig.xml", CONFIGURATION.as_bytes()),
        ("bin/start_prim", &script),
        ("bin/stop_prim", b"#!/bin/sh\n"),
    ];
    let package = Package::read(&Package::pack_files(&files.into()).unwrap()).unwrap();
    assert_eq!(package.declared("needs"), ["psql"]);
}
