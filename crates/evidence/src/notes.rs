//! The sentences that a server keeps in its own files, and reads again after a restart or an upgrade. They are a stored format too.

const STOPPED: &str = "stopped on this server: ";
const REMEDY: &str = "; fix that, then run: ";
/// What earlier releases wrote instead.
const FORMER_REMEDY: &str = "; mend that, then type: ";
const CLONE: &str = "this machine is a clone or a restored snapshot of a member that runs";

/// The note of a module that was stopped because its application has failed too often. `command` starts it again.
#[must_use]
pub fn failure(reason: &str, command: &str) -> String {
    format!("{STOPPED}{reason}{REMEDY}{command}")
}

/// The reason in such a note.
#[must_use]
pub fn failure_reason(note: &str) -> &str {
    let note = note.strip_prefix(STOPPED).unwrap_or(note);
    let parts = note.rsplit_once(REMEDY).or(note.rsplit_once(FORMER_REMEDY));
    parts.map_or(note, |(reason, _)| reason)
}

/// The note of a machine that has left its cluster because it is a clone.
#[must_use]
pub fn clone_found(evidence: &str) -> String {
    format!("{CLONE}: {evidence}")
}

/// Whether `note` is such a note.
#[must_use]
pub fn is_clone(note: &str) -> bool {
    note.starts_with(CLONE)
}
