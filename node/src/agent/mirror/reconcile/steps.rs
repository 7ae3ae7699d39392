//! Carries out what the planner says is next.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{Epoch, MirrorRecord, Wanted};
use fs_mirror::SecondaryGroup;
use fs_mirror::mount::RetainedMount;
use tokio::time::Instant;

use super::MirrorAgent;
use crate::agent::SCRIPTS_LOOK;
use crate::agent::app::scripts::end_asked_scripts;
use crate::agent::mirror::copy::directories::Clearance;
use crate::agent::mirror::primary::role::{PrimaryParts, PrimaryRole};
use crate::agent::mirror::step_down::StepDownCheck;
use crate::agent::mirror::{Role, fencing, script_states, stop_order};
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Stage, Step};
use crate::core::mirror::planner::{MayLead, Next, STEP_RETRY, View};
use crate::core::mirror::wait_rules::Successor;
use crate::core::vip::lifetime::wait_before_adding;
use crate::shell::blocking::blocking;

/// How long draining may wait for the peer; within that time the peer sync drops a peer that does not answer.
const DRAIN_DEADLINE: Duration = Duration::from_secs(10);

impl MirrorAgent {
    /// Does one thing; true when the situation should be looked at again at once.
    pub(super) async fn act(&mut self, view: &View<'_>, goal: Goal) -> bool {
        let awaits_prestart =
            script_states::awaits_prestart(&self.installed.application, &self.role, goal);
        match self.planner.next(view, goal) {
            Next::Wait if awaits_prestart => false,
            Next::Prepare | Next::InOrder(_) if awaits_prestart => {
                self.pause(SCRIPTS_LOOK);
                false
            }
            Next::Wait => self.tend_helpers(goal).await,
            // The start of a guest ends by itself, and its memory is then kept.
            Next::EndStart
                if self.installed.configuration.has_memory() && self.role.is_primary() =>
            {
                false
            }
            Next::EndStart => {
                match self.role.is_primary() {
                    true => self.installed.application.stop(),
                    false => _ = self.installed.application.poststop(),
                }
                tracing::info!(module = %self.cx.module, "the module must stop: killing its start script");
                true
            }
            Next::Rest => {
                stop_order::propose_stop(&self.cx).await;
                // Wait until this server has applied that.
                self.pause(STEP_RETRY);
                false
            }
            Next::Prepare => self.prepare(view.record, goal).await,
            Next::TakeOver { epoch } => self.propose_take_over(epoch).await,
            Next::LeaveCopy { epoch, failure } => self.leave_failed_disk(epoch, &failure).await,
            Next::AtOnce(step) => {
                if view.has_lost_mount {
                    self.directories.set_checked(false);
                }
                tracing::info!(module = %self.cx.module, ?goal, ?step, "next step, immediately");
                self.perform(step, goal).await
            }
            Next::InOrder(_) if self.run_state_scripts(view.record, goal) => true,
            Next::InOrder(Some(Step::StartApplication))
                if self.installed.awaits_scripts()
                    || self.installed.has_other_directories(view.record) =>
            {
                self.pause(SCRIPTS_LOOK);
                false
            }
            Next::InOrder(Some(Step::StartApplication))
                if self.installed.supervisor.why_start_waits().is_some()
                    || self.successor_of_failing(view.record) != Successor::Unable =>
            {
                false
            }
            Next::InOrder(Some(Step::AddAddresses))
                if self.is_held(view.record)
                    || !self
                        .exclusive
                        .lock(&self.cx, &self.installed, self.planner.led_at()) =>
            {
                false
            }
            Next::InOrder(Some(Step::StopApplication)) if self.guest_delays_stop(view.record) => {
                false
            }
            Next::InOrder(Some(step)) => {
                tracing::info!(module = %self.cx.module, ?goal, ?step, "next step");
                self.perform(step, goal).await
            }
            Next::InOrder(None) => {
                // The step that failed before is not needed any more.
                self.cx.set_trouble(self.regrouping.trouble());
                self.tend_helpers(goal).await
            }
        }
    }

    /// Runs `prestart`, then makes sure that no process uses the bare directories. While one does, the other server may lead.
    async fn prepare(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        let directories = &mut self.directories;
        directories.set_was_covered(false);
        if directories
            .delays_prestart(&self.cx, &self.installed, record, goal)
            .await
        {
            return false;
        }
        if self.run_state_scripts(record, goal) {
            return true;
        }
        let (cx, needs_helpers) = (&self.cx, self.may_wait_for_helpers(goal));
        let checked = self
            .directories
            .check(cx, &mut self.installed, needs_helpers);
        let why = match checked.await {
            Clearance::Granted => return true,
            Clearance::Pending => return self.directories.has_path_changed(),
            Clearance::Refused(why) => why,
        };
        let step_down = StepDownCheck {
            member: &cx.member,
            module: &cx.module,
            ask: self.other.ask(),
        };
        step_down.on_directory_in_use(&why).await;
        self.pause(STEP_RETRY);
        false
    }

