//! `testbed file-operations`: random file operations across switchovers, takeovers and returns (P3, P7).
//!
//! The writers are outside the module, open by path, and go on after every error. Both disks are small and of one size. After each
//! round the module must be mirrored again without an operator, and `skcli module verify` must find nothing. The seed fixes the rounds
//! and the operations, but not how they interleave.

pub mod writer;

use crate::cluster::package::{self, Mode};
use crate::cluster::{self, MODULE};
use crate::oracle::Application;
use crate::scenario::Arena;
use crate::wait;
use anyhow::{Context as _, bail, ensure};
use api::v1::ModuleState;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use std::io::Write as _;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use writer::Writer;

/// The disk of each copy.
const DISK: &str = "size=24m,nr_inodes=2000";
/// For each step of a round.
const DEADLINE: Duration = Duration::from_secs(60);
/// The exit status of `skcli module verify` when the secondary is not in sync, or is lost meanwhile.
const NOT_IN_SYNC: i32 = 4;

/// Options of `testbed file-operations`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Begin no round after so many minutes
    #[arg(long, default_value_t = 60)]
    pub minutes: u64,
    /// End after so many rounds; every 6 have each kind of event
    #[arg(long)]
    pub rounds: Option<usize>,
    /// Seed of the random choices
    #[arg(long)]
    pub seed: Option<u64>,
    /// The mode of the module
    #[command(flatten)]
    pub mode: Mode,
}

/// What happens to the mirror while files change.
#[derive(Debug, Clone, Copy)]
enum Event {
    Nothing,
    /// With a writer on each server.
    Switchover,
    SecondaryStopped,
    SecondaryKilled,
    PrimaryKilled,
    WholeComparison,
}

const EVENTS: [Event; 6] = [
    Event::Nothing,
    Event::Switchover,
    Event::SecondaryStopped,
    Event::SecondaryKilled,
    Event::PrimaryKilled,
    Event::WholeComparison,
];

/// Runs the campaign, and prints its figures.
///
/// # Errors
/// See [`perform`].
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    if let Some(why) = cluster::missing() {
        return crate::skipped("file-operations", &why, false);
    }
    writeln!(std::io::stdout(), "{}", perform(options)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the campaign. Returns its figures as a sentence.
///
/// # Errors
/// The copies differ while they are in sync, or the secondary does not come back.
pub fn perform(options: &Options) -> anyhow::Result<String> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let mut campaign = Campaign {
        arena: Arena::formed(Application::Ledger, seed)?,
        operations: 0,
        refused_for_room: 0,
    };
    campaign.play(options).with_context(|| {
        let (evidence, mode) = (campaign.arena.evidence(), options.mode);
        format!("{evidence}testbed file-operations --seed {seed} {mode}")
    })
}

struct Campaign {
    arena: Arena,
    operations: u64,
    refused_for_room: u64,
}

impl Campaign {
    fn play(&mut self, options: &Options) -> anyhow::Result<String> {
        self.install(options.mode)?;
        let (began, mut events, mut rounds) = (Instant::now(), EVENTS, 0);
        while began.elapsed().as_secs() / 60 < options.minutes && Some(rounds) != options.rounds {
            if rounds % events.len() == 0 {
                events.shuffle(&mut self.arena.random);
            }
            let (event, fills) = (
                events[rounds % events.len()],
                self.arena.random.random_bool(0.4),
            );
            tracing::info!(rounds, ?event, fills, elapsed = ?began.elapsed(), "next round");
            self.round(event, fills)
                .and_then(|()| self.verify())
                .with_context(|| format!("round {rounds}, {event:?}, filling the disk: {fills}"))?;
            rounds += 1;
        }
        Ok(format!(
            "{rounds} rounds in {} s: verify found nothing after each; {} operations succeeded, and {} met a full disk",
            began.elapsed().as_secs(),
            self.operations,
            self.refused_for_room,
        ))
    }

    fn install(&mut self, mode: Mode) -> anyhow::Result<()> {
        self.arena.set_mode(mode);
        let (cluster, lab) = (self.arena.cluster(), self.arena.lab());
        let module = package::write_bare(lab)?;
        let configuration = module.join("conf/userconfig.xml");
        let local = writer::LOCAL_PATHS.map(|path| format!("<notreplicated path=\"{path}\"/>"));
        let text = std::fs::read_to_string(&configuration)?;
        let with_local = text.replace(
            "/></rfs>",
            &format!(">{}</replicated></rfs>", local.concat()),
        );
        ensure!(with_local != text, "no place for local files in {text}");
        std::fs::write(configuration, with_local)?;
        let directory = package::replicated_directory(lab).display().to_string();
        for server in cluster.server_names() {
            let mount = ["mount", "-t", "tmpfs", "-o", DISK, "none", &directory];
            let done = lab.exec(&server, &mount, DEADLINE)?;
            ensure!(done.is_success(), "mount a small disk: {}", done.summary());
        }
        cluster.install_package(&module, &cluster.server_names()[0])
    }

