//! `skcli module backup --show`

use super::time::{duration, moment};
use api::v1::BackupDetailsView;

pub(crate) fn details(details: &BackupDetailsView) -> String {
    let status = details.status.clone().unwrap_or_default();
    let mut lines = match status.due_unix_ms {
        Some(due) => vec![
            format!("schedule:     {}, next at {}", status.schedule, moment(due)),
            format!("command:      {}", module::shell_words(&details.command)),
            format!(
                "timeout:      {}",
                duration(details.timeout_s.saturating_mul(1000))
            ),
        ],
        None => vec!["schedule:     none".to_owned()],
    };
    lines.push(format!(
        "last success: {}",
        status
            .last_success_unix_ms
            .map_or("none".to_owned(), moment)
    ));
    lines.extend(status.running_since_unix_ms.map(|since| {
        format!(
            "running:      on {} since {}",
            status.running_on,
            moment(since)
        )
    }));
    if !status.failure.is_empty() {
        lines.push(format!("failure:      {}", status.failure));
    }
    if !details.output.is_empty() {
        lines.push(format!("\n{}", details.output.join("\n")));
    }
    lines.join("\n") + "\n"
}