    /// True when the next step must wait for the scripts of the module's state.
    fn run_state_scripts(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        let (application, directories) = (&mut self.installed.application, &mut self.directories);
        !self.shutdown.is_overdue()
            && script_states::run(&self.cx, application, directories, &self.role, record, goal)
    }

    /// True while a `wait` rule keeps this primary from mounting. Whatever the rule names may depend on a helper.
    fn may_wait_for_helpers(&self, goal: Goal) -> bool {
        matches!(goal, Goal::Lead { .. }) && self.may_lead() == MayLead::Undecided
    }

    async fn tend_helpers(&mut self, goal: Goal) -> bool {
        let may_wait = self.may_wait_for_helpers(goal);
        let (application, directories) = (&mut self.installed.application, &mut self.directories);
        script_states::tend_helpers(application, directories, &self.role, goal, may_wait).await
    }

    async fn perform(&mut self, step: Step, goal: Goal) -> bool {
        // Helpers and asked scripts stay away from the bare directories, from a step that changes the mount until one covers them again.
        if changes_mount(step) {
            end_asked_scripts(&self.cx.member, &self.cx.module).await;
            self.installed.application.hold_helpers().await;
        }
        let outcome = self.take_step(step, goal).await;
        if changes_mount(step) && self.role.is_mounted() {
            // A script that was asked meanwhile may hold a bare directory.
            end_asked_scripts(&self.cx.member, &self.cx.module).await;
            self.installed.application.release_helpers();
        }
        let Err(error) = outcome else {
            self.cx.set_trouble(None);
            return true;
        };
        // Somebody may use the bare directory meanwhile.
        self.directories.set_checked(false);
        tracing::error!(module = %self.cx.module, ?step, error = format!("{error:#}"), "step failed");
        self.cx.set_trouble(Some(format!("{error:#}")));
        self.pause(STEP_RETRY);
        false
    }

    async fn take_step(&mut self, step: Step, goal: Goal) -> anyhow::Result<()> {
        match step {
            Step::StartFollowing => self.start_following().await?,
            Step::StopFollowing => match goal {
                Goal::Lead { epoch, counts_peer }
                    if self.has_arriving_guest() && self.directories.is_checked() =>
                {
                    self.promote_in_place(epoch, counts_peer).await?
                }
                _ => self.stop_following().await?,
            },
            Step::MountPrimary { epoch, counts_peer } => {
                self.mount_primary(epoch, counts_peer, Vec::new()).await?
            }
            Step::AddAddresses => {
                if let Role::Primary(primary) = &mut self.role {
                    primary.add_addresses().await;
                    primary.set_stage(Stage::Reachable);
                }
            }
            Step::StartApplication => {
                self.switchover.note_start();
                self.installed
                    .copy
                    .outermost()
                    .for_each(|it| it.set_starting(true));
                let state = script_states::leading_state(self.cx.record().as_ref());
                self.installed.application.start(state);
            }
            Step::StopApplication => {
                self.switchover.note_stop();
                self.installed.application.stop();
            }
            Step::DropAddresses => {
                if let Role::Primary(primary) = &mut self.role {
                    primary.drop_addresses();
                    primary.set_stage(Stage::Mounted);
                }
            }
            Step::DrainAndUnmount => self.drain_and_unmount().await?,
            Step::ProposeHandOver { epoch, to } => self.propose_hand_over(epoch, to).await?,
            Step::Fence => self.fence().await?,
        }
        Ok(())
    }

    async fn start_following(&mut self) -> anyhow::Result<()> {
        if !self.directories.cover().await? {
            return Ok(());
        }
        self.directories.forget_prestart();
        let copy = Arc::clone(&self.installed.copy);
        let listener = self.health.listener(self.cx.module.clone());
        let secondary = blocking(move || SecondaryGroup::start(&copy, Box::new(listener))).await?;
        self.role = Role::Secondary(secondary);
        Ok(())
    }

    async fn stop_following(&mut self) -> anyhow::Result<()> {
        self.kill_arriving_guest();
        if let Role::Secondary(secondary) = std::mem::replace(&mut self.role, Role::Nothing) {
            let was_covered = !secondary.has_lost_mount();
            let is_leaving = self.is_leaving_a_primary();
            let packages = self.installed.configuration.matching.packages.clone();
            let (paths, copy) = (
                self.cx.member.paths.clone(),
                Arc::clone(&self.installed.copy),
            );
            blocking(move || {
                if is_leaving {
                    secondary.take_leave();
                }
                crate::agent::mirror::copy::overlay::interrupt_update(
                    paths.root(),
                    &copy,
                    &packages,
                );
                secondary.stop()
            })
            .await?;
            self.directories.set_was_covered(was_covered);
        }
        Ok(())
    }

