//! Performs steps in a lab and checks what must hold after each. A pair that is connected after a step is healthy before the next one.

use super::step::{Server, Situation, Step};
use super::verdict::Side;
use super::{recovery, rows, work, worker};
use crate::cluster::{MODULE, package};
use crate::lab::Tiebreaker::{self, Bucket, Router, Share, Switch};
use crate::scenario::arena::{Arena, CONVERGE_DEADLINE};
use crate::scenario::figures::Figures;
use crate::scenario::membership::must;
use crate::scenario::pairs::{SERVERS, cut_link, typed};
use crate::wait::{self, Finished};
use anyhow::{Context as _, bail, ensure};
use api::v1::{ModuleState, Quality};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A server that is going to serve alone has normally started to within this time.
const START_WINDOW: Duration = Duration::from_secs(5);
const ABSENCE_ROW_COUNT: usize = 3;

/// Rows that may be saved instead of served, or else the reason why they must be served.
type Verdicts = BTreeMap<String, Option<&'static str>>;

pub(super) struct Runner<'a> {
    arena: &'a mut Arena,
    /// The file for `skcli apply`.
    description: PathBuf,
    /// The server that runs an earlier release, and its daemon.
    earlier: Option<(Server, PathBuf)>,
    started: Instant,
    history: Vec<Step>,
    is_split: bool,
    separation: Separation,
    /// Rows that were found in a saved tree, and are no longer expected in the served one.
    saved: BTreeSet<String>,
    verified: BTreeSet<String>,
}

/// What has happened since the pair was last healthy.
#[derive(Default)]
struct Separation {
    /// The servers that have been off, and were given no takeover since.
    unestablished: BTreeSet<Server>,
    has_takeover: bool,
    /// The server whose peer has the newest takeover in the store, and how often its application had started by then.
    superseded: Option<(Server, usize)>,
    /// No server has booted since a UPS shutdown.
    is_after_ups: bool,
}

impl<'a> Runner<'a> {
    /// Installs the module, with s1 as primary.
    pub(super) fn new(
        arena: &'a mut Arena,
        earlier: Option<(Server, PathBuf)>,
    ) -> anyhow::Result<Self> {
        if let Some((server, program)) = &earlier {
            arena
                .lab_mut()
                .terminate_daemon(server.name(), CONVERGE_DEADLINE)?;
            arena.lab_mut().start_program(server.name(), program)?;
            arena.wait_members()?;
        }
        let mut runner = Runner {
            description: rows::install(arena)?,
            arena,
            earlier,
            started: Instant::now(),
            history: Vec::new(),
            is_split: false,
            separation: Separation::default(),
            saved: BTreeSet::new(),
            verified: BTreeSet::new(),
        };
        runner.verify_pair(&Verdicts::new())?;
        Ok(runner)
    }

    pub(super) fn run_fixed(mut self, steps: &[&[Step]]) -> anyhow::Result<Figures> {
        for step in steps.concat() {
            self.run(step)?;
        }
        Ok(self.figures())
    }

    /// An error lists the steps that led to it.
    pub(super) fn run(&mut self, step: Step) -> anyhow::Result<()> {
        eprintln!("{:7.1} s  {step:?}", self.started.elapsed().as_secs_f64());
        self.history.push(step);
        self.perform_and_verify(step)
            .with_context(|| format!("after {:?}", self.history))
    }

    pub(super) fn clear_history(&mut self) {
        self.history.clear();
    }

    pub(super) fn figures(&self) -> Figures {
        let mut figures = Figures::of_rows(self.verified.len() as u64);
        figures.set("rows_saved", self.saved.len() as f64);
        figures
    }

    pub(super) fn situation(&self) -> Situation {
        Situation {
            powered: self.powered().collect(),
            serving: self
                .powered()
                .filter(|server| self.is_serving(*server))
                .collect(),
            is_split: self.is_split,
            has_witness: self.has_witness(),
        }
    }

    pub(super) fn has_witness(&self) -> bool {
        self.arena.lab().servers().len() > 2
    }

