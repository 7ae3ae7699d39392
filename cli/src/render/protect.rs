//! The output of `skcli protect`.

use api::v1::{CoverageView, GuestView, SavedView, ServerModuleReply, ServicesView};

use super::table::table;
use super::time::{bytes, duration};

pub(crate) fn guest(guest: &GuestView) -> String {
    let moving = guest
        .move_percent
        .map(|it| format!(", moving ({it} %)"))
        .unwrap_or_default();
    format!(
        "{}, {} vCPU, {}{moving}",
        guest.state,
        guest.processors,
        bytes(guest.memory_bytes)
    )
}

pub(crate) fn services(view: &ServicesView) -> String {
    let Some(width) = view.guests.iter().map(|it| it.name.len()).max() else {
        return units(view) + &projects(view);
    };
    let rows = String::from_iter(
        view.guests
            .iter()
            .map(|it| format!("  {:width$}  {}\n", it.name, guest(it))),
    );
    format!(
        "{}\nunprotected guests on {}:\n{rows}next: skcli protect --vm GUEST\n",
        units(view) + &projects(view),
        view.server
    )
}

fn projects(view: &ServicesView) -> String {
    let Some(width) = view.projects.iter().map(|it| it.name.len()).max() else {
        return String::new();
    };
    let rows = String::from_iter(view.projects.iter().map(|it| {
        format!(
            "  {:width$}  {}: {}\n",
            it.name,
            it.engine,
            it.services.join(", ")
        )
    }));
    format!(
        "\nunprotected Compose projects on {}:\n{rows}next: skcli protect --compose PROJECT --address IP\n",
        view.server
    )
}

fn units(view: &ServicesView) -> String {
    let Some(width) = view.services.iter().map(|it| it.unit.len()).max() else {
        return format!("no unprotected service runs on {}\n", view.server);
    };
    let mut text = format!("unprotected services on {}:\n", view.server);
    for service in &view.services {
        let ports = String::from_iter(service.ports.iter().map(|it| format!(", port {it}")));
        text += &format!(
            "  {:width$}  {}{ports}\n",
            service.unit, service.description
        );
    }
    text + "next: skcli protect UNIT --address IP\nor all of them: skcli protect --whole-server --address IP\n"
}

pub(crate) fn coverage(module: &str, view: &CoverageView) -> String {
    let (mut text, primary, standby) = (String::new(), &view.primary, &view.standby);
    for (label, paths) in [
        ("replicated", &view.replicated),
        ("compared", &view.copied),
        ("local", &view.local),
    ] {
        text.extend(paths.iter().map(|it| format!("{label}: {it}\n")));
    }
    if view.unprotected.is_empty() {
        return format!(
            "{text}\n{standby} has all other files of {primary}, apart from packages, logs and those of the server itself\n"
        );
    }
    let rows = view.unprotected.iter().map(|it| {
        let over = if it.is_partial { "over " } else { "" };
        vec![
            format!("{over}{}", bytes(it.bytes)),
            format!("{over}{}", it.files),
            it.option.clone(),
        ]
    });
    let table = table(&["SIZE", "FILES", "OPTION"], rows.collect());
    format!(
        "{text}\nnot protected: {primary} has these, and {standby} lacks them or has other versions\n{table}\nif the application needs one: skcli module add {module} OPTION\n"
    )
}

pub(crate) fn saved(module: &str, view: &SavedView) -> String {
    const FILES_SHOWN_MAX: usize = 3;
    let rows = view.sets.iter().map(|set| {
        let shown = &set.files[..set.files.len().min(FILES_SHOWN_MAX)];
        let more = match set.count.saturating_sub(shown.len() as u64) {
            0 => String::new(),
            count => format!(", and {count} more"),
        };
        let files = format!("{}{more}", shown.join(", "));
        vec![
            set.server.clone(),
            set.name.clone(),
            bytes(set.bytes),
            files,
        ]
    });
    let mut text = match view.sets.is_empty() {
        true => format!("no such file of {module} is saved\n"),
        false => format!(
            "{}\nthe sets are directories in /var/lib/sidekick/replaced; to restore one: skcli module restore-files {module} --server SERVER --set SET\n",
            table(&["SERVER", "SET", "SIZE", "FILES"], rows.collect())
        ),
    };
    let down = view.unreachable.iter();
    text.extend(down.map(|server| format!("{server} is down, so its files are not listed\n")));
    text
}

/// `None` unless this server is receiving its copy.
pub(crate) fn sync_progress(server: &ServerModuleReply) -> Option<String> {
    let progress = server
        .reintegration
        .as_ref()
        .filter(|it| it.phase != "done" && it.limited_by != "no_stream")?;
    let left = progress
        .time_left_ms
        .map(|it| format!(", about {} left", duration(it)))
        .unwrap_or_default();
    Some(format!(
        "sync to {}: {} %{left}",
        server.server,
        progress.percent.unwrap_or(0)
    ))
}
