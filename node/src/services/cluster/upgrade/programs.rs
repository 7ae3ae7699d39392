//! Which program each member runs, and which one it has on its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use api::peer::v1::reporter_client::ReporterClient;
use api::peer::v1::{ProgramReply, ProgramRequest};
use consensus::state::ServerId;
use tonic::Status;

use crate::daemon::Daemon;
use crate::daemon::program::{VERSION, replacement};
use crate::member::Member;
use crate::services::observer::dial;
use crate::services::rpc::refusal::{Refusal, chain};

/// `cluster state` shows no version of a member that takes longer.
const GLANCE_DEADLINE: Duration = Duration::from_millis(300);
/// More than the two programs that a member may run for its answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(25);

/// The answer of this member.
pub(in crate::services) async fn own(daemon: &Daemon, request: ProgramRequest) -> ProgramReply {
    let found = replacement().await;
    let boot_failure = if request.before_reboot {
        daemon
            .systemd()
            .control(&["is-enabled"], &["sidekick"])
            .await
            .err()
            .map(|it| it.to_string())
    } else {
        None
    };
    ProgramReply {
        version: VERSION.to_owned(),
        failure: found.clone().err(),
        on_disk: found.ok().flatten(),
        boot_failure,
    }
}

async fn ask(
    daemon: &Daemon,
    member: &Member,
    server: ServerId,
    before_reboot: bool,
    deadline: Duration,
) -> Result<ProgramReply, Status> {
    let request = ProgramRequest { before_reboot };
    let asked = async {
        match server == member.id() {
            true => Ok(own(daemon, request).await),
            false => ask_other(member, server, request).await,
        }
    };
    let answer = tokio::time::timeout(deadline, asked).await;
    answer.unwrap_or_else(|_| Err(Status::unavailable("it does not respond")))
}

async fn ask_other(
    member: &Member,
    server: ServerId,
    request: ProgramRequest,
) -> Result<ProgramReply, Status> {
    let channel = dial(member, server).await;
    let channel = channel.map_err(|error| Status::unavailable(chain(error)))?;
    let mut client = ReporterClient::new(channel);
    let reply = client.read_program(request).await;
    reply.map(tonic::Response::into_inner)
}

/// Call it before proposing an entry that the previous release would apply in another way, or could not read. That concerns a witness too.
pub(in crate::services) async fn require_upgraded(
    member: &Member,
    what: &str,
) -> Result<(), Refusal> {
    let state = member.state();
    for other in state
        .members
        .values()
        .filter(|other| other.id != member.id())
    {
        let asked = ask_other(member, other.id, ProgramRequest::default());
        let reply = match other.is_down {
            true => None,
            false => tokio::time::timeout(ANSWER_DEADLINE, asked).await.ok(),
        };
        let (name, previous) = (&other.name, api::release::PREVIOUS);
        let (why, next) = match reply.and_then(Result::ok) {
            Some(reply) if !reply.version.starts_with(&format!("{previous}.")) => continue,
            Some(_) => ("runs", "skcli cluster upgrade"),
            None => ("does not respond, and may run", "skcli cluster status"),
        };
        let why = format!("{name} {why} release {previous}, which cannot do that");
        return Err(Refusal::not_now(what, why).next(next));
    }
    Ok(())
}

/// The programs of this member and of those that it hears, by their numbers.
pub(in crate::services) async fn at_a_glance(
    daemon: &Daemon,
    member: &Member,
) -> BTreeMap<u64, ProgramReply> {
    let status = member.consensus.status();
    // Two members without a vote may exchange no heartbeats, so only a known silence counts.
    let is_silent = |server: ServerId| {
        let lans = status.heard.iter().filter(|((from, _), _)| *from == server);
        let ages = lans.map(|(_, age)| age.unwrap_or(Duration::MAX));
        ages.min() > Some(member.lease_length_max())
    };
    let servers: Vec<ServerId> = status
        .state
        .members
        .values()
        .filter(|each| each.id == member.id() || (!each.is_down && !is_silent(each.id)))
        .map(|each| each.id)
        .collect();
    let asked = servers.into_iter().map(|server| async move {
        let program = ask(daemon, member, server, false, GLANCE_DEADLINE).await;
        Some((server.0, program.ok()?))
    });
    let answers = futures_util::future::join_all(asked).await;
    answers.into_iter().flatten().collect()
}

/// The program of `server`, if that member would come back from a restart and take up the plan.
pub(super) async fn fit(
    daemon: &Daemon,
    member: &Member,
    server: ServerId,
    reboots: bool,
    what: &str,
) -> Result<ProgramReply, Refusal> {
    let name = member.name_of(server);
    let program = ask(daemon, member, server, reboots, ANSWER_DEADLINE)
        .await
        .map_err(|error| Refusal::passed_on(what, &name, &error).next("skcli cluster status"))?;
    if let Some(why) = &program.failure {
        let why = format!("the program installed on {name} does not run: {why}");
        return Err(Refusal::not_now(what, why).next(format!("reinstall the package on {name}")));
    }
    if let Some(why) = &program.boot_failure {
        let why = format!("the daemon of {name} would not start after a reboot: {why}");
        return Err(
            Refusal::not_now(what, why).next(format!("on {name}: systemctl enable sidekick"))
        );
    }
    Ok(program)
}

/// `releases` has each version that a member runs or has installed, with the name of that member. Any two of them may meet.
pub(super) fn require_neighbours(releases: &[(String, String)], what: &str) -> Result<(), Refusal> {
    for (version, name) in releases {
        for (other, other_name) in releases {
            if let Some(release) = api::release::skipped_between(version, other) {
                let why = format!(
                    "{name} has release {version} and {other_name} has {other}, but a cluster upgrades one release at a time"
                );
                return Err(Refusal::not_now(what, why).next(format!(
                    "install release {release} on every member, then: skcli cluster upgrade"
                )));
            }
        }
    }
    Ok(())
}

#[test]
fn an_upgrade_skips_no_release() {
    let check = |versions: &[&str]| {
        let releases = versions
            .iter()
            .map(|version| (version.to_string(), "s1".to_owned()));
        require_neighbours(&Vec::from_iter(releases), "")
    };
    assert!(check(&["0.4.0", "0.5.0", "0.4.1"]).is_ok());
    let refusal = check(&["0.5.0", "0.6.0", "0.4.0"]).unwrap_err();
    assert!(refusal.next_command().starts_with("install release 0.5 "));
}
