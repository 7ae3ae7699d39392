//! `/metrics` for Prometheus. Each server tells what it knows itself; what is not known is left out, never shown as good.

mod exposition;

use std::sync::Arc;

use api::console::v1::{MirrorFigures, ModuleServer, ModuleView, Overview};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use utoipa_axum::routes;

use crate::app::{App, Routes};
use crate::fleet::summary::FleetRow;
use exposition::Exposition;

const STATES: [&str; 7] = ["STOP", "WAIT", "ALONE", "PRIM", "SECOND", "UP", "UNKNOWN"];

pub(crate) fn routes() -> Routes {
    Routes::default().routes(routes!(metrics))
}

/// The metrics of this server, for Prometheus
#[utoipa::path(get, path = "/metrics", security(("bearer" = ["reader"])), responses((status = 200, body = String, content_type = "text/plain")))]
async fn metrics(State(app): State<Arc<App>>) -> Response {
    let seen = app.picture.now();
    let console = ConsoleFigures {
        has_daemon: seen.silence().is_none(),
        streams: app.streams.taken() as u64,
        logins_refused: app.logins.refused_total(),
        notifications_failed: app.channels.failed_totals(),
        fleet: app.fleet.rows(),
    };
    let text = write(&seen.overview.unwrap_or_default(), &console);
    (
        [(
            http::header::CONTENT_TYPE,
            "text/plain; version=0.0.4; charset=utf-8",
        )],
        text,
    )
        .into_response()
}

struct ConsoleFigures {
    has_daemon: bool,
    streams: u64,
    logins_refused: u64,
    notifications_failed: Vec<(String, u64)>,
    fleet: Vec<FleetRow>,
}

fn write(overview: &Overview, console: &ConsoleFigures) -> String {
    let mut out = Exposition::new(&[
        ("cluster", &overview.cluster),
        ("server", &overview.answered_by),
    ]);
    out.flag("daemon_up", &[], console.has_daemon);
    out.number("console_streams", &[], console.streams);
    out.number("logins_refused_total", &[], console.logins_refused);
    for (channel, count) in &console.notifications_failed {
        out.number(
            "notifications_failed_total",
            &[("channel", channel)],
            *count,
        );
    }
    for row in &console.fleet {
        let site = ("site", row.name.as_str());
        out.flag("fleet_state", &[site, ("state", row.sign)], true);
        out.age("fleet_age_seconds", &[site], row.age_ms);
    }
    if console.has_daemon {
        of_cluster(&mut out, overview);
        of_tiebreaker(&mut out, overview);
        overview
            .modules
            .iter()
            .for_each(|module| of_module(&mut out, overview, module));
    }
    out.text()
}

fn of_cluster(out: &mut Exposition, overview: &Overview) {
    out.flag("build_info", &[("version", &overview.version)], true);
    out.flag("has_majority", &[], overview.has_majority);
    out.age("state_age_seconds", &[], overview.age_ms);
    for member in overview.members.iter().filter(|_| overview.has_majority) {
        out.flag("member_down", &[("member", &member.name)], member.is_down);
    }
    if let Some(own) = overview
        .members
        .iter()
        .find(|member| member.name == overview.answered_by)
    {
        out.seconds(
            "certificate_expiry_timestamp_seconds",
            &[],
            own.certificate_until_unix_ms,
        );
        for hearing in &own.hears {
            out.age(
                "lan_heard_age_seconds",
                &[
                    ("member", &hearing.member),
                    ("lan", &hearing.lan.to_string()),
                ],
                hearing.age_ms,
            );
        }
    }
    // Several saved trees of one copy have the same labels.
    let mut written = std::collections::BTreeSet::new();
    for trouble in &overview.troubles {
        let name = match trouble.accepted {
            Some(_) => "finding_accepted",
            None if trouble.is_open => "trouble",
            None => continue,
        };
        if !written.insert((name, &trouble.kind, &trouble.module, &trouble.member)) {
            continue;
        }
        out.flag(
            name,
            &[
                ("kind", &trouble.kind),
                ("weight", &trouble.weight),
                ("module", &trouble.module),
                ("member", &trouble.member),
            ],
            true,
        );
    }
}

