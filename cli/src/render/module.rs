//! Replies about modules, for people.

use super::table::table;
use super::time::{age, bytes, duration, moment, old};
use api::v1::{
    ChangeReply, DivergedReply, DivergedServer, DivergedSet, ExplainReply, ExplainStep,
    InstallReply, LogLine, ModuleState, ModuleStateReply, Quality, ServerModuleReply,
};

/// The exit code of `state -q`. The numbers are those of SafeKit too.
pub(crate) fn state_number(state: ModuleState) -> u8 {
    match state {
        ModuleState::Stop => 0,
        ModuleState::Wait => 1,
        ModuleState::Alone | ModuleState::Up => 2,
        ModuleState::Prim => 3,
        ModuleState::Second => 4,
        ModuleState::Unknown => 255,
    }
}

pub(crate) fn quality_word(quality: Quality) -> &'static str {
    match quality {
        Quality::Ready => "Ready",
        Quality::Transient => "Transient",
        Quality::NotReady => "NotReady",
    }
}

/// "PRIM (Ready)", or "UNKNOWN" alone, because an unknown state has no quality.
pub(super) fn status(server: &ServerModuleReply) -> String {
    match server.state() {
        ModuleState::Unknown => "UNKNOWN".to_owned(),
        state @ (ModuleState::Stop
        | ModuleState::Wait
        | ModuleState::Alone
        | ModuleState::Prim
        | ModuleState::Up
        | ModuleState::Second) => {
            format!("{} ({})", state.word(), quality_word(server.quality()))
        }
    }
}

fn or_none(names: &[String]) -> String {
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(" ")
    }
}

/// False for modules without a primary.
fn has_roles(mode: &str) -> bool {
    !matches!(mode, "farm" | "light")
}

fn primary(reply: &ModuleStateReply) -> &str {
    if reply.primary.is_empty() {
        "none"
    } else {
        &reply.primary
    }
}

pub(crate) fn state(reply: &ModuleStateReply) -> String {
    let mut text = format!(
        "module {}, {}, epoch {} ({})\n",
        reply.module,
        reply.mode,
        reply.epoch,
        old(reply.applied_age_ms),
    );
    if has_roles(&reply.mode) {
        text += &format!(
            "primary {}, in sync: {}, acknowledges after {}\n",
            primary(reply),
            or_none(&reply.in_sync),
            acknowledgement(reply)
        );
        text.extend(super::writes::line(reply));
    }
    if !reply.source.is_empty() {
        text += &format!("settings and content follow {}\n", reply.source);
    }
    if !reply.last_cause.is_empty() {
        text.push_str(&format!(
            "last change: {}\n",
            reply.last_cause.replace('\n', " ")
        ));
    }
    text.push('\n');
    let mut rows: Vec<_> = reply.servers.iter().map(server_row).collect();
    let mut head = vec!["SERVER", "STATE", "WANTED", "DETAIL", "COPIED", "REPORTED"];
    if !has_roles(&reply.mode) {
        const COPIED: usize = 4;
        head.remove(COPIED);
        for row in &mut rows {
            row.remove(COPIED);
        }
    }
    text.push_str(&table(&head, rows));
    text.extend(reply.servers.iter().filter_map(super::progress::line));
    text.extend(reply.servers.iter().filter_map(second_module));
    text.push_str(&super::verification::in_state(reply));
    text.push_str(&switched_off(reply));
    text
}

/// Whether a server that runs another mirror takes this one too.
fn second_module(server: &ServerModuleReply) -> Option<String> {
    let name = &server.server;
    match (&server.excluded_by, server.beside.as_slice()) {
        (Some(other), _) => Some(format!(
            "WARN {name} refuses this module while it runs {other} (exclusive)\n"
        )),
        (None, []) => None,
        (None, others) => Some(format!(
            "{name} would run this module in addition to {}\n",
            others.join(", ")
        )),
    }
}

fn acknowledgement(reply: &ModuleStateReply) -> &str {
    match reply.ack.as_str() {
        "disk" => "the disk write",
        "receipt" if super::writes::async_word(reply) == Some("semisync") => {
            "receipt, even for a sync"
        }
        "receipt" => "receipt",
        other => other,
    }
}

