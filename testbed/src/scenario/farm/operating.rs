//! An operator's day with farm and light modules: mistakes, rules, scripts and health probes.

use super::clients::residents;
use super::web::{self, SERVERS, SOON, edit, new_module, skcli, wait_says, wait_shared_by};
use crate::lab::topology::{address_v4, virtual_v4};
use crate::scenario::Arena;
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::{bail, ensure};
use module::Delivery;
use std::fs;

/// Shows everything that a filter changes on a server.
const FOOTPRINT: &str = "ip -br address show lo; tc qdisc; ip -d link show lan1; grep . /proc/sys/net/ipv4/conf/*/arp_*";

fn refused(arena: &Arena, command: &str, words: &str) -> anyhow::Result<()> {
    match skcli(arena, command) {
        Err(error) if error.to_string().contains(words) => Ok(()),
        other => bail!("{command} should be refused with \"{words}\": {other:?}"),
    }
}

pub(in crate::scenario) fn bad_input(arena: &mut Arena) -> anyhow::Result<Figures> {
    let before = arena.lab().shell("s3", FOOTPRINT)?;
    let package = web::package(arena, Delivery::Flooded)?;
    let [install, config] =
        ["install", "config web"].map(|verb| format!("module {verb} {}", package.display()));
    refused(arena, "node drain", "has no farm module")?;
    for (right, wrong, words) in [
        (
            "<rule ",
            r#"<cluster><host name="s9"/></cluster><rule "#,
            "not a server of this cluster",
        ),
        (
            "<interface>",
            r#"<interface name="eth9">"#,
            "eth9 does not exist",
        ),
        ("10.77.1.100", "10.77.1.200", "is in use on the LAN"),
    ] {
        edit(&package, right, wrong)?;
        refused(arena, &install, words)?;
        edit(&package, wrong, right)?;
    }
    let capture = web::start(arena, &package, &SERVERS[..2])?;
    refused(arena, &install, "already installed")?;
    refused(arena, "module swap web", "has no primary")?;
    refused(arena, "module uninstall web", "not stopped everywhere")?;
    refused(arena, "farm explain nobody", "not an IP address")?;
    wait_says(
        arena,
        "s1",
        "module stop web --all --dry-run",
        "no server takes new clients",
    )?;
    wait_says(
        arena,
        "s1",
        "node drain --dry-run",
        "would be: web: s1 is drained",
    )?;
    arena
        .lab()
        .shell("switch", "bridge link set dev s3-1 flood off")?;
    skcli(arena, "module place web --server s3")?;
    skcli(arena, "module start web --server s3")?;
    wait_says(arena, "s1", "module state web", "the switch does not flood")?;
    residents(arena, &SERVERS[..2])?;
    // The way out that the refusal names.
    edit(&package, "\"vmac_invisible\"", "\"vmac_directed\"")?;
    refused(arena, &config, "only the weights can change")?;
    skcli(arena, "module stop web --all --wait 30")?;
    skcli(arena, &config)?;
    skcli(arena, "module start web --all --wait 30")?;
    residents(arena, &SERVERS)?;
    capture.verify()?;
    survives_network_changes(arena)?;
    arena.lab().shell(
        "client",
        &format!("ip address add {}/32 dev lan1", virtual_v4()),
    )?;
    wait_says(arena, "s1", "module state web", "is in use on the LAN")?;
    skcli(arena, "module stop web --all --wait 30")?;
    skcli(arena, "module uninstall web")?;
    let after = arena.lab().shell("s3", FOOTPRINT)?;
    ensure!(before == after, "before:\n{before}\nafter:\n{after}");
    Ok(Figures::default())
}

/// A server without its cable gives its clients away, and one without its filter attaches it again.
fn survives_network_changes(arena: &Arena) -> anyhow::Result<()> {
    arena.lab().shell("switch", "ip link set s3-1 down")?;
    wait_says(
        arena,
        "s3",
        "module state web",
        "lan1 has no link, so this server",
    )?;
    wait_shared_by(arena, &SERVERS[..2])?;
    arena.lab().shell("switch", "ip link set s3-1 up")?;
    arena.lab().shell("s2",
        "tc qdisc delete dev lan1 clsact; until tc filter show dev lan1 ingress | grep -q web; do sleep 0.1; done",
    )?;
    skcli(arena, "module start web --all --wait 30")?;
    wait_shared_by(arena, &SERVERS)?;
    residents(arena, &SERVERS).map(drop)
}

