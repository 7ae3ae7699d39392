//! `skcli module checkers on|off`: whether the failover rules of a module act.
//!
//! Each server keeps the switch for itself.

use std::sync::Arc;

use api::peer::v1::{ControlRequest, Verb};
use api::plan::{Line, Plan};
use api::v1::{ChangeReply, SwitchCheckersRequest};
use consensus::state::Note;

use crate::agent::{CheckerSwitch, Request};
use crate::daemon::Daemon;
use crate::services::module::control::{numbered, run_on};
use crate::services::rpc::lookup::{require_member, require_module};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

const WHAT: &str = "the checkers were not switched on every server";

/// Switches the rules on all servers of the module.
pub(crate) async fn everywhere(
    daemon: &Arc<Daemon>,
    request: SwitchCheckersRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let record = require_module(&member, WHAT, &request.module).await?;
    let (verb, word) = match request.on {
        true => (Verb::CheckersOn, "on"),
        false => (Verb::CheckersOff, "off"),
    };
    let asked = record.hosts().map(|server| {
        let control = numbered(verb, &request.module, &request.author, request.dry_run);
        run_on(daemon, &member, server, control, WHAT)
    });
    let answers = futures_util::future::join_all(asked).await;
    let mut plan = Plan::default();
    let mut refused = None;
    for answer in answers {
        match answer {
            Ok(reply) => plan.extend(reply.into_plan()),
            Err(refusal) => refused = Some(refusal),
        }
    }
    if !request.dry_run && !plan.lines.is_empty() {
        let note = Note::new(
            &format!("checkers_{word}"),
            &[],
            format!("the failover rules were switched {word}"),
        );
        crate::services::access::note_on_module(&member, &record.name, &request.author, note);
    }
    if let Some(refusal) = refused {
        let refusal = refusal.after(&plan);
        return Err(refusal.next(format!("skcli module checkers {word} -m {}", record.name)));
    }
    if request.dry_run {
        plan.push(Line::risk(risk(request.on)));
    }
    Ok(ChangeReply::new(plan, record.epoch.0))
}

fn risk(on: bool) -> &'static str {
    match on {
        true => "a rule whose condition holds acts: skcli module rules",
        false => "a failure that only a checker detects triggers no action",
    }
}

/// Switches the rules on this server. Durable on return.
pub(crate) async fn here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let record = require_module(&member, WHAT, &request.module).await?;
    let is_off = request.verb() == Verb::CheckersOff;
    let word = if is_off {
        "off, no failover rule acts"
    } else {
        "on"
    };
    let said = format!("checkers of {} on {}: {word}", record.name, member.name());
    let reply = |line: Line| ChangeReply::new([line], record.epoch.0);
    if request.dry_run {
        return Ok(reply(Line::step(said)));
    }
    let directory = member
        .module_dir(&record.name)
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    blocking(move || CheckerSwitch::of(&directory).write(is_off))
        .await
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    tracing::info!(module = %record.name, author = request.author, "{said}");
    // An agent that begins later reads the file.
    if let Some(agent) = daemon.agent(&record.name)
        && !agent.ask(Request::SwitchCheckers { is_off })
        && !agent.has_ended()
    {
        return Err(Refusal::unavailable(
            WHAT,
            format!("the agent on {} is busy", member.name()),
        ));
    }
    Ok(reply(Line::info(said)))
}
