//! Compares the application on the standby with the same application before and after the drill.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{MirrorRecord, ServerId};
use protect::profile::{Profile, TakeProfile};
use protect::system::System;
use tokio::time::{Instant, sleep, timeout};

use super::NOT_STARTED;
use crate::member::Member;
use crate::services::module::setup::config;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// An application may open its port before it has loaded its data.
const WARM_UP: Duration = Duration::from_secs(10);
/// The same while that port does not respond at all.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(15);

pub(super) struct Comparison {
    member: Arc<Member>,
    request: TakeProfile,
    warm_up: Duration,
    usual: Profile,
    on_standby: Result<Profile, String>,
}

impl Comparison {
    /// `None` for a module without units or a system.
    pub(super) async fn start(
        member: &Arc<Member>,
        record: &MirrorRecord,
        grace: Duration,
    ) -> Result<Option<Comparison>, Refusal> {
        let package = config::read_package(member, NOT_STARTED, &record.package).await?;
        let system = System::of(record.name.as_str(), package.configuration());
        if package.configuration().units.is_empty() && system.is_none() {
            return Ok(None);
        }
        let request = TakeProfile {
            module: record.name.to_string(),
            directories: package.configuration().rfs.directories.clone(),
            address: record.addresses.first().copied(),
            system,
        };
        let usual = task::run(member, member.id(), NOT_STARTED, request.clone()).await?;
        Ok(Some(Comparison {
            member: Arc::clone(member),
            request,
            warm_up: grace.max(WARM_UP),
            usual,
            on_standby: Ok(Profile::default()),
        }))
    }

    pub(super) async fn observe_standby(&mut self, standby: ServerId) {
        self.on_standby = self.settled(standby).await;
    }

    /// Returns what was equal, or what has differed. `is_back` says that this server serves again.
    pub(super) async fn conclude(mut self, is_back: bool) -> Result<String, String> {
        let theirs = self.on_standby.clone()?;
        if is_back
            && !self.usual.differences(&theirs).is_empty()
            && let Ok(again) = self.settled(self.member.id()).await
        {
            self.usual = self.usual.common(&again);
        }
        let differences = self.usual.differences(&theirs);
        if !differences.is_empty() {
            return Err(differences.join("; "));
        }
        let ports = self
            .usual
            .ports
            .iter()
            .map(|(port, response)| format!("port {port} ({response})"));
        let files = self
            .usual
            .files
            .iter()
            .filter(|it| !it.1.is_empty())
            .map(|it| format!("open files in {}", it.0.display()));
        Ok(Vec::from_iter(ports.chain(files)).join(", "))
    }

    async fn settled(&self, server: ServerId) -> Result<Profile, String> {
        let began = Instant::now();
        loop {
            let profile = timeout(
                DEADLINE,
                task::run(&self.member, server, "", self.request.clone()),
            )
            .await;
            let profile = profile
                .map_err(|_| "its ports and files could not be read in time")?
                .map_err(|it| it.why().to_owned())?;
            let is_loading = self.usual.is_awaited_on(&profile) && began.elapsed() < SILENCE_MAX;
            if self.usual.differences(&profile).is_empty()
                || began.elapsed() >= self.warm_up && !is_loading
            {
                return Ok(profile);
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
