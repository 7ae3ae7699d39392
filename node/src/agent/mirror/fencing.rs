//! Takes the role of a primary from this server by force: the ladder of R8. Each rung has a deadline, and none depends on the one before.

use std::net::IpAddr;
use std::time::Duration;

use super::{MirrorAgent, Role};
use crate::agent::blocking;
use crate::core::mirror::fencing::{FenceResults, FencingOutcome, judge};
use crate::core::vip::lifetime::EXPIRY_ALONE;
use crate::shell::addresses::remove_all;

/// How long the abort of the mount waits for killed processes. One whose request hangs on the disk dies only with that abort.
const KILL_DEADLINE: Duration = Duration::from_secs(1);
/// How long the mount may take to be aborted; the file system bounds each of its steps.
const ABORT_DEADLINE: Duration = Duration::from_secs(15);
/// How long processes may take to die after the mount that may have held them is gone.
const KILL_AGAIN_DEADLINE: Duration = Duration::from_secs(12);

impl MirrorAgent {
    /// Stops answering, drops the addresses, runs the stop script, kills the processes and aborts the mount. When none of that is sure to
    /// have worked, the watchdog resets the machine.
    pub(super) async fn fence(&mut self) -> anyhow::Result<()> {
        let Role::Primary(mut leading) = std::mem::replace(&mut self.local, Role::Nothing) else {
            return Ok(());
        };
        self.becoming_since = None;
        self.is_directory_checked = false;
        tracing::warn!(module = %self.module, "fencing: this server may not act as primary any more");
        leading.fence();
        leading.drop_addresses();
        self.installed.application.kill().await;
        let killed = self.installed.application.kill_rest(KILL_DEADLINE).await;
        self.end_asked_scripts().await;
        self.installed.checks.end_role();
        let aborted = tokio::time::timeout(ABORT_DEADLINE, leading.abort()).await;
        let aborted = aborted.unwrap_or_else(|_| Err(anyhow::anyhow!("aborting the mount hangs")));
        let rungs = FenceResults {
            addresses_gone: self.are_addresses_gone().await,
            // Processes that waited for the mount can die now.
            processes_gone: killed.is_ok() || self.kill_again().await,
            mount_gone: aborted.is_ok(),
        };
        self.follow_verdict(judge(rungs)).await;
        aborted
    }

    /// False when processes survive.
    async fn kill_again(&self) -> bool {
        let killed = self
            .installed
            .application
            .kill_rest(KILL_AGAIN_DEADLINE)
            .await;
        if let Err(error) = &killed {
            tracing::error!(module = %self.module, %error, "processes of the module survive");
        }
        killed.is_ok()
    }

    async fn follow_verdict(&self, verdict: FencingOutcome) {
        match verdict {
            FencingOutcome::Fenced => self.disarm_watchdog().await,
            FencingOutcome::Harmless(what) => {
                tracing::error!(module = %self.module, "fenced, but {what}");
                self.disarm_watchdog().await;
            }
            FencingOutcome::Reset(why) => self.reset(why).await,
        }
    }

    async fn reset(&self, why: &str) {
        let cause = format!("fencing of module {} failed: {why}", self.module);
        if !self.member.watchdog.bite() {
            tracing::error!("{cause}; there is no watchdog: switch this server off");
            return;
        }
        tracing::error!("{cause}; the watchdog resets this server");
        let watchdog = self.member.watchdog.clone();
        if let Err(error) = blocking(move || watchdog.note_cause(&cause)).await {
            tracing::error!(%error, "could not save the cause of the reset");
        }
    }

    /// Removes the addresses that are left; true when none is here any more. If one was still here, somebody may add it again, so the agent
    /// looks once more after the time in which the kernel drops an address that nobody renews.
    async fn are_addresses_gone(&self) -> bool {
        let addresses = self.installed.configuration.addresses();
        if addresses.is_empty() || were_none_here(addresses.clone()).await {
            return true;
        }
        tokio::time::sleep(EXPIRY_ALONE).await;
        were_none_here(addresses).await
    }

    /// Arms the watchdog before this server does anything as primary. Without a watchdog only the softer steps protect the machine.
    pub(super) async fn arm_watchdog(&self) {
        let (watchdog, holder) = (self.member.watchdog.clone(), self.module.to_string());
        let armed = blocking(move || watchdog.hold(&holder)).await;
        match armed {
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => tracing::debug!(module = %self.module, "there is no watchdog"),
            Ok(Err(error)) => {
                let error = format!("{:#}", anyhow::Error::new(error));
                tracing::warn!(module = %self.module, error, "leading without a watchdog");
            }
            Err(error) => tracing::warn!(%error, "leading without a watchdog"),
        }
    }

    /// Disarms the watchdog after this server gave up the role in order.
    pub(super) async fn disarm_watchdog(&self) {
        let (watchdog, holder) = (self.member.watchdog.clone(), self.module.to_string());
        if let Err(error) = blocking(move || watchdog.release(&holder)).await {
            tracing::error!(%error, "the watchdog was not disarmed");
        }
    }
}

/// Removes the addresses; true when there was nothing to remove.
async fn were_none_here(addresses: Vec<IpAddr>) -> bool {
    match blocking(move || remove_all(&addresses)).await {
        Ok(Ok(removed)) => {
            if !removed.is_empty() {
                tracing::warn!(
                    ?removed,
                    "removed virtual addresses that were still on this server"
                );
            }
            removed.is_empty()
        }
        Ok(Err(error)) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(error, "could not check that the virtual addresses are gone");
            false
        }
        Err(error) => {
            tracing::error!(%error, "looking for virtual addresses failed");
            false
        }
    }
}