    pub(super) fn tiebreaker(&self) -> Option<Tiebreaker> {
        self.arena.cluster().tiebreaker()
    }

    fn has_store(&self) -> bool {
        matches!(self.tiebreaker(), Some(Share | Bucket))
    }

    fn powered(&self) -> impl Iterator<Item = Server> {
        Server::BOTH.into_iter().filter(|server| {
            let machine = self.arena.lab().server(server.name());
            machine.is_ok_and(|machine| machine.init_pid().is_some())
        })
    }

    fn is_connected(&self) -> bool {
        self.powered().count() == 2 && !self.is_split
    }

    fn is_serving(&self, server: Server) -> bool {
        self.arena
            .cluster()
            .own_state(server.name())
            .is_ok_and(|own| {
                matches!(own.state(), ModuleState::Prim | ModuleState::Alone)
                    && own.quality() == Quality::Ready
            })
    }

    fn perform_and_verify(&mut self, step: Step) -> anyhow::Result<()> {
        self.verify_superseded()?;
        let was_connected = self.is_connected();
        let verdicts = match step {
            Step::Boot(_) | Step::Heal => self.verdicts()?,
            _ => Verdicts::new(),
        };
        self.perform(step)?;
        if self.is_connected() {
            self.verify_pair(&verdicts)?;
        } else if was_connected {
            self.await_failover()?;
        }
        self.verify_superseded()?;
        self.arena.verify_logs()
    }

