//! How soon each kind of checker makes its rule act, shown with one light module for each.

use super::web::{edit, new_module, skcli, wait_says};
use crate::lab::topology::{CLIENT_HOST, address_v4};
use crate::scenario::Arena;
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::ensure;
use std::fs;
use std::net::TcpListener;
use std::time::Duration;

/// The time that the daemon itself may take.
const REACTION_MS: u32 = 200;

/// A module on s1 that watches one thing.
struct Watcher {
    name: &'static str,
    checker: &'static str,
    /// `handle_time` of its rule.
    stable_ms: u32,
    /// From the fault to the checker's word, at most: its period, and its time-out where the fault is silence.
    noticed_ms: u32,
}

const PROCESS: Watcher = Watcher {
    name: "process",
    checker: r#"<errd polltimer="1s"><proc name="sleep" argregex="601" class="both" action="restart"/></errd>"#,
    stable_ms: 0,
    noticed_ms: 1000,
};
const PORT: Watcher = Watcher {
    name: "port",
    checker: r#"<check><tcp ident="a" when="pre"><to addr="10.77.1.200" port="7007" interval="1s" timeout="1s"/></tcp></check>"#,
    stable_ms: 3000,
    noticed_ms: 1000,
};
const GATEWAY: Watcher = Watcher {
    name: "gateway",
    checker: r#"<check><ping ident="a"><to addr="10.77.1.200" interval="1s" timeout="1s"/></ping></check>"#,
    stable_ms: 3000,
    noticed_ms: 2000,
};
const CUSTOM: Watcher = Watcher {
    name: "custom",
    checker: r#"<check><custom ident="a" when="pre" exec="checker" action="wait"/></check>"#,
    stable_ms: 3000,
    noticed_ms: 0,
};
const CABLE: Watcher = Watcher {
    name: "cable",
    checker: r#"<check><intf ident="a"><to local_addr="10.77.2.1"/></intf></check>"#,
    stable_ms: 15_000,
    noticed_ms: 10_000,
};

/// Goal: a rule acts no earlier than its stability time and at most 0.2 s later than its checker allows, and a module that waits wakes up
/// when the cause is gone.
pub(in crate::scenario) fn rules_in_time(arena: &mut Arena) -> anyhow::Result<Figures> {
    let arena = &*arena;
    let client = arena.lab().client_network()?;
    let listen = || client.within(|| Ok(TcpListener::bind((address_v4(1, CLIENT_HOST), 7007))?));
    let ignore_ping = |on: u8| {
        arena.lab().shell(
            "client",
            &format!("echo {on} >/proc/sys/net/ipv4/icmp_echo_ignore_all"),
        )
    };
    let say = |value| {
        skcli(
            arena,
            &format!("module set -m custom -r custom.a -v {value}"),
        )
    };
    let cable = |state| {
        arena
            .lab()
            .shell("switch", &format!("ip link set s1-2 {state}"))
    };
    let kill = || {
        arena.lab().shell(
            "s1",
            &format!(
                "kill $(cat {}/process.pid)",
                arena.lab().data_path().display()
            ),
        )
    };
    let (mut figures, port) = (Figures::default(), listen()?);
    let close = || {
        drop(port);
        Ok(())
    };
    PROCESS.play(arena, &mut figures, kill, || Ok(()))?;
    PORT.play(arena, &mut figures, close, listen)?;
    GATEWAY.play(arena, &mut figures, || ignore_ping(1), || ignore_ping(0))?;
    CUSTOM.play(arena, &mut figures, || say("down"), || say("up"))?;
    CABLE.play(arena, &mut figures, || cable("down"), || cable("up"))?;
    Ok(figures)
}

impl Watcher {
    fn play<F, M>(
        &self,
        arena: &Arena,
        figures: &mut Figures,
        fault: impl FnOnce() -> anyhow::Result<F>,
        mend: impl FnOnce() -> anyhow::Result<M>,
    ) -> anyhow::Result<()> {
        let name = self.name;
        self.start(arena)?;
        let before_fault = wait::boot_ns();
        fault()?;
        let after_fault = wait::boot_ns();
        let mark = arena.lab().data_below("s1").join(name);
        wait::until("the stop script", Duration::from_secs(40), || {
            fs::metadata(&mark).map_err(|error| error.to_string())
        })?;
        let [most, least] = [before_fault, after_fault].map(crate::scenario::ms_since);
        let latest = self.stable_ms + self.noticed_ms + REACTION_MS;
        ensure!(
            most >= self.stable_ms.into() && least <= latest.into(),
            "the rule of {name} acted after {least:.0} ms"
        );
        figures.set(name, least);
        let state = format!("module state {name}");
        if self.stable_ms > 0 {
            wait_says(arena, "s1", &state, "WAIT (NotReady)")?;
        }
        let _mended = mend()?;
        wait_says(arena, "s1", &state, "UP (Ready)")
    }

    fn start(&self, arena: &Arena) -> anyhow::Result<()> {
        let package = new_module(arena, self.name, "light")?;
        let rules = format!(
            "{}<failover period=\"1s\" handle_time=\"{}\"/></service>",
            self.checker,
            self.stable_ms.max(1000)
        );
        edit(&package, "</service>", &rules)?;
        let mark = arena
            .lab()
            .data_path()
            .join(self.name)
            .display()
            .to_string();
        for (script, text) in [
            (
                "start_both",
                format!("sleep 600 &\nsleep 601 &\necho $! >{mark}.pid"),
            ),
            ("stop_both", format!(": >{mark}")),
            (
                "checker",
                "skcli module set -r $2 -v up; sleep 600".to_owned(),
            ),
        ] {
            fs::write(
                package.join("bin").join(script),
                format!("#!/bin/sh\n{text}\n"),
            )?;
        }
        skcli(
            arena,
            &format!("module install {} --servers s1", package.display()),
        )?;
        skcli(arena, &format!("module start {} --wait 30", self.name)).map(drop)
    }
}