    fn round(&mut self, event: Event, fills: bool) -> anyhow::Result<()> {
        let primary = self.arena.cluster().wait_mirrored(DEADLINE)?;
        let secondary = self.arena.cluster().other(&primary)?;
        if !fills {
            self.arena.run_on_mount("rm -rf ballast*", DEADLINE)?;
        }
        let mut writer = self.start_writer(&primary, fills)?;
        self.work(&writer)?;
        match event {
            Event::Nothing => {}
            Event::Switchover => {
                let other = self.start_writer(&secondary, fills)?;
                // A secondary that the full disk has dropped cannot take over, and the command says so.
                let skcli = self.arena.cluster().skcli(&primary)?;
                let swap = skcli.try_run(&["module", "swap", "-m", MODULE, "--wait", "50"])?;
                ensure!(swap.is_success() || fills, "swap: {}", swap.summary());
                self.stop_writer(std::mem::replace(&mut writer, other))?;
            }
            Event::SecondaryStopped => {
                self.command(&secondary, &["stop", "--wait", "50"])?;
                self.work(&writer)?;
                self.command(&secondary, &["start"])?;
            }
            Event::SecondaryKilled => {
                self.arena.lab_mut().kill_daemon(&secondary)?;
                self.wait_alone(&primary)?;
                self.work(&writer)?;
                self.restart(&secondary)?;
            }
            Event::PrimaryKilled => {
                self.arena.lab_mut().kill_daemon(&primary)?;
                let other = self.start_writer(&secondary, fills)?;
                self.stop_writer(std::mem::replace(&mut writer, other))?;
                // With a full disk the secondary may have been dropped, and then it must not take over.
                if !fills {
                    self.wait_alone(&secondary)?;
                    self.work(&writer)?;
                }
                self.restart(&primary)?;
            }
            Event::WholeComparison => self.command(&primary, &["resync"])?,
        }
        if !fills {
            // So the reintegration meets changes.
            self.arena.cluster().wait_mirrored(DEADLINE)?;
        }
        self.work(&writer)?;
        self.stop_writer(writer)?;
        match fills {
            true => self.make_room_for_local_files(),
            false => Ok(()),
        }
    }

    /// The secondary needs the room of the tree, and that of its own local files, which may be larger than those of the primary.
    fn make_room_for_local_files(&self) -> anyhow::Result<()> {
        const SCRIPT: &str = "cd $0 && touch . && for some in '-empty 20' '-size +0 2'; do \
            find . -path './ballast*' -type f ${some% *} | head -n ${some##* } | xargs -r rm || exit; done";
        let (cluster, lab) = (self.arena.cluster(), self.arena.lab());
        let directory = package::replicated_directory(lab).display().to_string();
        let leads = |server: &String| {
            let wanted = [ModuleState::Prim, ModuleState::Alone];
            cluster.wait_state(server, &wanted, Duration::ZERO).is_ok()
        };
        Ok(wait::until("room for local files", DEADLINE, || {
            let primary = cluster
                .server_names()
                .into_iter()
                .find(leads)
                .ok_or("no primary")?;
            let done = lab.exec(&primary, &["sh", "-c", SCRIPT, &directory], DEADLINE);
            let done = done.map_err(|error| format!("{error:#}"))?;
            done.is_success().then_some(()).ok_or(done.summary())
        })?)
    }

    fn start_writer(&mut self, server: &str, fills: bool) -> anyhow::Result<Writer> {
        let seed = self.arena.random.random();
        Writer::start(self.arena.lab(), server, seed, fills)
    }

    fn work(&mut self, writer: &Writer) -> anyhow::Result<()> {
        writer.wait_operations(1 << self.arena.random.random_range(5..11), DEADLINE)
    }

    fn stop_writer(&mut self, writer: Writer) -> anyhow::Result<()> {
        let (operations, refused_for_room) = writer.stop(DEADLINE)?;
        self.operations += operations;
        self.refused_for_room += refused_for_room;
        Ok(())
    }

    fn command(&self, server: &str, words: &[&str]) -> anyhow::Result<()> {
        let skcli = self.arena.cluster().skcli(server)?;
        skcli
            .run(&[&["module"], words, &["-m", MODULE]].concat())
            .map(drop)
    }

    fn wait_alone(&self, server: &str) -> anyhow::Result<()> {
        let cluster = self.arena.cluster();
        cluster
            .wait_state(server, &[ModuleState::Alone], DEADLINE)
            .map(drop)
    }

    fn restart(&mut self, server: &str) -> anyhow::Result<()> {
        self.arena.lab_mut().start_daemon(server)?;
        self.arena.cluster().wait_answers(server)
    }

    fn verify(&self) -> anyhow::Result<()> {
        let cluster = self.arena.cluster();
        // The states say PRIM and SECOND for a moment after the stream has ended.
        let verified = wait::until("a verification", DEADLINE, || {
            let done = cluster
                .wait_mirrored(DEADLINE)
                .and_then(|primary| {
                    cluster
                        .skcli(&primary)?
                        .try_run(&["module", "verify", "-m", MODULE])
                })
                .map_err(|error| format!("{error:#}"))?;
            match done.status.and_then(|status| status.code()) {
                Some(NOT_IN_SYNC) => Err(done.summary()),
                Some(_) | None => Ok(done),
            }
        })?;
        if !verified.is_success() {
            bail!("verify: {}", verified.summary());
        }
        self.arena.verify_logs()
    }
}