    fn perform(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Write(server) => self.write(server)?,
            Step::LongAbsence(server) => {
                (0..ABSENCE_ROW_COUNT).try_for_each(|_| self.write(server.peer()))?;
            }
            Step::PowerCut(server) => self.power_off(&[server])?,
            Step::Blackout => self.power_off(&Server::BOTH)?,
            Step::Shutdown(server) => {
                self.arena
                    .lab_mut()
                    .terminate_daemon(server.name(), CONVERGE_DEADLINE)?;
                self.power_off(&[server])?;
            }
            Step::UpsShutdown => self.ups_shutdown()?,
            Step::Boot(server) => self.boot(server)?,
            Step::Split => {
                cut_link(self.arena)?;
                self.is_split = true;
            }
            Step::Heal => {
                self.arena.lab().heal()?;
                self.is_split = false;
            }
            Step::Takeover(server) => self.take_over(server)?,
            Step::Apply(server) if self.is_connected() => must("apply", &self.apply(server, 20)?)?,
            // It cannot finish without the peer, but must do no harm.
            Step::Apply(server) => drop(self.apply(server, 1)?),
            Step::Work(seed) => {
                // A switch would turn the server off again after its boot.
                let actions = work::draw(seed, self.tiebreaker() != Some(Switch));
                self.saved
                    .extend(worker::perform(self.arena, &actions, self.saved.clone())?);
            }
            Step::Restore { apply_on } => self.restore(apply_on)?,
            Step::Promote(server) if self.is_serving(server) => {}
            Step::Promote(server) => {
                self.command(server, &format!("module swap -m {MODULE} --wait 30"))?
            }
            Step::SetTiebreaker(kind) if kind == self.tiebreaker() => {}
            Step::SetTiebreaker(kind) => self.arena.cluster_mut().set_tiebreaker(kind)?,
            Step::AwaitService(server) => self.await_service(&[server])?,
        }
        Ok(())
    }

    fn command(&self, server: Server, command: &str) -> anyhow::Result<()> {
        must(command, &typed(self.arena, server.name(), command)?)
    }

    fn write(&self, server: Server) -> anyhow::Result<()> {
        rows::write(self.arena.lab(), server)
    }

    fn power_off(&mut self, servers: &[Server]) -> anyhow::Result<()> {
        let names: Vec<&str> = servers.iter().map(|server| server.name()).collect();
        self.arena.lab_mut().power_cut_all(&names)?;
        self.separation.unestablished.extend(servers);
        Ok(())
    }

    fn ups_shutdown(&mut self) -> anyhow::Result<()> {
        let lab = self.arena.lab_mut();
        let row_count = rows::acknowledged(lab)?.len();
        rows::set_slow_stop(lab, true)?;
        lab.terminate_daemons(&SERVERS, CONVERGE_DEADLINE)?;
        rows::set_slow_stop(lab, false)?;
        ensure!(
            rows::acknowledged(lab)?.len() > row_count,
            "the stop script could not write its row"
        );
        self.separation.is_after_ups = true;
        self.power_off(&Server::BOTH)
    }

    fn boot(&mut self, server: Server) -> anyhow::Result<()> {
        let lab = self.arena.lab_mut();
        lab.power_on(server.name())?;
        match &self.earlier {
            Some((earlier, program)) if *earlier == server => {
                lab.start_program(server.name(), program)?
            }
            Some(_) | None => lab.start_daemon(server.name())?,
        }
        self.arena.cluster().wait_answers(server.name())?;
        if std::mem::take(&mut self.separation.is_after_ups) {
            if !self.has_store() && !self.has_witness() {
                self.take_over(server)?;
            }
            self.await_service(&[server])
                .context("either server must start alone after a UPS shutdown")?;
            let missing = self.missing_rows(server)?;
            ensure!(missing.is_empty(), "{server:?} serves without {missing:?}");
        } else if !self.is_connected() {
            self.allow_start(server);
        }
        Ok(())
    }

    fn take_over(&mut self, server: Server) -> anyhow::Result<()> {
        // It is refused until the peer counts as unreachable.
        wait::answer("a takeover plan", || {
            self.command(server, "cluster takeover --dry-run")
        })?;
        self.verify_superseded()?;
        self.command(server, "cluster takeover --reason sequence")?;
        self.separation.has_takeover = true;
        self.separation.unestablished.remove(&server);
        self.allow_start(server);
        if self.has_store() {
            let peer = server.peer();
            wait::answer("the stop of the superseded server", || {
                ensure!(!self.is_serving(peer), "{peer:?} serves");
                Ok(())
            })?;
            self.separation.superseded = Some((peer, rows::start_count(self.arena.lab(), peer)?));
        }
        Ok(())
    }

    /// Runs inside the server, because `apply` examines its machine.
    fn apply(&self, server: Server, wait_s: u32) -> anyhow::Result<Finished> {
        let lab = self.arena.lab();
        let script = format!(
            "'{}' --root '{}' apply '{}' --wait {wait_s}",
            crate::lab::program("skcli")?.display(),
            lab.root(server.name()).display(),
            self.description.display()
        );
        lab.exec(server.name(), &["sh", "-c", &script], CONVERGE_DEADLINE)
    }

    fn restore(&self, apply_on: Option<Server>) -> anyhow::Result<()> {
        let primary = Server::named(&self.arena.primary()?);
        self.command(primary, &format!("module stop -m {MODULE} --all --wait 30"))?;
        rows::restore(self.arena.lab(), primary)?;
        if let Some(server) = apply_on {
            // It may start the module or leave it stopped.
            self.apply(server, 20)?;
        }
        self.command(
            primary.peer(),
            &format!("module start -m {MODULE} --all --wait 30"),
        )
    }

    /// Waits for the reaction of a healthy pair to its first fault.
    fn await_failover(&mut self) -> anyhow::Result<()> {
        let powered: Vec<Server> = self.powered().collect();
        if powered.is_empty() {
            return Ok(());
        }
        if self.tiebreaker().is_some() || self.has_witness() {
            self.await_service(&powered)?;
        }
        for server in powered {
            match self.tiebreaker() {
                Some(Switch) if !self.is_serving(server) => {
                    self.arena.lab_mut().wait_switched_off(server.name())?;
                    self.separation.unestablished.insert(server);
                }
                Some(Router) | None if !self.has_witness() => self.allow_start(server),
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    /// Waits until one of `servers` serves alone.
    fn await_service(&self, servers: &[Server]) -> anyhow::Result<()> {
        Ok(wait::answer(
            &format!("service on one of {servers:?}"),
            || {
                let is_alone = |server: &Server| self.becomes_alone(*server, Duration::ZERO);
                ensure!(servers.iter().any(is_alone), "none is ALONE");
                Ok(())
            },
        )?)
    }

    /// Gives `server` time to start the module, where both starting and waiting can be right.
    fn allow_start(&self, server: Server) {
        self.becomes_alone(server, START_WINDOW);
    }

    fn becomes_alone(&self, server: Server, deadline: Duration) -> bool {
        self.arena
            .cluster()
            .wait_state(server.name(), &[ModuleState::Alone], deadline)
            .is_ok()
    }

    fn verify_superseded(&self) -> anyhow::Result<()> {
        if let Some((server, start_count)) = self.separation.superseded {
            ensure!(
                rows::start_count(self.arena.lab(), server)? == start_count,
                "{server:?} started the application although the store has a newer takeover"
            );
        }
        Ok(())
    }

    /// Judges the rows that only one copy has, in case the servers reconnect now.
    fn verdicts(&self) -> anyhow::Result<Verdicts> {
        let may_fork = self.separation.has_takeover || self.tiebreaker() == Some(Router);
        let (first, first_rows) = self.side(Server::S1)?;
        let (second, second_rows) = self.side(Server::S2)?;
        let mut verdicts = Verdicts::new();
        for (side, peer, rows) in [(first, second, first_rows), (second, first, second_rows)] {
            let reason = match may_fork {
                false => Some("only a takeover or a router lets copies diverge"),
                true => side.must_win(peer),
            };
            verdicts.extend(rows.into_iter().map(|row| (row, reason)));
        }
        Ok(verdicts)
    }

    /// Also returns the rows that the peer lacks.
    fn side(&self, server: Server) -> anyhow::Result<(Side, Vec<String>)> {
        let acknowledged = rows::acknowledged(self.arena.lab())?;
        let peer_rows = rows::stored(self.arena, server.peer())?;
        let mut own = rows::stored(self.arena, server)?;
        own.retain(|row| !peer_rows.contains(row));
        let side = Side {
            has_written: !own.is_empty(),
            last_row: acknowledged.iter().rposition(|row| own.contains(row)),
            is_established: !self.separation.unestablished.contains(&server),
            is_serving: self.is_serving(server),
        };
        Ok((side, own))
    }

    /// The acknowledged rows that `primary` does not serve, and that were not found in a saved tree before.
    fn missing_rows(&self, primary: Server) -> anyhow::Result<Vec<String>> {
        let lab = self.arena.lab();
        let mut missing = rows::acknowledged(lab)?;
        let served = rows::below(lab, primary.name(), &package::replicated_directory(lab))?;
        missing.retain(|row| !served.contains(row) && !self.saved.contains(row));
        Ok(missing)
    }

    /// The connected pair becomes healthy, the right copy has won, and every acknowledged row is served or reported.
    fn verify_pair(&mut self, verdicts: &Verdicts) -> anyhow::Result<()> {
        let primary = Server::named(&recovery::reach_mirrored(self.arena)?);
        let missing = self.missing_rows(primary)?;
        for row in &missing {
            let reason = verdicts
                .get(row)
                .copied()
                .unwrap_or(Some("the copies had not diverged in this row"));
            if let Some(reason) = reason {
                bail!("{primary:?} is primary without the row {row}: {reason}");
            }
        }
        if !missing.is_empty() {
            wait::answer("an alert that names the saved rows", || {
                self.verify_saved(primary, &missing)
            })?;
        }
        self.saved.extend(missing);
        self.verified.extend(rows::acknowledged(self.arena.lab())?);
        self.separation = Separation::default();
        self.arena.cluster().wait_tiebreaker()?;
        recovery::clear_alerts(self.arena)?;
        self.write(primary)?;
        self.arena.verify_trees().map(drop)
    }

    fn verify_saved(&self, primary: Server, missing: &[String]) -> anyhow::Result<()> {
        let saved = recovery::reported_rows(self.arena, primary.name())?;
        ensure!(
            missing.iter().all(|row| saved.contains(row)),
            "{missing:?} are not all in {saved:?}"
        );
        Ok(())
    }
}
