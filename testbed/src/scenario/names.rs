//! Names instead of addresses.

use super::arena::Arena;
use super::failover;
use super::figures::Figures;
use crate::cluster::MODULE;
use crate::lab::topology::{address_v4, virtual_v4};
use crate::wait;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Duration;

const MEMBERS: [&str; 3] = ["s1", "s2", "w"];
/// No machine of a lab has this last byte.
const NOBODY: u8 = 99;
const SOON: Duration = Duration::from_secs(10);
/// No server may lead unless the host answers.
const CHECK: &str = r#"<check><ping ident="gate"><to addr="gate.lab" interval="1s" timeout="1s"/></ping></check></service>"#;

/// Goal: with names for a member, a virtual address and a checker, a takeover and the restart of a daemon need no name server; a changed name
/// is a trouble until its remedy. Method: the members get a hosts file of the lab, and a name server that does not answer.
pub(super) fn host_names(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.ready()?;
    let site = arena.lab().site().directory();
    let directory = site.join(format!("names-{}", wait::boot_ns()));
    fs::create_dir(&directory)?;
    let (hosts, resolver) = (directory.join("hosts"), directory.join("resolv.conf"));
    let witness = arena.lab().server("w")?.node().host;
    let (first, second) = (address_v4(1, witness), address_v4(2, witness));
    let (shop, nobody) = (virtual_v4(), address_v4(1, NOBODY));
    fs::write(&hosts, format!("{shop} shop.lab\n{first} gate.lab w.lab\n"))?;
    let silent = format!("nameserver {nobody}\noptions timeout:1 attempts:1\n");
    fs::write(&resolver, silent)?;
    let (from_hosts, from_resolver) = (hosts.display(), resolver.display());
    let mount = format!(
        "mount --bind {from_hosts} /etc/hosts; mount --bind {from_resolver} /etc/resolv.conf"
    );
    everywhere(arena, &mount)?;

    let s1 = arena.cluster().skcli("s1")?;
    let set = |host: &str| {
        s1.run(&[
            "cluster",
            "set",
            "w",
            "--address",
            &format!("{host},{second}"),
        ])
    };
    let configure = |package: &str| s1.run(&["module", "config", "-m", MODULE, package]);
    let [plain, named] = ["plain", "named"].map(|name| directory.join(name).display().to_string());
    for package in [&plain, &named] {
        s1.run(&["module", "config", "-m", MODULE, "--export", package])?;
    }
    let file = Path::new(&named).join("conf/userconfig.xml");
    let text = fs::read_to_string(&file)?.replace(&format!("\"{shop}\""), "\"shop.lab\"");
    fs::write(&file, text.replace("</service>", CHECK))?;
    set("w.lab")?;
    let said = configure(&named)?;
    ensure!(said.contains(&format!("shop.lab is {shop}")), "{said}");
    let said = configure(&named)?;
    ensure!(said.contains("nothing changes"), "the same again: {said}");

    fs::write(&hosts, "")?;
    let figures = failover::primary_daemon_killed(arena)?;
    expect_changed(arena, &[])?;

    let moved = format!("{shop} shop.lab\n{second} gate.lab\n{nobody} w.lab\n");
    fs::write(&hosts, moved)?;
    expect_changed(arena, &["name_changed:app:gate.lab", "name_changed:w.lab"])?;
    let said = configure(&named)?;
    ensure!(said.contains(&format!("gate.lab is {second}")), "{said}");
    set(&first.to_string())?;
    expect_changed(arena, &[])?;

    configure(&plain)?;
    everywhere(arena, "umount --lazy /etc/hosts /etc/resolv.conf")?;
    Ok(figures)
}

fn everywhere(arena: &Arena, line: &str) -> anyhow::Result<()> {
    for member in MEMBERS {
        arena.lab().shell_within(member, line, SOON)?;
    }
    Ok(())
}

/// The check finds exactly these changed names.
fn expect_changed(arena: &Arena, expected: &[&str]) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli("s1")?;
    let done = skcli.try_run(&["cluster", "check", "--json"])?;
    let overview: Value = serde_json::from_str(&done.stdout).with_context(|| done.summary())?;
    let troubles = overview["troubles"].as_array().into_iter().flatten();
    let ids = troubles.filter_map(|each| each["id"].as_str());
    let mut ids: Vec<&str> = ids.filter(|id| id.starts_with("name_changed")).collect();
    ids.sort_unstable();
    ensure!(
        ids == expected,
        "{ids:?} instead of {expected:?}: {overview}"
    );
    Ok(())
}
