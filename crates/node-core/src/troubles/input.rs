//! All that one server knows of its cluster at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::peer::v1::{MemberReport, ModuleReport, ServerSurvey};
use consensus::state::{ClusterState, EventKind, ModuleName, ServerId};

use super::past::Past;

/// The last word of one member about itself.
#[derive(Clone, Default, Debug)]
pub struct Reported {
    /// Of the member as a whole.
    pub member: MemberReport,
    /// Of each of its modules.
    pub modules: BTreeMap<String, Arc<ModuleReport>>,
    /// Of its readiness; `None`: its release makes no survey.
    pub survey: Option<Arc<ServerSurvey>>,
    /// How far its wall clock is ahead of the one here, at least; negative when it is behind.
    pub clock_ahead_ms: Option<i64>,
    /// Stays the same while only ages change.
    pub revision: u64,
    /// When it arrived, or when this server first asked in vain.
    pub at_unix_ms: u64,
    /// The member would tell a change.
    pub is_live: bool,
}

/// The input of a look.
pub struct HealthInput<'a> {
    /// The applied state.
    pub state: &'a ClusterState,
    /// Its events.
    pub past: Past<'a>,
    /// The server that looks.
    pub me: ServerId,
    /// Its name, which the state lacks just after a start.
    pub name: String,
    /// The state is current (R13).
    pub has_majority: bool,
    /// It has discarded its log, so it cannot take over (R21).
    pub is_rejoining: bool,
    /// The time since a majority last answered.
    pub majority_age_ms: Option<u64>,
    /// Of all members, this one too.
    pub reports: &'a BTreeMap<ServerId, Arc<Reported>>,
    /// The wall clock.
    pub now_unix_ms: u64,
}

impl HealthInput<'_> {
    pub(super) fn lease_ms(&self) -> u64 {
        self.state.lease_ms().unwrap_or(0)
    }

    pub(super) fn is_down(&self, server: ServerId) -> bool {
        self.has_majority
            && self
                .state
                .members
                .get(&server)
                .is_some_and(|member| member.is_down)
    }

    /// The word of `server`, if it still holds. Heartbeats tell of a loss sooner than the stream of reports does.
    pub fn live(&self, server: ServerId) -> Option<&Reported> {
        let is_lost = server != self.me && (self.is_down(server) || self.is_unheard(server));
        self.reports
            .get(&server)
            .map(Arc::as_ref)
            .filter(|reported| reported.is_live && !is_lost)
    }

    fn is_unheard(&self, server: ServerId) -> bool {
        let name = self.state.name_of(server);
        let own = self.reports.get(&self.me).into_iter();
        let lans = own
            .flat_map(|own| &own.member.hears)
            .filter(|lan| lan.member == name);
        lans.filter_map(|lan| lan.age_ms).min() > Some(self.lease_ms())
    }

    /// The word of `server` about a module, if it still holds.
    pub fn report(&self, module: &ModuleName, server: ServerId) -> Option<&ModuleReport> {
        self.live(server)?
            .modules
            .get(module.as_str())
            .map(Arc::as_ref)
    }

    /// The same, however old.
    pub(super) fn last_report(
        &self,
        module: &ModuleName,
        server: ServerId,
    ) -> Option<&ModuleReport> {
        self.reports
            .get(&server)?
            .modules
            .get(module.as_str())
            .map(Arc::as_ref)
    }

    /// Since when nothing is known of `server`; `None` while it reports.
    pub fn silent_since(&self, server: ServerId) -> Option<u64> {
        if self.live(server).is_some() {
            return None;
        }
        let reported = self
            .reports
            .get(&server)
            .map_or(self.now_unix_ms, |last| last.at_unix_ms);
        Some(
            self.down_since(server)
                .map_or(reported, |down| down.min(reported)),
        )
    }

    pub(super) fn down_since(&self, server: ServerId) -> Option<u64> {
        let last = self.past.presence_of(server)?;
        matches!(last.kind, EventKind::ServerDown { .. }).then_some(last.at_unix_ms)
    }
}
