//! Takes one step, or has the daemon check it by the same call with `dry_run`.

use super::file::Lease;
use super::plan::{Step, choose_copy};
use super::wish::Wish;
use super::{Run, machine, stopped};
use crate::author::author;
use crate::connection::{CONFIGURE_WAIT_S, PACKAGE_WAIT_S, answer};
use crate::failure::Failure;
use crate::verbs::cluster::until_left;
use api::v1::{
    ConfigureRequest, CreateTokenRequest, DisableUnitsRequest, InitRequest, InstallRequest,
    JoinRequest, LeaseProfile, LeaveRequest, ModuleRequest,
};

const JOIN_WAIT_S: u64 = 60;
/// The servers race for a store, which may be far away.
const TIEBREAKER_WAIT_S: u64 = 600;
/// A database may take minutes to stop, on each server.
const UNITS_WAIT_S: u64 = 900;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Real,
    /// Before the first change of a real run.
    Check,
    /// `--dry-run`. It also refuses for a later step that the daemon cannot check yet.
    Show,
}

impl Run<'_> {
    /// Returns what the daemon wants the operator to know.
    pub(super) async fn perform(&self, step: &Step, mode: Mode) -> Result<Vec<String>, Failure> {
        let (daemon, dry_run) = (self.daemon, mode != Mode::Real);
        match step {
            Step::MakeDirectory(_) | Step::Disable { .. } | Step::Dissolve if dry_run => {}
            Step::MakeDirectory(path) => machine::create_directory(path)?,
            Step::Disable { unit, stops } => {
                let is_replaced = self.goal.wishes.iter().any(|it| it.replaced.contains(unit));
                machine::disable(unit, *stops, is_replaced)?;
            }
            Step::Found => return self.found(dry_run).await,
            Step::Dissolve => self.dissolve().await?,
            Step::Join { address, .. } => {
                let request = JoinRequest {
                    address: address.clone(),
                    shared_secret: self.secret.text()?,
                    server: self.goal.me.clone(),
                    addresses: self.own_addresses(),
                    author: author(),
                    dry_run,
                    ..JoinRequest::default()
                };
                let reply = answer(JOIN_WAIT_S, daemon.cluster().await?.join(request)).await?;
                return Ok([reply.plan, reply.notices].concat());
            }
            Step::Invite(name) => {
                self.invite(name, dry_run).await?;
            }
            Step::SetTiebreaker => {
                if let Some(wanted) = &self.goal.description.tiebreaker {
                    let (mut cluster, mut request) =
                        (daemon.cluster().await?, wanted.request(author()));
                    request.dry_run = dry_run;
                    return Ok(answer(TIEBREAKER_WAIT_S, cluster.set_tiebreaker(request))
                        .await?
                        .lines);
                }
            }
            Step::Install(module) => {
                let wish = self.wish(module);
                let request = InstallRequest {
                    takes_address: false,
                    module: module.clone(),
                    package: wish.package.clone().into(),
                    servers: wish.servers.clone(),
                    makes_directories: true,
                    author: author(),
                    dry_run,
                };
                let reply = answer(PACKAGE_WAIT_S, daemon.module().await?.install(request)).await?;
                if mode == Mode::Show && wish.starts && reply.both_have_files {
                    let why = format!(
                        "both servers have files in the directory of {module}, so a real run installs it but does not start it"
                    );
                    return Err(stopped(
                        tonic::Code::FailedPrecondition,
                        &why,
                        &choose_copy(module),
                    ));
                }
                return Ok([reply.plan, reply.notices].concat());
            }
            Step::Configure { module, .. } => {
                let request = ConfigureRequest {
                    module: module.clone(),
                    package: self.wish(module).package.clone().into(),
                    author: author(),
                    dry_run,
                    ..ConfigureRequest::default()
                };
                let mut client = daemon.module().await?;
                return Ok(answer(CONFIGURE_WAIT_S, client.configure(request))
                    .await?
                    .lines);
            }
            Step::Start { module, units } => return self.start(module, units, dry_run).await,
            Step::Protect(_)
            | Step::AddPaths(_)
            | Step::ScheduleDrill(_)
            | Step::ScheduleBackup(_)
            | Step::PutUser(_)
            | Step::PutChannel(_) => {
                return self.perform_for_site(step, dry_run).await;
            }
            Step::Wait(_) | Step::LeaveTo(_) | Step::Refuse { .. } => {}
        }
        Ok(Vec::new())
    }

    /// The units are stopped only when the daemon would start the module.
    async fn start(
        &self,
        module: &str,
        units: &[String],
        dry_run: bool,
    ) -> Result<Vec<String>, Failure> {
        let (mut client, mut lines) = (self.daemon.module().await?, Vec::new());
        let start = |dry_run| ModuleRequest {
            module: module.to_owned(),
            server: "*".to_owned(),
            chooses_first_primary: true,
            author: author(),
            dry_run,
            ..ModuleRequest::default()
        };
        if !units.is_empty() {
            answer(PACKAGE_WAIT_S, client.start(start(true))).await?;
            let request = DisableUnitsRequest {
                module: module.to_owned(),
                units: units.to_vec(),
                author: author(),
                dry_run,
            };
            lines = answer(UNITS_WAIT_S, client.disable_units(request))
                .await?
                .lines;
        }
        lines.extend(
            answer(PACKAGE_WAIT_S, client.start(start(dry_run)))
                .await?
                .lines,
        );
        Ok(lines)
    }

    async fn found(&self, dry_run: bool) -> Result<Vec<String>, Failure> {
        let description = &self.goal.description;
        if description.machines().count() > 1 {
            // Without it the cluster would be made, and closed to the others.
            self.secret.text()?;
        }
        let lease = match description.lease {
            None | Some(Lease::Default) => LeaseProfile::Default,
            Some(Lease::Fast) => LeaseProfile::Fast,
            Some(Lease::Wide) => LeaseProfile::Wide,
        };
        let request = InitRequest {
            cluster: description.cluster.clone(),
            server: self.goal.me.clone(),
            addresses: self.own_addresses(),
            lease: lease.into(),
            author: author(),
            dry_run,
        };
        let reply = answer(JOIN_WAIT_S, self.daemon.cluster().await?.init(request)).await?;
        Ok(reply.plan)
    }

    async fn dissolve(&self) -> Result<(), Failure> {
        let request = LeaveRequest {
            alone: true,
            dry_run: false,
            author: author(),
        };
        answer(0, self.daemon.cluster().await?.leave(request)).await?;
        until_left(self.daemon).await
    }

    /// Returns false when the machine is invited already.
    pub(super) async fn invite(&self, name: &str, dry_run: bool) -> Result<bool, Failure> {
        let witness = self.goal.description.witness.as_ref();
        let request = CreateTokenRequest {
            witness: witness.is_some_and(|witness| witness.name == name),
            shared_secret: self.secret.text()?,
            invited: name.to_owned(),
            author: author(),
            dry_run,
            ..CreateTokenRequest::default()
        };
        let reply = answer(0, self.daemon.cluster().await?.create_token(request)).await?;
        Ok(reply.expires_at_unix_s != 0)
    }

    fn own_addresses(&self) -> Vec<String> {
        let machines = self.goal.description.machines();
        machines
            .filter(|it| it.name == self.goal.me)
            .flat_map(|it| it.addresses())
            .map(|address| machine::with_port(address))
            .collect()
    }

    fn wish(&self, module: &str) -> &Wish {
        let found = self.goal.wishes.iter().find(|wish| wish.name == module);
        found.expect("a step names only modules of the file")
    }
}