fn server_row(server: &ServerModuleReply) -> Vec<String> {
    let copied = match server.resync_bytes_total {
        0 => String::new(),
        total => format!(
            "{} of {}, {} sent",
            bytes(server.resync_bytes_done),
            bytes(total),
            bytes(server.resync_bytes_sent)
        ),
    };
    vec![
        server.server.clone(),
        status(server),
        server.wanted.clone(),
        server.detail.clone(),
        copied,
        age(server.report_age_ms),
    ]
}

/// Several modules, each as `state` shows it.
pub(crate) fn states(modules: &[ModuleStateReply]) -> String {
    if modules.is_empty() {
        return NO_MODULES.to_owned();
    }
    modules.iter().map(state).collect::<Vec<_>>().join("\n")
}

pub(super) const NO_MODULES: &str =
    "no module is installed\nnext: skcli module install FILE.safe -m NAME\n";

/// Several modules, one line each.
pub(crate) fn list(modules: &[ModuleStateReply]) -> String {
    if modules.is_empty() {
        return NO_MODULES.to_owned();
    }
    let rows = modules.iter().map(|module| {
        let servers = module.servers.iter().map(|server| {
            let drained = if server.drained { " drained" } else { "" };
            format!("{} {}{drained}", server.server, status(server))
        });
        let role = |text: String| {
            if has_roles(&module.mode) {
                text
            } else {
                "-".to_owned()
            }
        };
        vec![
            module.module.clone(),
            module.mode.clone(),
            role(primary(module).to_owned()),
            role(or_none(&module.in_sync)),
            servers.collect::<Vec<_>>().join(", "),
            duration(module.applied_age_ms),
        ]
    });
    table(
        &["MODULE", "MODE", "PRIMARY", "IN SYNC", "SERVERS", "AGE"],
        rows.collect(),
    )
}

pub(crate) fn install(
    name: &str,
    is_dry_run: bool,
    is_remote: bool,
    reply: &InstallReply,
) -> String {
    let done = if is_dry_run {
        "could be installed, nothing was done"
    } else {
        "is installed"
    };
    let mut text = format!("module {name} {done}\npackage {}\n", reply.package_hash);
    for notice in &reply.notices {
        text.push_str(&format!("notice: {notice}\n"));
    }
    for line in &reply.plan {
        text.push_str(&format!("{line}\n"));
    }
    if !is_dry_run && (reply.is_without_files || !has_roles(&reply.mode)) {
        text.push_str(&format!(
            "next: skcli module start {name} --all --wait 60\n"
        ));
    } else if !is_dry_run && is_remote {
        text.push_str(&format!(
            "next: skcli module promote {name} --server SERVER    # the one whose files you want to keep\n\
             then: skcli module start {name} --all\n"));
    } else if !is_dry_run {
        text.push_str(&format!(
            "next: skcli module promote {name}    # on the server whose files you want to keep\n\
             then: skcli module second {name}  (on the other one, which gets a copy)\n"
        ));
    }
    text
}

pub(crate) fn change(is_dry_run: bool, reply: &ChangeReply) -> String {
    let mut text: String = reply.lines.iter().map(|line| format!("{line}\n")).collect();
    if is_dry_run {
        text.push_str("nothing was done\n");
    } else if text.is_empty() {
        text.push_str("done\n");
    }
    text
}

pub(crate) fn log_line(line: &LogLine) -> String {
    let script = if line.script.is_empty() {
        String::new()
    } else {
        format!("[{}] ", line.script)
    };
    format!(
        "{}  {:5}  {script}{}\n",
        moment(line.at_unix_ms),
        line.level.replace("warning", "warn").to_uppercase(),
        line.text.replace('\n', " ")
    )
}

/// The files that the servers of a module have set aside.
pub(crate) fn diverged(name: &str, reply: &DivergedReply) -> String {
    let mut text = String::new();
    for server in &reply.servers {
        text.push_str(&diverged_server(name, server));
    }
    if text.is_empty() {
        return format!("module {name} has no diverged files\n");
    }
    text
}

