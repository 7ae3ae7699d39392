//! Takes the role of a primary from this server by force: the ladder of R8. Each rung has a deadline, and none depends on the one before.

use std::net::IpAddr;
use std::time::Duration;

use super::context::Context;
use super::installed::Installed;
use super::primary::role::PrimaryRole;
use crate::agent::app::scripts::{Application, end_asked_scripts};
use crate::core::mirror::fencing::{FenceResults, FencingOutcome, judge};
use crate::core::vip::lifetime::EXPIRY_ALONE;
use crate::shell::addresses::remove_all;
use crate::shell::blocking::blocking;

/// How long the abort of the mount waits for killed processes. One whose request hangs on the disk dies only with that abort.
const KILL_DEADLINE: Duration = Duration::from_secs(1);
/// How long the mount may take to be aborted; the file system bounds each of its steps.
const ABORT_DEADLINE: Duration = Duration::from_secs(15);
/// How long processes may take to die after the mount that may have held them is gone.
const KILL_AGAIN_DEADLINE: Duration = Duration::from_secs(12);

/// Stops answering, drops the addresses, runs the stop script, kills the processes and aborts the mount. When none of that is sure to have
/// worked, the watchdog resets the machine.
pub(super) async fn fence(
    cx: &Context,
    installed: &mut Installed,
    mut primary: PrimaryRole,
) -> anyhow::Result<()> {
    tracing::warn!(module = %cx.module, "fencing: this server may not act as primary any more");
    primary.fence();
    primary.drop_addresses();
    let has_stop_timed_out = installed.application.kill().await;
    let killed = installed.application.kill_rest(KILL_DEADLINE).await;
    end_asked_scripts(&cx.member, &cx.module).await;
    installed.checks.end_role();
    let aborted = tokio::time::timeout(ABORT_DEADLINE, primary.abort()).await;
    let aborted = aborted.unwrap_or_else(|_| Err(anyhow::anyhow!("aborting the mount hangs")));
    let results = FenceResults {
        addresses_gone: are_addresses_gone(installed.configuration.addresses()).await,
        // Processes that waited for the mount can die now.
        processes_gone: killed.is_ok() || kill_again(cx, &installed.application).await,
        mount_gone: aborted.is_ok(),
    };
    match judge(results) {
        FencingOutcome::Fenced => disarm_watchdog(cx).await,
        FencingOutcome::Harmless(what) => {
            tracing::error!(module = %cx.module, "fenced, but {what}");
            disarm_watchdog(cx).await;
        }
        FencingOutcome::Reset(why) => reset(cx, why).await,
    }
    if has_stop_timed_out {
        installed.application.repeat_stop();
    }
    aborted
}

/// False when processes survive.
async fn kill_again(cx: &Context, application: &Application) -> bool {
    let killed = application.kill_rest(KILL_AGAIN_DEADLINE).await;
    if let Err(error) = &killed {
        tracing::error!(module = %cx.module, %error, "processes of the module could not be killed");
    }
    killed.is_ok()
}

async fn reset(cx: &Context, why: &str) {
    let cause = format!("fencing of module {} failed: {why}", cx.module);
    if !cx.member.watchdog.bite() {
        tracing::error!("{cause}; there is no watchdog: switch this server off");
        return;
    }
    tracing::error!("{cause}; the watchdog resets this server");
    let watchdog = cx.member.watchdog.clone();
    blocking(move || watchdog.note_cause(&cause)).await;
}

/// Removes the addresses that are left; true when none is here any more. If one was still here, somebody may add it again, so the agent
/// looks once more after the time in which the kernel drops an address that nobody renews.
async fn are_addresses_gone(addresses: Vec<IpAddr>) -> bool {
    if addresses.is_empty() || were_none_here(addresses.clone()).await {
        return true;
    }
    tokio::time::sleep(EXPIRY_ALONE).await;
    were_none_here(addresses).await
}

/// Removes the addresses; true when there was nothing to remove.
async fn were_none_here(addresses: Vec<IpAddr>) -> bool {
    match blocking(move || remove_all(&addresses)).await {
        Ok(removed) => {
            if !removed.is_empty() {
                tracing::warn!(
                    ?removed,
                    "removed virtual addresses that were still on this server"
                );
            }
            removed.is_empty()
        }
        Err(error) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(error, "could not check that the virtual addresses are gone");
            false
        }
    }
}

/// Arms the watchdog before this server does anything as primary. Without a watchdog only the softer steps protect the machine.
pub(super) async fn arm_watchdog(cx: &Context) {
    let (watchdog, holder) = (cx.member.watchdog.clone(), cx.module.to_string());
    match blocking(move || watchdog.hold(&holder)).await {
        Ok(true) => {}
        Ok(false) => tracing::debug!(module = %cx.module, "there is no watchdog"),
        Err(error) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(module = %cx.module, error, "running as primary without a watchdog");
        }
    }
}

/// Disarms the watchdog after this server gave up the role in order.
pub(super) async fn disarm_watchdog(cx: &Context) {
    let (watchdog, holder) = (cx.member.watchdog.clone(), cx.module.to_string());
    blocking(move || watchdog.release(&holder)).await;
}
