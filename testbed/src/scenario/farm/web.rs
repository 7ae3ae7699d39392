//! The module `web`, made from the template `nginx-farm`. Each server answers with its name.

use crate::lab::topology::{virtual_v4, virtual_v6};
use crate::oracle::answers::AnswerCapture;
use crate::scenario::Arena;
use crate::wait;
use anyhow::{Context as _, ensure};
use module::Delivery;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
pub(super) const SOON: Duration = Duration::from_secs(20);

/// Makes the directory of a module as a person does.
pub(super) fn new_module(arena: &Arena, name: &str, template: &str) -> anyhow::Result<PathBuf> {
    let package = arena.lab().site().directory().join(name);
    skcli(
        arena,
        &format!(
            "module new {name} -o {} --template {template}",
            package.display()
        ),
    )?;
    Ok(package)
}

pub(super) fn package(arena: &Arena, delivery: Delivery) -> anyhow::Result<PathBuf> {
    let pages = arena.lab().data_path().join("www");
    let template = format!(
        "nginx-farm --set ADDRESS={} FILTER=on_port TYPE={delivery} DIR={}",
        virtual_v4(),
        pages.display()
    );
    let package = new_module(arena, "web", &template)?;
    edit(
        &package,
        "</virtual_interface>",
        &format!(
            "<virtual_addr addr=\"{}\"/></virtual_interface>",
            virtual_v6()
        ),
    )?;
    fs::write(
        package.join("conf/site.conf"),
        "return 200 \"<$hostname>\";\n",
    )?;
    Ok(package)
}

/// Replaces words in the configuration of a package.
pub(super) fn edit(package: &Path, old: &str, new: &str) -> anyhow::Result<()> {
    let path = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path)?;
    ensure!(text.contains(old), "the configuration lacks {old}");
    Ok(fs::write(path, text.replacen(old, new, 1))?)
}

/// Installs and starts the farm on these servers, and watches its answers from then on.
pub(super) fn start(
    arena: &Arena,
    package: &Path,
    servers: &[&str],
) -> anyhow::Result<AnswerCapture> {
    let capture = AnswerCapture::start(&arena.lab().switch_network()?)?;
    skcli(
        arena,
        &format!(
            "module install {} --servers {}",
            package.display(),
            servers.join(",")
        ),
    )?;
    skcli(arena, "module start web --all --wait 30")?;
    wait_shared_by(arena, servers)?;
    Ok(capture)
}

/// Types a command on s1.
pub(super) fn skcli(arena: &Arena, command: &str) -> anyhow::Result<String> {
    arena
        .cluster()
        .skcli("s1")?
        .run(&command.split(' ').collect::<Vec<_>>())
}

/// Waits until a command on `server` prints these words.
pub(super) fn wait_says(
    arena: &Arena,
    server: &str,
    command: &str,
    words: &str,
) -> anyhow::Result<()> {
    let (skcli, arguments) = (
        arena.cluster().skcli(server)?,
        command.split(' ').collect::<Vec<_>>(),
    );
    Ok(wait::until(
        &format!("\"{words}\" from {command}"),
        SOON,
        || {
            let said = skcli
                .try_run(&arguments)
                .map_err(|error| format!("{error:#}"))?
                .stdout;
            said.contains(words).then_some(()).ok_or(said)
        },
    )?)
}

/// Waits until these servers, and no others, have all buckets, and each of them knows it.
pub(super) fn wait_shared_by(arena: &Arena, servers: &[&str]) -> anyhow::Result<()> {
    let look = |asked: &&str| {
        let state = arena
            .cluster()
            .skcli(asked)?
            .json(&["farm", "state", "web"])?;
        let farm = &state["farms"][0];
        let shares = farm["groups"][0]["shares"]
            .as_array()
            .context("no shares")?;
        let fits = |share: &Value| {
            servers.iter().any(|server| share["server"] == *server) == (share["buckets"] != 0)
        };
        ensure!(
            shares.iter().all(fits) && farm["alarms"][0].is_null(),
            "{farm}"
        );
        Ok(())
    };
    Ok(wait::until(
        &format!("shares for {servers:?}"),
        SOON,
        || {
            servers
                .iter()
                .try_for_each(look)
                .map_err(|error| format!("{error:#}"))
        },
    )?)
}