fn of_tiebreaker(out: &mut Exposition, overview: &Overview) {
    let Some(view) = &overview.tiebreaker else {
        return;
    };
    let me = &overview.answered_by;
    out.flag("tiebreaker_info", &[("kind", &view.kind)], true);
    out.flag(
        "tiebreaker_vote_held",
        &[],
        view.holder.as_ref() == Some(me),
    );
    if let Some(own) = view.servers.iter().find(|each| each.server == *me) {
        out.flag("tiebreaker_healthy", &[], own.is_healthy);
        out.flag("tiebreaker_ready", &[], own.is_ready);
    }
}

fn of_module(out: &mut Exposition, overview: &Overview, module: &ModuleView) {
    let Some(own) = module
        .servers
        .iter()
        .find(|server| server.name == overview.answered_by)
    else {
        return;
    };
    let name = ("module", module.name.as_str());
    for state in STATES {
        out.flag(
            "module_state",
            &[name, ("state", state)],
            own.state == state,
        );
    }
    out.flag(
        "module_ready",
        &[name],
        own.takes_clients || own.sign == "ready",
    );
    for evidence in &module.evidence {
        out.flag(
            "module_evidence",
            &[name, ("kind", &evidence.kind), ("state", &evidence.state)],
            true,
        );
    }
    out.seconds(
        "module_served_timestamp_seconds",
        &[name],
        own.served_unix_ms,
    );
    match module.mode.as_str() {
        "mirror" => {
            of_mirror(out, module, own);
            if overview.has_majority {
                out.number(
                    "module_in_sync_copies",
                    &[name],
                    module.in_sync.len() as u64,
                );
            }
        }
        "farm" => {
            out.flag("farm_open", &[name], own.takes_clients);
            out.number(
                "farm_buckets",
                &[name],
                own.buckets.unwrap_or_default().into(),
            );
        }
        _ => {}
    }
}

fn of_mirror(out: &mut Exposition, module: &ModuleView, own: &ModuleServer) {
    let name = ("module", module.name.as_str());
    out.flag(
        "module_primary",
        &[name],
        matches!(own.state.as_str(), "PRIM" | "ALONE"),
    );
    for kind in ["failover", "switchover", "force"] {
        out.number(
            "module_role_changes_total",
            &[name, ("kind", kind)],
            module.role_changes.get(kind).copied().unwrap_or_default(),
        );
    }
    out.seconds("module_last_gap_seconds", &[name], module.last_gap_ms);
    if let Some(reintegration) = &own.reintegration {
        out.number(
            "module_reintegration_bytes",
            &[name],
            own.reintegration_bytes,
        );
        out.number(
            "module_reintegration_done_bytes",
            &[name],
            own.reintegration_done_bytes,
        );
        out.seconds(
            "module_reintegration_left_seconds",
            &[name],
            reintegration.time_left_ms,
        );
    }
    if let Some(figures) = &own.figures {
        out.number("module_sent_bytes_total", &[name], figures.sent_bytes);
        out.number(
            "module_unacknowledged_bytes",
            &[name],
            figures.unacknowledged_bytes,
        );
        let age = Some(figures.unacknowledged_ms);
        out.seconds("module_unacknowledged_age_seconds", &[name], age);
        of_acknowledgements(out, name, figures);
    }
}

fn of_acknowledgements(out: &mut Exposition, name: (&str, &str), figures: &MirrorFigures) {
    const FAMILY: &str = "module_acknowledge_seconds";
    let seconds = |us: u64| (us as f64 / 1e6).to_string();
    let buckets = figures
        .acknowledge_buckets
        .iter()
        .map(|bucket| (seconds(bucket.up_to_us), bucket.count));
    for (limit, count) in buckets.chain([("+Inf".to_owned(), figures.acknowledge_count)]) {
        out.sample(FAMILY, "_bucket", &[name, ("le", &limit)], &count);
    }
    out.sample(
        FAMILY,
        "_sum",
        &[name],
        &seconds(figures.acknowledge_sum_us),
    );
    out.sample(FAMILY, "_count", &[name], &figures.acknowledge_count);
}

#[cfg(test)]
mod tests;
