//! One entry of a package, and which names are allowed.

use super::error::EntryProblem;
use std::borrow::Cow;
use std::fmt;

/// Directories that a package may hold.
const ALLOWED_ROOTS: &[&str] = &["conf", "bin", "web"];
/// A file that old packages carry at the top; it is accepted and never written.
pub(super) const OBSOLETE_FILE: &str = "manifest.xml";
/// Editors on Windows put this before UTF-8 text.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const NAME_BYTES_MAX: usize = 512;
const PART_BYTES_MAX: usize = 255;
const PARTS_MAX: usize = 8;

/// A file or directory with a name that has been checked.
pub(super) struct PackageEntry {
    /// Relative, `/` between the parts, none at the end.
    pub(super) name: String,
    /// `None`: a directory.
    pub(super) content: Option<Vec<u8>>,
}

impl PackageEntry {
    pub(super) fn content(&self) -> Option<&[u8]> {
        self.content.as_deref()
    }

    pub(super) fn is_script(&self) -> bool {
        self.name.starts_with("bin/")
    }

    /// The content to write when the package is unpacked. A script that was saved on Windows is changed, because it could not run.
    pub(super) fn unpacked(&self) -> Option<Cow<'_, [u8]>> {
        let content = self.content()?;
        let is_script = self.is_script();
        Some(if is_script {
            runnable(content)
        } else {
            content.into()
        })
    }

    /// True for a script that is changed when the package is unpacked.
    pub(super) fn is_made_runnable(&self) -> bool {
        let unpacked = self.unpacked();
        unpacked.is_some_and(|unpacked| Some(&*unpacked) != self.content())
    }

    /// True for a file in `bin/` with the line ends of Windows that stays as it is, because it may be data.
    pub(super) fn has_windows_lines(&self) -> bool {
        let content = self.unpacked().filter(|_| self.is_script());
        content.is_some_and(|content| is_windows_text(&content))
    }
}

/// A script in UTF-8, without the byte order mark and the carriage returns that keep the kernel from finding its interpreter.
fn runnable(content: &[u8]) -> Cow<'_, [u8]> {
    if let Some(script) = utf16_text(content).filter(|text| text.starts_with("#!")) {
        return script.replace("\r\n", "\n").into_bytes().into();
    }
    let text = content.strip_prefix(BYTE_ORDER_MARK).unwrap_or(content);
    if !text.starts_with(b"#!") {
        return content.into();
    }
    if !is_windows_text(text) {
        return text.into();
    }
    let mut unix = Vec::with_capacity(text.len());
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        match line.strip_suffix(b"\r\n") {
            Some(line) => unix.extend([line, b"\n"].concat()),
            None => unix.extend(line),
        }
    }
    unix.into()
}

/// The text of a file in UTF-16, as Windows PowerShell writes it.
pub(super) fn utf16_text(content: &[u8]) -> Option<Cow<'_, str>> {
    matches!(content, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]).then(|| crate::text_of(content))?
}

/// Only the first line decides, because a Unix script may contain carriage returns on purpose further down.
fn is_windows_text(content: &[u8]) -> bool {
    let first = content.split_inclusive(|byte| *byte == b'\n').next();
    first.is_some_and(|line| line.ends_with(b"\r\n")) && !content.contains(&0)
}

impl fmt::Debug for PackageEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Some(content) => write!(f, "{} ({} bytes)", self.name, content.len()),
            None => write!(f, "{}/", self.name),
        }
    }
}

/// Checks a name as it stands in an archive; the answer has no `/` at the end.
pub(super) fn check_name(raw: &[u8]) -> Result<&str, EntryProblem> {
    if raw.len() > NAME_BYTES_MAX {
        return Err(EntryProblem::NameTooLong);
    }
    let name = std::str::from_utf8(raw).map_err(|_| EntryProblem::NameNotUtf8)?;
    if name
        .chars()
        .any(|character| character.is_control() || character == '\\')
    {
        return Err(EntryProblem::NameCharacters);
    }
    let name = name.strip_suffix('/').unwrap_or(name);
    let parts: Vec<&str> = name.split('/').collect();
    if parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
        return Err(EntryProblem::NameLeadsOut);
    }
    if parts.iter().any(|part| part.len() > PART_BYTES_MAX) {
        return Err(EntryProblem::NameTooLong);
    }
    if parts.len() > PARTS_MAX {
        return Err(EntryProblem::NameTooDeep);
    }
    let is_allowed = parts
        .first()
        .is_some_and(|root| ALLOWED_ROOTS.contains(root));
    if is_allowed || name == OBSOLETE_FILE {
        Ok(name)
    } else {
        Err(EntryProblem::OutsideAllowed)
    }
}

#[cfg(test)]
mod tests {
    use super::runnable;

    #[test]
    fn regression_a_script_in_utf16_is_converted_and_data_is_not() {
        let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(
            runnable(&utf16("\u{feff}#!/bin/sh\r\necho é\r\n")),
            "#!/bin/sh\necho é\n".as_bytes()
        );
        let data = utf16("\u{feff}a;b\r\n");
        assert_eq!(runnable(&data), data);
    }
}
