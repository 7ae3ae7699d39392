//! Classes of processes that scripts switch, and the count of failures.

use super::watching::{named, no_module};
use crate::args::calling::calling_module;
use crate::args::errd::{Errd, Failures};
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::{FAILED, Failure};
use crate::output::Output;
use crate::render::errd as text;
use api::v1::{CountFailuresRequest, Counting, SwitchClassRequest};

pub(super) async fn errd(
    args: &Errd,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (module, class) = args.get(calling_module());
    let switched = class.clone().filter(|_| args.action != "list");
    let request = SwitchClassRequest {
        module: module.ok_or_else(no_module)?,
        class: switched.unwrap_or_default(),
        enable: args.action == "enable",
        dry_run: args.dry_run,
        author: author(),
    };
    let mut reply = answer(0, daemon.module().await?.switch_class(request)).await?;
    if !reply.plan.is_empty() {
        return output.planned(&reply.plan);
    }
    if let Some(name) = &class {
        reply.classes.retain(|class| class.name == *name);
    }
    output.answer(
        || text::classes_json(&reply.classes),
        || text::classes(&reply.classes),
    )
}

/// Scripts read the exit code.
pub(super) async fn failures(
    args: &Failures,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let counting = match (args.add, args.reset) {
        (true, _) => Counting::Add,
        (false, true) => Counting::Reset,
        (false, false) => Counting::Check,
    };
    let request = CountFailuresRequest {
        module: named(&args.name)?,
        counting: counting.into(),
        dry_run: args.dry_run,
        author: args.by.clone().unwrap_or_else(author),
    };
    let reply = answer(0, daemon.module().await?.count_failures(request)).await?;
    if !reply.plan.is_empty() {
        return output.planned(&reply.plan);
    }
    output.answer(|| text::failures_json(&reply), || text::failures(&reply))?;
    Ok(if reply.failures > reply.failures_max {
        FAILED
    } else {
        0
    })
}
