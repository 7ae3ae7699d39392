//! `skcli module ask` and `state -v`: what the scripts of a module tell.

use super::watching::named;
use crate::args::module::{Ask, State};
use crate::connection::{DaemonClient, answer};
use crate::failure::{FAILED, Failure};
use crate::output::Output;
use crate::render::{json, module as text};
use api::v1::{AskReply, AskRequest, ModuleStateRequest};
use serde_json::Value;

/// The daemon has ended a script within this time.
const SCRIPT_WAIT_S: u64 = 45;

pub(super) async fn ask(args: &Ask, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let reply = run(named(&args.name)?, &args.script, daemon).await?;
    output.answer(|| as_json(&reply), || as_text(&args.script, &reply))?;
    Ok(if reply.failure.is_empty() { 0 } else { FAILED })
}

pub(super) async fn verbose_state(
    args: &State,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let module = args.name.get().ok_or_else(|| {
        Failure::usage(
            "-v needs the name of one module",
            "skcli module status -v NAME",
        )
    })?;
    let told = match run(module.clone(), "state", daemon).await {
        // A member that cannot run the script, such as a witness, still knows the state.
        Err(Failure::Refused { explained, .. }) => AskReply {
            failure: if explained.why.is_empty() {
                explained.what
            } else {
                explained.why
            },
            ..AskReply::default()
        },
        told => told?,
    };
    let state = answer(
        0,
        daemon.module().await?.state(ModuleStateRequest { module }),
    )
    .await?;
    let both = || {
        let mut value = json::module(&state);
        value["script"] = as_json(&told);
        value
    };
    output.answer(both, || text::state(&state) + &as_text("state", &told))
}

async fn run(module: String, script: &str, daemon: &DaemonClient) -> Result<AskReply, Failure> {
    let script = script.to_owned();
    answer(
        SCRIPT_WAIT_S,
        daemon.module().await?.ask(AskRequest { module, script }),
    )
    .await
}

fn as_json(reply: &AskReply) -> Value {
    let failure = Some(&reply.failure).filter(|why| !why.is_empty());
    serde_json::json!({ "ran": reply.ran, "output": reply.output, "failure": failure })
}

fn as_text(script: &str, reply: &AskReply) -> String {
    if !reply.ran && !reply.failure.is_empty() {
        return format!("bin/{script} was not run: {}\n", reply.failure);
    }
    if !reply.ran {
        return format!("the module runs no script bin/{script}\n");
    }
    let failure =
        (!reply.failure.is_empty()).then(|| format!("{script} failed: {}", reply.failure));
    let lines = reply.output.lines().map(str::to_owned).chain(failure);
    lines.map(|line| line + "\n").collect()
}
