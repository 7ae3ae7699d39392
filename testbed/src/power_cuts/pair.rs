//! Two servers, their roles and their link. This does what the agents and the log do in a cluster.

use super::load::{self, Load, Synced};
use super::server::Server;
use crate::cluster::package::{Acknowledgement, Cache, Mode};
use crate::oracle::tree;
use crate::trust::TrustsAnybody;
use anyhow::{Context as _, bail, ensure};
use fs_mirror::{
    Epoch, Gate, Hello, Link, Primary, PrimaryEvent, PrimaryOptions, Progress, Secondary, Start,
};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(20);
/// A reintegration may give up when the application moves what it compares. The node begins another one then.
const SESSIONS_MAX: usize = 5;
/// A primary may outlive its link by so long, which is more than a sync of its own disk takes.
const WITHOUT_LINK: Duration = Duration::from_millis(10);

/// Planted bugs, with which a run must fail.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct Bugs {
    /// Plant a bug, so that the run must fail: a cut takes the marks since the last checkpoint, as if they were not flushed
    #[arg(long)]
    lose_marks: bool,
    /// Plant a bug, so that the run must fail: in every mode a sync is answered before the disk of the secondary has it
    #[arg(long)]
    early_syncs: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Victim {
    Primary,
    Secondary,
    Both,
}

impl Victim {
    pub(super) const ALL: [Victim; 3] = [Victim::Primary, Victim::Secondary, Victim::Both];

    fn places(self) -> std::ops::Range<usize> {
        match self {
            Victim::Primary => 0..1,
            Victim::Secondary => 1..2,
            Victim::Both => 0..2,
        }
    }
}

#[derive(Default)]
pub(super) struct Pair {
    primary: Option<(Primary, mpsc::Receiver<PrimaryEvent>)>,
    secondary: Option<Secondary>,
    load: Option<Load>,
    /// The primary comes first.
    servers: Vec<Server>,
    cable: Option<TcpStream>,
    synced: Synced,
    epoch: u64,
    session: u64,
    is_in_sync: bool,
    mode: Mode,
    /// The cache of the next primary that starts.
    next_cache: Cache,
    bugs: Bugs,
    /// The last durations, over which cuts are spread.
    checkpoint_took: Duration,
    reintegration_took: Duration,
}

impl Pair {
    pub(super) fn in_sync(site: &Path, cache: Cache, bugs: Bugs) -> anyhow::Result<Pair> {
        let mut pair = Pair {
            servers: vec![Server::new(site, "s1")?, Server::new(site, "s2")?],
            next_cache: cache,
            bugs,
            ..Pair::default()
        };
        load::fill(pair.servers[0].directory())?;
        pair.servers[0].data.write_back()?;
        pair.take_roles()?;
        pair.reintegrate()?;
        Ok(pair)
    }

    fn primary(&self) -> anyhow::Result<&Primary> {
        Ok(&self.primary.as_ref().context("no primary runs")?.0)
    }

    fn secondary(&self) -> anyhow::Result<&Secondary> {
        self.secondary.as_ref().context("no secondary runs")
    }

    pub(super) fn progress(&self) -> anyhow::Result<Progress> {
        Ok(self.primary()?.progress())
    }

    pub(super) fn synced_writes(&self) -> u64 {
        self.synced.count
    }

    /// The primary must have been mounted with the cache of this mode.
    pub(super) fn set_mode(&mut self, mode: Mode) -> anyhow::Result<()> {
        ensure!(
            mode.cache == self.mode.cache,
            "the primary was mounted with {:?}",
            self.mode.cache
        );
        self.mode = mode;
        self.tune();
        let is_on_receipt = mode.ack.is_on_receipt() || self.bugs.early_syncs;
        self.secondary()?
            .acknowledge_on_receipt(is_on_receipt.then_some(Epoch(self.epoch)));
        Ok(())
    }

    pub(super) fn mount_next_with(&mut self, cache: Cache) {
        self.next_cache = cache;
    }

    fn tune(&self) {
        let syncs_on_receipt = self.mode.ack == Acknowledgement::Semisync || self.bugs.early_syncs;
        for server in &self.servers {
            server.tune(self.mode.cache, syncs_on_receipt);
        }
    }

    pub(super) fn checkpoint(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        self.secondary()?.take_leave();
        self.checkpoint_took = began.elapsed();
        Ok(())
    }

    /// Starts the application, and returns after some of its changes.
    pub(super) fn work(&mut self, random: &mut StdRng) -> anyhow::Result<()> {
        let load = Load::start(self.servers[0].directory(), random.random())?;
        let (load, count) = (self.load.insert(load), 1 << random.random_range(0..6));
        let (primary, _) = self.primary.as_ref().context("no primary runs")?;
        // A sync that was answered too early shows only if the cut comes soon after it.
        let ends_with_sync: bool = random.random();
        unless_stuck(primary, || {
            load.wait_changes(count, &mut self.synced)?;
            match ends_with_sync {
                true => load.wait_synced(&mut self.synced),
                false => Ok(()),
            }
        })
    }

