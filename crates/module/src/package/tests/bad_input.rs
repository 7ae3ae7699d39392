//! Goal: an archive that is made to do harm gets an answer at once. Method: two tables of named cases. Each is a good
//! archive with one forbidden entry or one lie in its directory, or an archive that is too much of something.

use super::{archive, from_windows, options, problem, replace, with_entry, with_mode};
use crate::package::{EntryProblem, Package};
use std::time::{Duration, Instant};
use zip::CompressionMethod;

/// Far more than any case needs, and far less than one that unpacks everything would take.
const AT_ONCE: Duration = Duration::from_secs(5);

/// Places within an entry of the archive's directory.
const FLAGS: usize = 8;
const METHOD: usize = 10;
const CHECKSUM: usize = 16;
const SIZE: usize = 24;
const LOCAL_HEADER: usize = 42;

/// Where the entries of the archive's directory begin.
fn entries(bytes: &[u8]) -> Vec<usize> {
    let places = 0..bytes.len() - 4;
    places
        .filter(|at| bytes[*at..].starts_with(b"PK\x01\x02"))
        .collect()
}

/// An archive whose last entry, `bin/x`, says `value` at a place.
fn lying(place: usize, value: &[u8]) -> Vec<u8> {
    let stored = options().compression_method(CompressionMethod::Stored);
    let mut bytes = archive(&[("bin/x", stored, b"0123456789")]);
    let at = entries(&bytes).pop().unwrap() + place;
    bytes[at..at + value.len()].copy_from_slice(value);
    bytes
}

/// The end of an archive in the form for large ones, which announces `count` entries at `offset`.
fn with_large_end(count: u64, offset: u64) -> Vec<u8> {
    let mut bytes = archive(&[]);
    let end = bytes.len() - 22;
    bytes.truncate(end);
    let mut record = b"PK\x06\x06".to_vec();
    record.extend(44_u64.to_le_bytes());
    record.extend([45, 0, 45, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    for value in [count, count, 200, offset] {
        record.extend(value.to_le_bytes());
    }
    record.extend(b"PK\x06\x07\0\0\0\0");
    record.extend((end as u64).to_le_bytes());
    record.extend([1, 0, 0, 0]);
    record.extend(b"PK\x05\x06\0\0\0\0");
    record.extend([0xff; 12]);
    record.extend([0, 0]);
    bytes.extend(record);
    bytes
}

/// Files that together exceed the limit, each compressed no better than a text may be.
fn many_small_bombs() -> Vec<u8> {
    let mut state = 1_u32;
    let mut content: Vec<u8> = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    })
    .take(50_000)
    .collect();
    content.resize(6 << 20, 0);
    let names: Vec<String> = (0..11).map(|index| format!("web/{index}")).collect();
    let files = names
        .iter()
        .map(|name| (name.as_str(), options(), content.as_slice()));
    archive(&files.collect::<Vec<_>>())
}

fn hundred_thousand_entries() -> Vec<u8> {
    let names: Vec<String> = (0..100_000).map(|index| format!("web/{index}")).collect();
    let files = names
        .iter()
        .map(|name| (name.as_str(), options(), b"".as_slice()));
    archive(&files.collect::<Vec<_>>())
}