    /// True when this server stops as planned while the other one leads, so that nobody waits for it.
    fn is_leaving_a_primary(&self) -> bool {
        let me = self.cx.me();
        self.cx.record().is_some_and(|record| {
            let is_planned = self.shutdown.is_asked() || record.wanted_on(me) != Wanted::Started;
            is_planned && record.primary.is_some_and(|primary| primary != me)
        })
    }

    /// Keeps the mounts on which the guest has its disks open. If that is impossible, the next step mounts as usual.
    async fn promote_in_place(&mut self, epoch: Epoch, counts_peer: bool) -> anyhow::Result<()> {
        let mut mounted = Ok(());
        if let Role::Secondary(secondary) = std::mem::replace(&mut self.role, Role::Nothing) {
            self.directories
                .set_was_covered(!secondary.has_lost_mount());
            if let Some(retained) = blocking(move || secondary.retain_mounts()).await {
                mounted = self.mount_primary(epoch, counts_peer, retained).await;
            }
        }
        if !self.role.is_primary() {
            self.kill_arriving_guest();
        }
        mounted
    }

    async fn mount_primary(
        &mut self,
        epoch: Epoch,
        counts_peer: bool,
        retained: Vec<RetainedMount>,
    ) -> anyhow::Result<()> {
        if retained.is_empty() && !self.directories.cover().await? {
            return Ok(());
        }
        self.promotion_began.get_or_insert_with(Instant::now);
        self.switchover.note_start();
        let is_first_tenure = self.planner.begin_tenure(epoch) && self.directories.has_cover_held();
        fencing::arm_watchdog(&self.cx).await;
        let parts = PrimaryParts {
            member: Arc::clone(&self.cx.member),
            module: self.cx.module.clone(),
            copy: Arc::clone(&self.installed.copy),
            directories: self.installed.recorded_directories.clone(),
            tuning: self.installed.tuning.clone(),
            packages: self.installed.configuration.matching.packages.clone(),
            addition: Arc::clone(&self.installed.addition),
            disk_failure: self.health.disk_failure().clone(),
            is_first_tenure,
            was_covered: self.directories.take_was_covered(),
            virtual_addresses: self.installed.configuration.virtual_addresses.clone(),
            address_wait: self.address_wait(),
        };
        match PrimaryRole::mount(parts, epoch, counts_peer, retained).await {
            Ok(primary) => {
                self.role = Role::Primary(primary);
                Ok(())
            }
            Err(error) => {
                fencing::disarm_watchdog(&self.cx).await;
                Err(error)
            }
        }
    }

    fn address_wait(&self) -> Duration {
        let (member, state) = (&self.cx.member, self.cx.member.state());
        let record = state.modules.get(&self.cx.module);
        record.map_or(Duration::ZERO, |record| {
            wait_before_adding(member.profile(), &state, record, member.id())
        })
    }

    /// Waits until every copy that counts has every acknowledged write, then unmounts. The peer sync works until then, because it drops a
    /// peer that does not answer.
    async fn drain_and_unmount(&mut self) -> anyhow::Result<()> {
        self.promotion_began = None;
        if let Role::Primary(primary) = &self.role {
            primary.drain(DRAIN_DEADLINE).await?;
        }
        if let Role::Primary(primary) = std::mem::replace(&mut self.role, Role::Nothing) {
            let epoch = self.cx.record().map(|record| record.epoch);
            let (unmounted, ending) = primary.unmount().await;
            self.planner.end_tenure(epoch, ending);
            if ending.is_confirmed {
                self.directories.set_compared();
            }
            // While the mirror was mounted, no process could reach the bare directory. A search would only delay the next primary's
            // secondary.
            self.directories.set_checked(ending.is_clean);
            // The application was stopped before, and the mount is gone in either case.
            fencing::disarm_watchdog(&self.cx).await;
            unmounted?;
        }
        Ok(())
    }

    async fn fence(&mut self) -> anyhow::Result<()> {
        let Role::Primary(primary) = std::mem::replace(&mut self.role, Role::Nothing) else {
            return Ok(());
        };
        self.promotion_began = None;
        self.directories.set_checked(false);
        fencing::fence(&self.cx, &mut self.installed, primary).await
    }

    /// Gives up the role after a disk failure, because no retry makes a failed write or sync good. Another copy that counts leads once its
    /// server is up. Nothing is mounted here until the log has committed that.
    async fn leave_failed_disk(&mut self, epoch: Epoch, failure: &str) -> bool {
        let left = match &self.role {
            Role::Secondary(_) => self.stop_following().await,
            Role::Primary(_) | Role::Nothing => self.fence().await,
        };
        if let Err(error) = left {
            tracing::error!(module = %self.cx.module, error = format!("{error:#}"), "could not stop using the copy cleanly after its disk failed");
        }
        self.propose_disk_failed(epoch, failure).await
    }
}

fn changes_mount(step: Step) -> bool {
    matches!(
        step,
        Step::StartFollowing
            | Step::StopFollowing
            | Step::MountPrimary { .. }
            | Step::DrainAndUnmount
    )
}
