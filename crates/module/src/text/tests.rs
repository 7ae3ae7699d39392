//! Goal: a configuration means the same however it was saved, or the message names the cause.
//! Method: one text with a character of Latin-1, saved in each way by the test.

use crate::configuration::Configuration;
use encoding_rs::Encoding;
use std::path::PathBuf;

/// A file that declares `encoding`, unless that is empty.
fn text(encoding: &str) -> String {
    let declaration = match encoding {
        "" => String::new(),
        name => format!("<?xml version=\"1.0\" encoding=\"{name}\"?>\n"),
    };
    format!(
        "{declaration}<safe>\n\t<service mode=\"mirror\">\n\t\t<rfs><replicated dir=\"/srv/donn\u{e9}es\"/></rfs>\n\t</service>\n</safe>\n"
    )
}

fn utf16(text: &str, mark: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let text = format!("{mark}{text}");
    text.encode_utf16().flat_map(bytes_of).collect()
}

fn legacy(text: &str, label: &str) -> Vec<u8> {
    let encoding = Encoding::for_label(label.as_bytes()).unwrap();
    let (bytes, _, is_lossy) = encoding.encode(text);
    assert!(!is_lossy, "{label}");
    bytes.into_owned()
}

#[test]
fn a_file_means_the_same_however_it_was_saved() {
    const MARK: &str = "\u{feff}";
    let clean = Configuration::read(text("").as_bytes()).unwrap();
    assert_eq!(
        clean.0.rfs.directories,
        [PathBuf::from("/srv/donn\u{e9}es")]
    );
    let (le, be) = (u16::to_le_bytes, u16::to_be_bytes);
    let cases = [
        ("UTF-8, declared", text("utf-8").into_bytes()),
        (
            "byte order mark",
            format!("{MARK}{}", text("")).into_bytes(),
        ),
        (
            "the mark counts more than the declaration",
            format!("{MARK}{}", text("ISO-8859-1")).into_bytes(),
        ),
        ("UTF-16, little end first", utf16(&text(""), MARK, le)),
        ("UTF-16, big end first", utf16(&text("UTF-16"), MARK, be)),
        ("UTF-16, declared as UTF-8", utf16(&text("UTF-8"), MARK, le)),
        ("UTF-16 without a mark, little", utf16(&text(""), "", le)),
        ("UTF-16 without a mark, big", utf16(&text("UTF-16"), "", be)),
        ("UTF-8, declared as UTF-16", text("UTF-16").into_bytes()),
        ("Latin-1", legacy(&text("ISO-8859-1"), "iso-8859-1")),
        ("Latin-9", legacy(&text("iso-8859-15"), "iso-8859-15")),
        ("Windows", legacy(&text("Windows-1252"), "windows-1252")),
        (
            "line ends of Windows",
            text("").replace('\n', "\r\n").into_bytes(),
        ),
        (
            "line ends of old Macs",
            text("").replace('\n', "\r").into_bytes(),
        ),
    ];
    for (name, bytes) in cases {
        let read = Configuration::read(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(read, clean, "{name}");
    }
    let ascii = text("ISO-8859-1").replace('\u{e9}', "e");
    assert!(Configuration::read(ascii.as_bytes()).is_ok());
}

#[test]
fn what_cannot_be_told_for_sure_names_the_cause() {
    const NOT_UTF8: &str = "this character is not UTF-8: save the file as UTF-8, or declare its encoding in the first line, such as <?xml version=\"1.0\" encoding=\"windows-1252\"?>";
    let mut cut = utf16(&text(""), "\u{feff}", u16::to_le_bytes);
    cut.pop();
    let utf32: Vec<u8> = text("")
        .chars()
        .flat_map(|c| u32::from(c).to_le_bytes())
        .collect();
    let cases = [
        (
            legacy(&text(""), "windows-1252"),
            format!("line 3, column 34: {NOT_UTF8}"),
        ),
        (
            legacy(&text("UTF-8"), "windows-1252"),
            format!("line 4, column 34: {NOT_UTF8}"),
        ),
        (
            text("ISO-8859-1").into_bytes(),
            "line 4, column 34: the file declares the encoding \"ISO-8859-1\", but its text is UTF-8: write encoding=\"UTF-8\" into its first line".to_owned(),
        ),
        (
            text("klingon").into_bytes(),
            "line 1, column 1: encoding \"klingon\" is not supported: save the file as UTF-8".to_owned(),
        ),
        (
            utf32,
            "line 1, column 1: encoding \"UTF-32\" is not supported: save the file as UTF-8".to_owned(),
        ),
        (
            cut,
            "line 1, column 1: the file is damaged or truncated: it starts as UTF-16LE, but the rest is not valid in that encoding".to_owned(),
        ),
    ];
    for (bytes, expected) in cases {
        let error = Configuration::read(&bytes).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
}

#[test]
fn the_limit_counts_before_and_after_decoding() {
    let limit = "line 1, column 1: the file exceeds the limit of 1 MiB";
    let filled =
        |count: usize, with: &str| format!("{}<!--{}-->", text("ISO-8859-1"), with.repeat(count));
    let long = filled(600_000, "a");
    assert!(
        Configuration::read(long.as_bytes()).is_err(),
        "declared wrongly"
    );
    assert!(Configuration::read(&legacy(&long, "iso-8859-1")).is_ok());
    let before = utf16(&long, "\u{feff}", u16::to_le_bytes);
    let after = legacy(&filled(600_000, "\u{e9}"), "iso-8859-1");
    for bytes in [before, after] {
        assert_eq!(Configuration::read(&bytes).unwrap_err().to_string(), limit);
    }
}
