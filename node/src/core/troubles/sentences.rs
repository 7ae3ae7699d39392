//! The sentences of troubles and of the headline. Other languages have a pattern for each kind.

use api::console::v1::Sentence;

/// Kind and English pattern. Of two troubles with the same weight, the headline tells the one that comes first here.
pub(super) const PATTERNS: &[(&str, &str)] = &[
    ("no_primary", "{module} is down"),
    (
        "application_failed",
        "{module} does not start on {member}: {detail}",
    ),
    ("no_majority", "{member} hears no majority"),
    (
        "disk_failed",
        "the disk of {member} failed under {module}: {detail}",
    ),
    (
        "upgrade_failed",
        "the upgrade has stopped at {member}: {detail}",
    ),
    (
        "writes_unsaved",
        "writes to {module} that {member} acknowledged are no longer served, and its resync waits until they are saved: {detail}",
    ),
    (
        "writes_diverged",
        "writes to {module} that {member} acknowledged are no longer served; they are saved on {member} in {names}",
    ),
    ("one_copy", "{module} has only one copy, on {holder}"),
    ("server_down", "{member} is silent"),
    (
        "take_failed",
        "{member} could not take the third vote: {detail}",
    ),
    (
        "tiebreaker_failed",
        "{member} cannot use the tie-breaker, so it could not go on alone: {detail}",
    ),
    (
        "vote_held",
        "{member} still holds the third vote, so the other server could not go on without it",
    ),
    (
        "vote_not_ready",
        "{member} is not ready to take the third vote",
    ),
    (
        "lan_silent",
        "LAN {lan} is silent between {member} and {others}",
    ),
    (
        "disk_full",
        "{member} has room for {percent} % more in {directory}",
    ),
    (
        "certificate_late",
        "the certificate of {member} was not renewed; days until the others refuse it: {days}",
    ),
    (
        "set_aside",
        "files of {module} that wait for you on {member}: {files}",
    ),
    ("not_ready", "{module} is not ready on {member}: {detail}"),
    (
        "single_voter",
        "{member} is the only voter, so its loss stops {names} on the other server too",
    ),
    ("single_server", "{module} has only one server, {member}"),
    (
        "unfenced",
        "{module} has no replicated directory and runs outside its control group, so it may run on both servers at once",
    ),
    (
        "program_missing",
        "{member} lacks what {module} needs: {names}",
    ),
    (
        "owners_differ",
        "owners of the files of {module} do not have the same numbers on {first} and {second}: {names}",
    ),
    (
        "nfs_export",
        "clients of the kernel's NFS server on {member} do not survive a failover of {module}: {names}",
    ),
    (
        "disk_smaller",
        "{member} has a smaller disk than {other}, which the data of {module} will outgrow: {names}",
    ),
    (
        "file_systems_differ",
        "{module} lies on unlike file systems on {first} and {second}, so one may refuse what the other stores: {names}",
    ),
    (
        "versions_differ",
        "programs of {module} have other versions on {first} than on {second}, so one may not read the files of the other: {names}",
    ),
    (
        "name_changed",
        "{member} resolves {name} to {names}, but {kept} stays in use",
    ),
    (
        "clock_differs",
        "the clock of {member} differs from that of {other} by {seconds} s",
    ),
    (
        "console_certificate",
        "the certificate of the consoles ends soon; days until browsers refuse it: {days}",
    ),
    (
        "unchecked",
        "{member} has not checked its readiness for {module}: {detail}",
    ),
    ("all_well", "all is well"),
    ("all_off", "all modules are stopped"),
    ("no_modules", "no module is installed yet"),
    ("no_cluster", "{member} belongs to no cluster"),
    ("unfit", "{member} takes part in nothing: {detail}"),
    ("took_over", "{member} took over {module} from {from}"),
    ("starting", "{module} is starting on {member}"),
    ("stopping", "{module} is stopping on {member}"),
    ("switching_over", "{module} is switching over to {member}"),
    (
        "reintegrating",
        "the copy of {module} on {member} is being brought up to date",
    ),
    (
        "copy_stopped",
        "{module} has only one copy, because it is stopped on {member}",
    ),
    ("no_standby", "{module} has no standby for {holder}"),
    (
        "standby_stopped",
        "{module} has no standby, because it is stopped on {member}",
    ),
    ("not_known", "{member} does not report"),
    ("not_running", "not running on {member}: {names}"),
    (
        "regain_majority",
        "to regain the majority, start these members or mend the network to them: {names}",
    ),
    ("more", "further troubles: {count}"),
];

/// The sentence of this kind. Text of others goes last in `fields`, so that braces in it stay as they are.
pub fn sentence(kind: &str, fields: &[(&str, &str)]) -> Sentence {
    let pattern = PATTERNS.iter().find(|(known, _)| *known == kind);
    let mut said = Sentence {
        kind: kind.to_owned(),
        text: pattern.map_or(kind, |(_, pattern)| pattern).to_owned(),
        ..Sentence::default()
    };
    for &(name, value) in fields {
        said.text = said.text.replace(&format!("{{{name}}}"), value);
        said.fields.insert(name.to_owned(), value.to_owned());
    }
    said
}