    /// Stops the application, which must have seen no error.
    pub(super) fn rest(&mut self) -> anyhow::Result<()> {
        let Some(load) = self.load.take() else {
            return Ok(());
        };
        let (primary, _) = self.primary.as_ref().context("no primary runs")?;
        unless_stuck(primary, || load.stop(false, &mut self.synced))
    }

    pub(super) fn cut(&mut self, victim: Victim, random: &mut StdRng) -> anyhow::Result<()> {
        if random.random() {
            self.servers[random.random_range(0..2)].data.write_back()?;
        }
        if random.random_ratio(1, 3) {
            self.lose_power_around_save(victim, random)?;
        } else {
            self.lose_power_within(Duration::from_millis(2), victim, random)?;
        }
        self.recover(victim, random)
    }

    /// No point lasts so long that the primary would save its fine marks by itself. The cut comes during or after the second of two saves.
    fn lose_power_around_save(&self, victim: Victim, random: &mut StdRng) -> anyhow::Result<()> {
        let (copy, began) = (self.servers[0].copy()?, Instant::now());
        let is_saved = copy.save_marks();
        let took = began.elapsed();
        tracing::info!(is_saved, ?took, "a cut around a save of the fine marks");
        thread::scope(|scope| {
            scope.spawn(|| copy.save_marks());
            self.lose_power_within(took * 2, victim, random)
        })
    }

    pub(super) fn cut_in_checkpoint(
        &mut self,
        victim: Victim,
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        let secondary = self.secondary()?;
        thread::scope(|scope| {
            scope.spawn(|| secondary.take_leave());
            // The last one had no load.
            self.lose_power_within(self.checkpoint_took * 3, victim, random)
        })?;
        self.recover(victim, random)
    }

    pub(super) fn cut_in_reintegration(
        &mut self,
        victim: Victim,
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        if random.random() {
            self.rest()?;
        }
        self.attach()?;
        self.lose_power_within(self.reintegration_took, victim, random)?;
        self.recover(victim, random)
    }

    /// The threads of a victim outlive its disks, so it is silenced first.
    fn lose_power_within(
        &self,
        time: Duration,
        victim: Victim,
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        thread::sleep(time.mul_f64(random.random()));
        if let Some(cable) = &self.cable {
            let _closed_already = cable.shutdown(Shutdown::Both);
        }
        if victim == Victim::Primary && self.is_in_sync && random.random() {
            // The secondary will lack whatever is answered meanwhile.
            thread::sleep(WITHOUT_LINK);
        }
        if victim != Victim::Secondary {
            self.primary()?.fence();
        }
        self.servers[victim.places()]
            .iter()
            .try_for_each(Server::lose_power)
    }

    fn recover(&mut self, victim: Victim, random: &mut StdRng) -> anyhow::Result<()> {
        let was_in_sync = std::mem::take(&mut self.is_in_sync);
        let is_taken_over = was_in_sync
            && match victim {
                Victim::Primary => true,
                Victim::Secondary => false,
                // A copy that acknowledged on receipt loses its right to lead with its memory (R16).
                Victim::Both => !self.mode.ack.is_on_receipt() && random.random(),
            };
        if victim == Victim::Secondary {
            while !matches!(self.next_event()?, PrimaryEvent::SessionLost { .. }) {}
            self.set_record(false)?;
            self.rest()?;
        } else {
            if let Some(load) = self.load.take() {
                load.stop(true, &mut self.synced)?;
            }
            self.primary = None;
        }
        if is_taken_over || victim != Victim::Primary {
            self.secondary = None;
        }
        for server in &mut self.servers[victim.places()] {
            server.boot(self.bugs.lose_marks)?;
        }
        self.synced
            .verify(&self.servers[0].below()?)
            .context("on the primary")?;
        let must_have_all = match victim {
            Victim::Primary => true,
            // The primary has gone on alone.
            Victim::Secondary => false,
            Victim::Both => self.mode.ack != Acknowledgement::Semisync,
        };
        if was_in_sync && must_have_all {
            self.synced
                .verify(&self.servers[1].below()?)
                .context("on the secondary")?;
        }
        if is_taken_over {
            self.servers.reverse();
        }
        self.take_roles()
    }

