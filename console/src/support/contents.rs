//! What goes into a support file. The dry run and the real one use the same list.

use api::console::v1::Overview;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum PartKind {
    Picture,
    History,
    DaemonLog,
    Explanation,
    Settings,
    ModuleLog,
}

/// One file in the archive.
#[derive(Serialize, ToSchema)]
pub(super) struct SupportPart {
    pub path: String,
    pub kind: PartKind,
    pub module: String,
    pub server: String,
}

impl SupportPart {
    fn new(kind: PartKind, module: &str, server: &str) -> SupportPart {
        let path = match kind {
            PartKind::Picture => "overview.json".to_owned(),
            PartKind::History => "history.json".to_owned(),
            PartKind::DaemonLog => format!("servers/{server}/daemon.log"),
            PartKind::Explanation => format!("modules/{module}/explanation.json"),
            PartKind::Settings => format!("modules/{module}/settings.txt"),
            PartKind::ModuleLog => format!("modules/{module}/{server}.log"),
        };
        SupportPart {
            path,
            kind,
            module: module.to_owned(),
            server: server.to_owned(),
        }
    }

    pub(super) fn line(&self) -> String {
        let what = match self.kind {
            PartKind::Picture => "members, modules and alerts",
            PartKind::History => "the newest events and logins",
            PartKind::DaemonLog => "the newest log lines of the daemon",
            PartKind::Explanation => "the reasons for the current roles",
            PartKind::Settings => {
                "userconfig.xml without comments, arguments and values of variables"
            }
            PartKind::ModuleLog => "the output of scripts",
        };
        format!("{}: {what}", self.path)
    }
}

#[derive(Default)]
pub(super) struct Contents {
    /// The most useful first, because the last ones are left out when time or room runs out.
    pub parts: Vec<SupportPart>,
    pub missing: Vec<String>,
}

impl Contents {
    pub(super) fn of(overview: &Overview) -> Contents {
        let mut parts = Vec::from(
            [PartKind::Picture, PartKind::History].map(|kind| SupportPart::new(kind, "", "")),
        );
        // A witness gives no log, because it may serve other clusters too.
        let servers = overview.members.iter().filter(|member| !member.is_witness);
        parts.extend(servers.map(|member| SupportPart::new(PartKind::DaemonLog, "", &member.name)));
        let mut modules: Vec<_> = overview.modules.iter().collect();
        modules.sort_by_key(|module| matches!(module.sign.as_str(), "ready" | "off"));
        for module in modules {
            parts.extend(
                [PartKind::Explanation, PartKind::Settings]
                    .map(|kind| SupportPart::new(kind, &module.name, "")),
            );
            parts.extend(
                module.servers.iter().map(|server| {
                    SupportPart::new(PartKind::ModuleLog, &module.name, &server.name)
                }),
            );
        }
        let is_down = |name: &str| {
            name != overview.answered_by
                && overview
                    .members
                    .iter()
                    .any(|member| member.name == name && member.is_down)
        };
        let missing = parts.extract_if(.., |part| is_down(&part.server));
        let missing = missing
            .map(|part| format!("{}: {} is down", part.path, part.server))
            .collect();
        Contents { parts, missing }
    }
}