#[test]
fn bad_archives_are_refused_at_once() {
    let first_of = |bytes: &[u8]| entries(bytes)[0];
    let mut shared = archive(&[]);
    let (first, last) = (first_of(&shared), *entries(&shared).last().unwrap());
    let header: [u8; 4] = shared[first + LOCAL_HEADER..][..4].try_into().unwrap();
    shared[last + LOCAL_HEADER..][..4].copy_from_slice(&header);
    let mut folder = from_windows(archive(&[("web/dq", options(), b"x")]));
    replace(&mut folder, b"web/dq", b"web/d/");
    let mut links = archive(&[
        ("bin/qq", options().unix_permissions(0o123), b"/etc"),
        ("bin/qq/x", options(), b"x"),
    ]);
    let from = ((0o100_000_u32 | 0o123) << 16).to_le_bytes();
    replace(&mut links, &from, &(0o120_777_u32 << 16).to_le_bytes());
    let mut parts = archive(&[]);
    let end = parts.len() - 22;
    parts[end + 4] = 1;
    let cases: [(&str, Vec<u8>, &str); 18] = [
        (
            "a wrong checksum",
            lying(CHECKSUM, &[0; 4]),
            "entry \"bin/x\": it cannot be unpacked: ",
        ),
        (
            "a million entries announced",
            with_large_end(1_000_000, 0),
            "not a readable .safe package (zip): ",
        ),
        (
            "an entry without its zip signature",
            lying(0, b"XXXX"),
            "not a readable .safe package (zip): ",
        ),
        (
            "2 GB announced",
            lying(SIZE, &0x8000_0000_u32.to_le_bytes()),
            "the unpacked package exceeds the limit of 64 MiB",
        ),
        (
            "a smaller size announced",
            lying(SIZE, &[1, 0, 0, 0]),
            "entry \"bin/x\": it cannot be unpacked: ",
        ),
        (
            "a larger size announced",
            lying(SIZE, &[99, 0, 0, 0]),
            "entry \"bin/x\": its unpacked size differs from the size in the archive",
        ),
        (
            "an unknown compression",
            lying(METHOD, &[99, 0]),
            "entry \"bin/x\": it cannot be unpacked: compression method not supported",
        ),
        (
            "content behind the end",
            lying(LOCAL_HEADER, &0x7fff_ffff_u32.to_le_bytes()),
            "not a readable .safe package (zip): ",
        ),
        (
            "two entries with one content",
            shared,
            "entries of the package overlap each other",
        ),
        (
            "many small bombs",
            many_small_bombs(),
            "the unpacked package exceeds the limit of 64 MiB",
        ),
        (
            "100,000 entries",
            hundred_thousand_entries(),
            "the number of entries exceeds the limit of 2000",
        ),
        (
            "2^62 entries announced",
            with_large_end(1 << 62, 0),
            "not a readable .safe package (zip): ",
        ),
        (
            "a directory at 2^62",
            with_large_end(3, 1 << 62),
            "not a readable .safe package (zip): ",
        ),
        (
            "a directory with content",
            folder,
            "entry \"web/d\": a directory with content",
        ),
        (
            "a link with a file below it",
            links,
            "entry \"bin/qq\": only regular files and directories are allowed, this is a symbolic link",
        ),
        (
            "a part of several",
            parts,
            "not a readable .safe package (zip): ",
        ),
        (
            "a tar archive, which may hold hard links",
            [b"\x1f\x8b\x08\0".as_slice(), &[7; 600]].concat(),
            "not a readable .safe package (zip): ",
        ),
        (
            "another archive behind it",
            [archive(&[]), archive(&[("bin/evil", options(), b"x")])].concat(),
            "not a .safe package: the zip file does not start at the first byte",
        ),
    ];
    for (name, bytes, expected) in cases {
        let begun = Instant::now();
        let said = Package::read(&bytes).expect_err(name).to_string();
        assert!(said.starts_with(expected), "{name}: {said}");
        assert!(
            begun.elapsed() < AT_ONCE,
            "{name} took {:?}",
            begun.elapsed()
        );
    }
}

/// The writer changes some names, so this writes a harmless one of the same length and replaces it.
fn named(name: impl AsRef<[u8]>) -> Vec<u8> {
    let harmless = "q".repeat(name.as_ref().len() - 1) + "z";
    let mut bytes = with_entry(&harmless);
    replace(&mut bytes, harmless.as_bytes(), name.as_ref());
    bytes
}

fn chain_of_links() -> Vec<u8> {
    let marked = options().unix_permissions(0o123);
    let mut bytes = archive(&[("bin/a", marked, b"b"), ("bin/b", marked, b"../..")]);
    let [file, link] = [0o100_123_u32, 0o120_777].map(|mode| (mode << 16).to_le_bytes());
    replace(&mut bytes, &file, &link);
    bytes
}

