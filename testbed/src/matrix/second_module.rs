//! A second ledger, whose primary is the standby of the first, with its own client and oracles.

use crate::cluster::package;
use crate::lab::topology;
use crate::oracle::recorder::Recorder;
use crate::oracle::roles::{self, Roles};
use crate::oracle::wire::Wire;
use crate::oracle::{Application, Target};
use crate::scenario::Arena;
use crate::wait;
use anyhow::ensure;
use api::v1;
use std::net::SocketAddr;
use std::time::Duration;

const NAME: &str = "second";
/// The last byte of its virtual addresses.
const HOST: u8 = 111;
const PORT: u16 = 8081;
const DEADLINE: Duration = Duration::from_secs(60);

pub(super) struct SecondModule {
    pub(super) recorder: Recorder,
    wire: Wire,
    roles: Roles,
}

impl SecondModule {
    /// Installs it, and returns when it is mirrored and under load.
    pub(super) fn start(arena: &Arena, primary: &str) -> anyhow::Result<SecondModule> {
        let (lab, cluster) = (arena.lab(), arena.cluster());
        let (v4, v6) = (topology::address_v4(1, HOST), topology::address_v6(1, HOST));
        let wire = Wire::start(&lab.switch_network()?, v4, v6)?;
        let roles = Roles::start(NAME, cluster.server_roots());
        let package = package::write_another_ledger(lab, NAME, (v4, v6), PORT)?;
        let package = package.display().to_string();
        let (servers, standby) = (cluster.server_names().join(","), cluster.other(primary)?);
        let skcli = cluster.skcli(primary)?;
        skcli.run(&[
            "module",
            "install",
            &package,
            "-m",
            NAME,
            "--servers",
            &servers,
        ])?;
        skcli.run(&["module", "prim", "-m", NAME, "--wait", "50"])?;
        skcli.run(&[
            "module", "second", "-m", NAME, "--server", &standby, "--wait", "50",
        ])?;
        let target = Target {
            application: Application::Ledger,
            address: SocketAddr::new(v4.into(), PORT),
        };
        let log = lab.site().directory().join("acknowledged-second");
        let recorder = wait::answer("the second ledger", || {
            Recorder::start(lab.client_network()?, target, arena.load, log.clone())
        })?;
        Ok(SecondModule {
            recorder,
            wire,
            roles,
        })
    }

    /// Waits until both copies are in sync, and makes `server` the primary.
    pub(super) fn move_to(&self, arena: &Arena, server: &str) -> anyhow::Result<()> {
        if self.wait_mirrored(arena)? != server {
            let switchover = ["module", "switchover", NAME, "--wait", "50"];
            arena.cluster().skcli(server)?.run(&switchover)?;
            let primary = self.wait_mirrored(arena)?;
            ensure!(
                primary == server,
                "{primary} is the primary of {NAME} after a switchover to {server}"
            );
        }
        Ok(())
    }

    /// Returns the primary.
    fn wait_mirrored(&self, arena: &Arena) -> anyhow::Result<String> {
        self.recorder.wait_served(wait::boot_ns(), DEADLINE)?;
        let primary_at = |server: &String| {
            let modules = arena
                .cluster()
                .modules(server)
                .map_err(|error| format!("{error:#}"))?;
            let is_ready = |copy: &v1::ServerModuleReply| copy.quality() == v1::Quality::Ready;
            let mirrored = modules.into_iter().find(|module| {
                module.module == NAME
                    && module.in_sync_ids.len() == 2
                    && module.servers.iter().all(is_ready)
            });
            mirrored
                .map(|module| module.primary)
                .ok_or_else(|| format!("not as {server} sees it"))
        };
        Ok(wait::until("a mirrored second module", DEADLINE, || {
            let names = arena.cluster().server_names();
            let (first, second) = (primary_at(&names[0])?, primary_at(&names[1])?);
            (first == second)
                .then_some(first)
                .ok_or_else(|| "the servers disagree".to_owned())
        })?)
    }

    /// Checks P1, P2 and P4. It reads back the rows that were acknowledged since a boot time.
    pub(super) fn audit_since(&self, arena: &Arena, since_ns: u64) -> anyhow::Result<()> {
        let lost = self.recorder.audit_since(since_ns)?.lost;
        ensure!(
            lost.is_empty(),
            "{} acknowledged rows of {NAME} are lost",
            lost.len()
        );
        self.roles.verify()?;
        let primaries = roles::primaries(NAME, &arena.all_events()?);
        let hosts = primaries
            .iter()
            .map(|name| Ok(arena.lab().server(name)?.node().host));
        self.wire
            .verify(&hosts.collect::<anyhow::Result<Vec<u8>>>()?)
    }
}
