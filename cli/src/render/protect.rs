//! The output of `skcli protect`.

use api::v1::{ServerModuleReply, ServicesView};

use super::time::duration;

pub(crate) fn services(view: &ServicesView) -> String {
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
    text + "next: skcli protect UNIT --address IP\n"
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
        "the application is running; sync to {}: {} %{left}",
        server.server,
        progress.percent.unwrap_or(0)
    ))
}