pub(in crate::scenario) fn beside_others(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    wait_healthy(arena, "app", [true, false, false])?;
    start_light_module(arena)?;
    let package = web::package(arena, Delivery::Directed)?;
    edit(&package, "<vip>", r#"<vip scriptcontrol="on">"#)?;
    edit(
        &package,
        "</check>",
        r#"<module name="cache"><to interval="1s"/></module></check><failover period="100ms" handle_time="100ms"/>"#,
    )?;
    skcli(arena, &format!("module install {}", package.display()))?;
    skcli(arena, "module start web --all --wait 30")?;
    wait_healthy(arena, "web", [false; 3])?;
    for server in SERVERS {
        let open = "safekit -r saferpc_send vipd SETGROUPS all all all -m web";
        wait_says(arena, server, open, ": open")?;
    }
    wait_healthy(arena, "web", [true; 3])?;
    // A light module has no connections that a drain could wait for.
    skcli(arena, "node drain s2 --wait 10")?;
    wait_healthy(arena, "web", [true, false, true])?;
    skcli(arena, "node drain s2 --undo")?;
    // The light module comes back once, and is given up the second time. The farm waits for it there.
    kill_light_module(arena)?;
    wait_says(arena, "s3", "module log cache", "failure 1 of 1")?;
    kill_light_module(arena)?;
    wait_says(arena, "s1", "module state cache", "more than maxloop")?;
    wait_says(
        arena,
        "s1",
        "module state web",
        "waits by the rule module_failure",
    )?;
    wait_healthy(arena, "web", [true, true, false])?;
    wait_shared_by(arena, &SERVERS[..2])?;
    residents(arena, &SERVERS[..2])?;
    skcli(arena, "module start cache --server s3 --wait 30")?;
    wait_says(arena, "s3", "module state web -q", "UP")?;
    skcli(arena, "module restart web")?;
    skcli(arena, "module swap app --wait 30")?;
    wait_healthy(arena, "app", [false, true, false])?;
    Ok(Figures::default())
}

fn start_light_module(arena: &Arena) -> anyhow::Result<()> {
    let package = new_module(arena, "cache", "light")?;
    edit(&package, "mode=", "maxloop=\"1\" mode=")?;
    let script = format!(
        "#!/bin/sh\nsleep 600 &\necho $! >{}/pid\n",
        arena.lab().data_path().display()
    );
    fs::write(package.join("bin/start_both"), script)?;
    skcli(arena, &format!("module install {}", package.display()))?;
    skcli(arena, "module start cache --all --wait 30").map(drop)
}

fn kill_light_module(arena: &Arena) -> anyhow::Result<()> {
    wait_healthy(arena, "cache", [true; 3])?;
    arena
        .lab()
        .shell(
            "s3",
            &format!("kill $(cat {}/pid)", arena.lab().data_path().display()),
        )
        .map(drop)
}

/// Waits until the health URL of each server says what is expected.
fn wait_healthy(arena: &Arena, module: &str, expected: [bool; 3]) -> anyhow::Result<()> {
    for (host, is_ready) in (1..).zip(expected) {
        let probe = format!(
            r"exec 3<>/dev/tcp/{}/9010; printf 'GET /var/modules/{module}/ready.txt HTTP/1.0\r\n\r\n' >&3; head -n 1 <&3",
            address_v4(1, host)
        );
        let status = if is_ready { "200" } else { "404" };
        wait::until(&format!("{status} for {module} from s{host}"), SOON, || {
            let said = arena
                .lab()
                .shell("client", &probe)
                .map_err(|error| format!("{error:#}"))?;
            said.contains(status).then_some(()).ok_or(said)
        })?;
    }
    Ok(())
}