#[test]
fn bad_entries_are_refused() {
    use EntryProblem::*;
    let long = format!("bin/{}", "a".repeat(256));
    let deep = format!("bin/{}a", "d/".repeat(8));
    let very_long = format!("bin/{}a", format!("{}/", "d".repeat(200)).repeat(3));
    let nested = archive(&[("inner.safe", options(), &archive(&[]))]);
    let cases: [(&str, Vec<u8>, EntryProblem); 38] = [
        ("a parent", named("../evil"), NameLeadsOut),
        ("a parent further in", named("bin/../../evil"), NameLeadsOut),
        ("an absolute name", named("/etc/passwd"), NameLeadsOut),
        ("an empty part", named("bin//x"), NameLeadsOut),
        ("a dot", named("./bin/x"), NameLeadsOut),
        ("mixed slashes", named("bin/a\\b"), NameCharacters),
        ("a drive", named("C:\\evil"), OutsideAllowed),
        ("a drive and a slash", named("C:/evil"), OutsideAllowed),
        ("a parent on Windows", named("..\\evil"), NameLeadsOut),
        ("a root on Windows", named("\\evil"), NameLeadsOut),
        ("a name twice", named("bin/start_prim"), Duplicate),
        ("twice by its slash", named("bin\\start_prim"), Duplicate),
        ("twice by its case", named("bin/START_PRIM"), Duplicate),
        ("twice by both", named("bin\\START_PRIM"), Duplicate),
        ("a line feed", named("bin/a\nb"), NameCharacters),
        ("a NUL", named("bin/a\0b"), NameCharacters),
        ("no UTF-8", named(b"bin/\xff\xfe"), NameNotUtf8),
        ("overlong dots", named(b"bin/\xc0\xae\xc0\xae"), NameNotUtf8),
        ("a file at the top", named("evil"), OutsideAllowed),
        ("a folder in capitals", named("BIN/x"), OutsideAllowed),
        ("another folder", named("lib/x"), OutsideAllowed),
        ("a long part", named(long), NameTooLong),
        ("a long name", named(very_long), NameTooLong),
        ("a deep name", named(deep), NameTooDeep),
        ("below a file", named("bin/start_prim/x"), FileAndDirectory),
        ("a link", with_mode(0o120_777), Kind("a symbolic link")),
        ("a block device", with_mode(0o060_600), Kind("a device")),
        ("a character device", with_mode(0o020_600), Kind("a device")),
        ("a pipe", with_mode(0o010_600), Kind("a pipe")),
        ("a socket", with_mode(0o140_600), Kind("a socket")),
        (
            "no known kind",
            with_mode(0o150_600),
            Kind("something unknown"),
        ),
        ("setuid", with_mode(0o104_755), SpecialBits),
        ("setgid", with_mode(0o102_755), SpecialBits),
        ("sticky", with_mode(0o101_755), SpecialBits),
        ("a false directory", with_mode(0o040_755), FileAndDirectory),
        (
            "a chain of links",
            chain_of_links(),
            Kind("a symbolic link"),
        ),
        ("encrypted", lying(FLAGS, &[1]), Encrypted),
        ("a package in a package", nested, OutsideAllowed),
    ];
    for (name, bytes, expected) in cases {
        assert_eq!(problem(&bytes), expected, "{name}");
    }
    assert!(Package::read(&with_mode(0o100_777)).is_ok());
}

#[test]
fn a_nested_archive_stays_a_file() {
    let inner = named("../evil");
    let stored = options().compression_method(CompressionMethod::Stored);
    let package = Package::read(&archive(&[("web/inner.zip", stored, &inner)])).unwrap();
    assert_eq!(package.files().count(), 4);
    assert_eq!(
        package.files().last(),
        Some(("web/inner.zip", inner.as_slice()))
    );
}
