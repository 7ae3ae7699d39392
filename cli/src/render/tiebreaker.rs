//! How ties are broken, and the choices of a pair.

use super::table::table;
use api::v1::TiebreakerView;
use serde_json::Value;

/// For a pair in which nothing breaks ties.
pub(crate) const CHOICES: &str = "\
if these two servers lose contact, one of the following decides which one continues:
  witness  a small third machine; survives the most failures: skcli cluster token --witness
  store    a file share or an S3 bucket; never two primaries: skcli cluster tiebreaker set /mnt/SHARE/sidekick
  switch   each can power off the other; slower: skcli cluster tiebreaker set --switch AGENT --options SERVER=FILE,SERVER=FILE
  router   a ping; both may serve: skcli cluster tiebreaker set --router ADDRESS --accept-split-brain
  none     if the first server is lost, the second needs a manual takeover: skcli cluster takeover --reason TEXT
";

/// The same as in the overview.
pub(crate) fn json(view: &TiebreakerView) -> Value {
    serde_json::to_value(view).unwrap_or_default()
}

pub(crate) fn text(view: &TiebreakerView) -> String {
    let ready = if view.is_ready {
        "yes: either server can continue without the other"
    } else {
        "NO: the loss of a server may stop the other"
    };
    let mut parts = vec![format!(
        "tie-breaker {}\nready       {ready}\n{}",
        summary(view),
        risk(view, "risk        ")
    )];
    let rows = view.servers.iter().map(|each| {
        let health = if each.is_healthy { "good" } else { "BAD" };
        let detail = each.detail.replace('\n', " ");
        vec![each.server.clone(), health.to_owned(), detail]
    });
    if !view.servers.is_empty() {
        parts.push(table(&["SERVER", "CHECK", "DETAIL"], rows.collect()));
    }
    if view.kind == "none" && view.holder.is_none() {
        parts.push(CHOICES.to_owned());
    }
    parts.join("\n")
}

/// The lines for `skcli status` and `skcli cluster status`; none for a cluster without a third vote.
pub(crate) fn brief(view: Option<&TiebreakerView>) -> Option<String> {
    let has_vote = |view: &&TiebreakerView| {
        view.holder.is_some() || !matches!(view.kind.as_str(), "witness" | "none")
    };
    let view = view.filter(has_vote)?;
    Some(format!(
        "tie-breaker: {}\n{}",
        summary(view),
        risk(view, "accepted risk of a split brain: ")
    ))
}

fn summary(view: &TiebreakerView) -> String {
    let mut text = match (view.kind.as_str(), view.name.as_str()) {
        ("witness", "") => "none needed: a quorum of the servers decides".to_owned(),
        (kind, "") => kind.to_owned(),
        (kind, name) => format!("{kind} ({name})"),
    };
    if let Some(holder) = &view.holder {
        text += &format!("; {holder} holds the third vote and decides alone");
    }
    text
}

fn risk(view: &TiebreakerView, label: &str) -> String {
    let line = view.risk.as_ref().map(|risk| format!("{label}{risk}\n"));
    line.unwrap_or_default()
}