fn diverged_server(name: &str, server: &DivergedServer) -> String {
    let mut text = String::new();
    if server.copy_is_closed {
        text.push_str(&format!(
            "{}: its copy is not open, so its diverged files are unknown; skcli module status {name} shows why\n",
            server.server
        ));
    } else if !server.answers {
        text.push_str(&format!(
            "{} does not respond, so its diverged files are unknown\n",
            server.server
        ));
    }
    if server.pending != 0 {
        text.push_str(&format!(
            "{}: its copy has not been resynced since the forced promotion; the resync will save the files that differ\n",
            server.server
        ));
    }
    // A set has one part for each directory.
    for parts in server.sets.chunk_by(|one, other| one.id == other.id) {
        text.extend(parts.iter().map(|set| diverged_set(&server.server, set)));
        let (id, server) = (parts[0].id, &server.server);
        let what = match parts.len() {
            1 => "this set".to_owned(),
            count => format!("these {count} parts of set {id}"),
        };
        text.push_str(&format!("to remove {what} permanently: skcli module diverged {name} --server {server} --discard {id}\n"));
    }
    text
}

fn diverged_set(server: &str, set: &DivergedSet) -> String {
    let mut text = format!(
        "{server}: set {}, {} files, {}, in {}\n",
        set.id,
        set.files_total,
        bytes(set.bytes_total),
        set.directory
    );
    if !set.why.is_empty() {
        text.push_str(&format!("  {}\n", set.why.replace('\n', " ")));
    }
    for tree in &set.trees {
        text.push_str(&format!("  complete copy from before the resync: {tree}\n"));
    }
    let rows = set.files.iter().map(|file| {
        vec![
            file.path.clone(),
            file.why.clone(),
            bytes(file.size),
            moment(file.kept_at_unix_ms),
        ]
    });
    text.push_str(&table(&["FILE", "WAS", "SIZE", "SAVED"], rows.collect()));
    let shown = set.files.len() as u64;
    if shown < set.files_total {
        text.push_str(&format!("and {} more\n", set.files_total - shown));
    }
    text
}

pub(crate) fn explain(name: &str, reply: &ExplainReply) -> String {
    let now: String = reply
        .now
        .iter()
        .map(|line| format!("\n! {}\n", line.replace('\n', " ")))
        .collect();
    let steps = match reply.steps.is_empty() {
        true => format!("module {name} has had no role change yet\n"),
        false => reply.steps.iter().map(step).collect::<Vec<_>>().join("\n"),
    };
    steps + &notes(&reply.notes) + &now
}

/// What the server did beside changes of roles.
fn notes(notes: &[LogLine]) -> String {
    if notes.is_empty() {
        return String::new();
    }
    let line = |note: &LogLine| format!("{}  {}\n", moment(note.at_unix_ms), note.text);
    let lines: String = notes.iter().map(line).collect();
    format!("\nother events on this server:\n{lines}")
}

fn step(step: &ExplainStep) -> String {
    let mut text = format!(
        "{}  entry {}  {}\n",
        moment(step.at_unix_ms),
        step.entry,
        step.what.replace('\n', " ")
    );
    for because in &step.because {
        text.push_str(&format!("    because {}\n", because.replace('\n', " ")));
    }
    for cost in &step.cost {
        text.push_str(&format!("    cost    {}\n", cost.replace('\n', " ")));
    }
    if !step.author.is_empty() {
        text.push_str(&format!(
            "    by      {}, event #{}\n",
            step.author, step.event
        ));
    }
    text
}

/// Says where an operator has switched the rules off; empty when that is nowhere.
pub(crate) fn switched_off(reply: &ModuleStateReply) -> String {
    let off = reply.servers.iter().filter(|server| server.checkers_off);
    let names: Vec<&str> = off.map(|server| server.server.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(
        "checkers are off on {}, no failover rule acts there: skcli module checkers on -m {}\n",
        names.join(" and "),
        reply.module
    )
}
