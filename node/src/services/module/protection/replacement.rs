//! Gives a server that has replaced another one the accounts and configuration files of its modules. The resync copies only the data.

use std::sync::Arc;
use std::time::Duration;

use operations::{Site as _, UNFINISHED};

use super::site::{Cluster, RETRY_AFTER, TURN};
use crate::core::cluster::operation::Step;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::setup::config;
use crate::services::observer::readiness::matching;
use crate::services::rpc::lookup::newest_state;

/// Returns notices within `wait`, and continues afterwards. The join has succeeded, and the status reports any remaining difference, so a
/// failure is only a notice too.
pub(in crate::services) async fn after_replacement(
    daemon: Arc<Daemon>,
    member: Arc<Member>,
    author: String,
    wait: Duration,
) -> Vec<String> {
    let matching = tokio::spawn(Box::pin(match_all(daemon, member, author)));
    match tokio::time::timeout(wait, matching).await {
        Ok(notices) => notices.unwrap_or_default(),
        Err(_) => vec!["the accounts and configuration files of protected applications are copied in the background; next: skcli cluster check".to_owned()],
    }
}

async fn match_all(daemon: Arc<Daemon>, member: Arc<Member>, author: String) -> Vec<String> {
    let state = loop {
        match newest_state(&member, UNFINISHED).await {
            Ok(state) => break state,
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    };
    let _turn = TURN.lock().await;
    let (mut runners, mut notices) = (Vec::new(), Vec::new());
    for (module, record) in &state.modules {
        if let Some(peer) = record.peer_of(member.id())
            && let Ok(package) = config::read_package(&member, UNFINISHED, &record.package).await
            && matching::of(package.configuration()).is_some()
        {
            let cluster = Cluster::new(&daemon, &member, module, &author);
            let runner = cluster.runner(
                "module match",
                member.id(),
                Some(&record.outline()),
                &[Step::Match],
            );
            // All are stored before the first one runs. A failure recurs below.
            let _ = cluster.store(&runner.plan).await;
            runners.push((runner, module, state.name_of(peer)));
        }
    }
    for (mut runner, module, peer) in runners {
        match runner.run(false).await {
            Ok(()) => notices.extend(runner.memory.lines.printed()),
            Err(refusal) => notices.push(format!("{module} still needs its accounts and configuration files on this server: {}; next: skcli module match {module} --from {peer}", refusal.why())),
        }
    }
    notices
}