    fn take_roles(&mut self) -> anyhow::Result<()> {
        if self.primary.is_none() {
            self.epoch += 1;
            self.mode.cache = self.next_cache;
            self.tune();
            let (told, events) = mpsc::channel();
            let primary = Primary::start(
                self.servers[0].copy()?,
                Epoch(self.epoch),
                false,
                Arc::new(Gate::open_forever()),
                Box::new(move |event| drop(told.send(event))),
                PrimaryOptions::default(),
            )?;
            // Its disk may lack what it has acknowledged as secondary.
            if self.mode.ack.is_on_receipt() {
                primary.sync()?;
            }
            self.primary = Some((primary, events));
        }
        if self.secondary.is_none() {
            self.secondary = Some(Secondary::start(self.servers[1].copy()?, Box::new(drop))?);
        }
        Ok(())
    }

    fn set_record(&mut self, counts_peer: bool) -> anyhow::Result<()> {
        self.epoch += 1;
        self.is_in_sync = counts_peer;
        Ok(self.primary()?.set_record(Epoch(self.epoch), counts_peer)?)
    }

    fn attach(&mut self) -> anyhow::Result<()> {
        self.session += 1;
        let hello = Hello {
            module: "app".to_owned(),
            from: 1,
            to: 2,
            epoch: Epoch(self.epoch),
            session: self.session,
            start: Start::Compare,
        };
        let (dialled, mut accepted, cable) = connect()?;
        self.cable = Some(cable);
        let (primary, secondary) = (self.primary()?, self.secondary()?);
        thread::scope(|scope| {
            let attaching = scope.spawn(|| primary.attach(dialled, hello));
            let hello = accepted.read_hello(PATIENCE)?;
            secondary.accept(accepted, &hello, None)?;
            Ok(attaching.join().expect("attaching does not panic")?)
        })
    }

    fn next_event(&self) -> anyhow::Result<PrimaryEvent> {
        let (_, events) = self.primary.as_ref().context("no primary runs")?;
        loop {
            match events
                .recv_timeout(PATIENCE)
                .context("wait for the primary")?
            {
                PrimaryEvent::LinkQuiet { .. } => {}
                // A resync may report its end after its session was lost. The node ignores that as well.
                PrimaryEvent::Resynced { session, .. } if session != self.session => {}
                event => return Ok(event),
            }
        }
    }

    /// What the primary has reported and nobody has waited for.
    pub(super) fn unplanned_events(&self) -> Vec<PrimaryEvent> {
        let events = self
            .primary
            .iter()
            .flat_map(|(_, events)| events.try_iter());
        events.collect()
    }

    /// Brings the secondary into the in-sync set, and stops the application.
    pub(super) fn reintegrate(&mut self) -> anyhow::Result<()> {
        self.reintegration_took = self.resync()?;
        let _committed = self.primary()?.hold_for_addition(PATIENCE)?;
        self.set_record(true)?;
        self.secondary()?.set_whole();
        self.primary()?.set_equal();
        self.rest()
    }

    fn resync(&mut self) -> anyhow::Result<Duration> {
        let mut events = Vec::new();
        while events.len() < SESSIONS_MAX {
            self.attach()?;
            match self.next_event()? {
                PrimaryEvent::Resynced { took, .. } => return Ok(took),
                event => {
                    tracing::warn!(?event, "the reintegration begins again");
                    events.push(event);
                }
            }
        }
        bail!("no reintegration ends: {events:?}")
    }

    /// Compares the copies byte by byte. Returns their size.
    pub(super) fn audit(&self) -> anyhow::Result<u64> {
        self.primary()?.drain(PATIENCE)?;
        let (ours, theirs) = (self.servers[0].below()?, self.servers[1].below()?);
        let found = tree::compare(&ours, &theirs)?;
        ensure!(
            found.is_empty(),
            "the copies differ after {:?}: {found}",
            self.progress()?
        );
        self.synced.verify(&theirs)?;
        Ok(found.bytes)
    }
}

/// Waits for the application. Its requests would wait for ever after a loss of the session that the campaign has not planned, so they
/// are ended after a while.
fn unless_stuck(
    primary: &Primary,
    wait: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (waiting, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            if ended.recv_timeout(PATIENCE) == Err(mpsc::RecvTimeoutError::Timeout) {
                primary.fence();
            }
        });
        let _waiting = waiting;
        wait()
    })
}

/// Both ends of a link over loopback, and the socket by which it is cut.
fn connect() -> anyhow::Result<(Link, Link, TcpStream)> {
    const NAME: &str = "secondary";
    let provider = http_client::crypto_provider();
    let own = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key)?;
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(TrustsAnybody(provider)))
        .with_no_client_auth();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let cable = TcpStream::connect(listener.local_addr()?)?;
    let client = ClientConnection::new(Arc::new(client), NAME.try_into()?)?;
    let server = ServerConnection::new(Arc::new(server))?;
    Ok((
        Link::client(cable.try_clone()?, client)?,
        Link::server(listener.accept()?.0, server)?,
        cable,
    ))
}
