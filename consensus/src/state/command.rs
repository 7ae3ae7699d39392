//! Members propose commands: facts and wishes. [`super::ClusterState::apply`] decides about each.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::documents::Note;
use super::farm::{BucketBits, FarmSettings, Presence};
use super::ids::{Epoch, Incarnation, MemberName, ModuleName, PackageHash, ServerId};
use super::members::{ClusterInfo, NewMember, Round};
use super::mirror::{AckMode, Wanted};
use super::third_vote::Tiebreaker;

/// Longest reason of a person, in characters.
pub const REASON_MAX: usize = 500;

/// An entry of the log: a command, who made it and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The command.
    pub command: Command,
    /// The author: a member, or a person at a member.
    pub author: String,
    /// Why, as a sentence.
    pub evidence: String,
    /// The author's wall clock, for display and for the expiry of tokens: applying reads no clock.
    pub at_unix_ms: u64,
}

/// Why a primary steps down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepDownReason {
    /// It was stopped: the application has ended, everything is acknowledged and on both disks, the mount is gone.
    Stopped,
    /// The application failed too often here; the copy is whole, stopped as cleanly as with `Stopped`.
    ApplicationFailed,
    /// Its own disk failed: its copy is no longer whole (R11).
    DiskFailed,
}

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            StepDownReason::Stopped => "it was stopped",
            StepDownReason::ApplicationFailed => "the application failed there",
            StepDownReason::DiskFailed => "its disk failed",
        })
    }
}

/// A command, as members propose it. A command that changes roles names the epoch that it was made for (R1).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// See [`InitCluster`].
    InitCluster(InitCluster),
    /// See [`CreateToken`].
    CreateToken(CreateToken),
    /// See [`AddMember`].
    AddMember(AddMember),
    /// See [`SetCertificate`].
    SetCertificate(SetCertificate),
    /// See [`RemoveMember`].
    RemoveMember(RemoveMember),
    /// See [`ServerStarted`].
    ServerStarted(ServerStarted),
    /// See [`Declare`].
    Declare(Declare),
    /// See [`Withdraw`].
    Withdraw(Withdraw),
    /// See [`InstallModule`].
    InstallModule(InstallModule),
    /// See [`ReconfigureModule`].
    ReconfigureModule(ReconfigureModule),
    /// See [`UninstallModule`].
    UninstallModule(UninstallModule),
    /// See [`SetWanted`].
    SetWanted(SetWanted),
    /// See [`ClaimFirst`].
    ClaimFirst(ClaimFirst),
    /// See [`DropSecondary`].
    DropSecondary(DropSecondary),
    /// See [`AddSecondary`].
    AddSecondary(AddSecondary),
    /// See [`Switchover`].
    Switchover(Switchover),
    /// See [`StepDown`].
    StepDown(StepDown),
    /// See [`TakeOver`].
    TakeOver(TakeOver),
    /// See [`Force`].
    Force(Force),
    /// See [`DiscardDiverged`].
    DiscardDiverged(DiscardDiverged),
    /// See [`ApplicationStarted`].
    ApplicationStarted(ApplicationStarted),
    /// See [`ForgetMember`].
    ForgetMember(ForgetMember),
    /// See [`ReplaceMember`].
    ReplaceMember(ReplaceMember),
    /// See [`PlaceCopy`].
    PlaceCopy(PlaceCopy),
    /// See [`ChangeMember`].
    ChangeMember(ChangeMember),
    /// See [`SettleVoters`].
    SettleVoters(SettleVoters),
    /// See [`InstallFarm`].
    InstallFarm(InstallFarm),
    /// See [`ReconfigureFarm`].
    ReconfigureFarm(ReconfigureFarm),
    /// See [`SetPresence`].
    SetPresence(SetPresence),
    /// See [`ConfirmRevoked`].
    ConfirmRevoked(ConfirmRevoked),
    /// See [`SetDrained`].
    SetDrained(SetDrained),
    /// See [`WriteDocument`].
    WriteDocument(WriteDocument),
    /// See [`NoteOnModule`].
    NoteOnModule(NoteOnModule),
    /// See [`SetTiebreaker`].
    SetTiebreaker(SetTiebreaker),
    /// See [`TakeVote`].
    TakeVote(TakeVote),
    /// See [`ReturnVote`].
    ReturnVote(ReturnVote),
    /// See [`SeizeVote`].
    SeizeVote(SeizeVote),
    /// See [`Rejoin`].
    Rejoin(Rejoin),
    /// See [`ChangeDirectories`].
    ChangeDirectories(ChangeDirectories),
    /// The same while the source serves as the only copy in sync. Release 0.4 cannot read it.
    ChangeServedDirectories(ChangeDirectories),
}

/// The first entry of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitCluster {
    /// The cluster's identity.
    pub info: ClusterInfo,
    /// The server that creates it; it becomes number 1.
    pub first: NewMember,
}

/// Let one new member in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    /// SHA-256 of the secret.
    pub token: [u8; 32],
    /// For a witness; otherwise for a server.
    pub witness: bool,
    /// Not valid from this second on.
    pub expires_at_unix_s: u64,
}

/// A new member joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddMember {
    /// SHA-256 of the secret it showed.
    pub token: [u8; 32],
    /// How it introduces itself.
    pub member: NewMember,
}

/// A member has a new certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCertificate {
    /// Whose.
    pub server: ServerId,
    /// SHA-256 of its DER.
    pub certificate: [u8; 32],
}

/// A member leaves for good; its number is never used again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveMember {
    /// Who leaves.
    pub server: ServerId,
}

/// Proposed by each member at the start of its daemon, before it does anything else: all its sessions are over,
/// and nothing its former run proposed counts any more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStarted {
    /// Who started.
    pub server: ServerId,
    /// The new run.
    pub incarnation: Incarnation,
}

/// A voter has not heard a member for longer than any lease it granted can last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declare {
    /// The voter.
    pub voter: ServerId,
    /// The opinion this is.
    pub round: Round,
    /// The silent member.
    pub server: ServerId,
    /// Which run of it.
    pub incarnation: Incarnation,
    /// The observation of the voter.
    pub evidence: String,
}

/// A voter hears the member again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdraw {
    /// The voter.
    pub voter: ServerId,
    /// The newest opinion that ends.
    pub round: Round,
    /// The member that is heard.
    pub server: ServerId,
}

/// A new mirror module on two servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallModule {
    /// Its name.
    pub name: ModuleName,
    /// The two servers.
    pub servers: [ServerId; 2],
    /// Its package.
    pub package: PackageHash,
    /// When the secondary's answer counts.
    pub ack: AckMode,
    /// The replicated directories.
    pub directories: Vec<String>,
    /// The virtual addresses.
    pub addresses: Vec<IpAddr>,
    /// As [`super::MirrorRecord::heart_timeout_ms`].
    pub heart_timeout_ms: Option<u32>,
}

/// A new configuration for a module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReconfigureModule {
    /// Its name.
    pub name: ModuleName,
    /// Its package.
    pub package: PackageHash,
    /// When the secondary's answer counts.
    pub ack: AckMode,
    /// The replicated directories; a [`Command::ReconfigureModule`] changes them only while the module is stopped.
    pub directories: Vec<String>,
    /// The virtual addresses.
    pub addresses: Vec<IpAddr>,
    /// As [`super::MirrorRecord::heart_timeout_ms`].
    pub heart_timeout_ms: Option<u32>,
}

/// A new configuration that adds or removes directories and keeps others. Unlike after a [`ReconfigureModule`], which releases before 0.4
/// use for this, both servers still have a copy, so either can be forced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeDirectories {
    /// The configuration.
    pub configuration: ReconfigureModule,
    /// The server with the files of the added directories. If both copies are in sync, only this one stays so.
    pub source: ServerId,
}

/// Forget a module that is stopped everywhere. Its files stay where they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UninstallModule {
    /// Its name.
    pub name: ModuleName,
}

/// People want a module started or stopped on a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetWanted {
    /// The module.
    pub module: ModuleName,
    /// Where.
    pub server: ServerId,
    /// What.
    pub wanted: Wanted,
}

/// A person says whose copy leads: at the first start, or when nobody leads and the copy is whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimFirst {
    /// The module.
    pub module: ModuleName,
    /// The epoch seen.
    pub epoch: Epoch,
    /// The server that shall lead.
    pub server: ServerId,
}

/// The primary goes on without the other copy (R4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropSecondary {
    /// The module.
    pub module: ModuleName,
    /// The epoch of its tenure.
    pub epoch: Epoch,
    /// The primary, who proposes.
    pub primary: ServerId,
    /// The secondary that is dropped.
    pub server: ServerId,
}

/// The primary has brought the other copy into lock-step (R10).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddSecondary {
    /// The module.
    pub module: ModuleName,
    /// The epoch of its tenure.
    pub epoch: Epoch,
    /// The primary, who proposes.
    pub primary: ServerId,
    /// The server whose copy is whole.
    pub server: ServerId,
}

/// Planned change of roles: `from` has stopped its application, drained and unmounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switchover {
    /// The module.
    pub module: ModuleName,
    /// The epoch of its tenure.
    pub epoch: Epoch,
    /// The primary, who proposes.
    pub from: ServerId,
    /// The next primary.
    pub to: ServerId,
}

/// The primary has stopped leading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDown {
    /// The module.
    pub module: ModuleName,
    /// The epoch of its tenure.
    pub epoch: Epoch,
    /// The primary, who proposes.
    pub server: ServerId,
    /// Why.
    pub reason: StepDownReason,
}

/// Nobody leads and this server's copy is whole: it offers itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOver {
    /// The module.
    pub module: ModuleName,
    /// The epoch seen.
    pub epoch: Epoch,
    /// The server that offers itself.
    pub server: ServerId,
}

/// A person gives the module to a copy that lacks acknowledged writes (R6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Force {
    /// The module.
    pub module: ModuleName,
    /// The epoch the person saw and typed.
    pub epoch: Epoch,
    /// The server that shall lead.
    pub server: ServerId,
    /// Why, in the person's words.
    pub reason: String,
}

/// A person gives up what was, or would be, set aside of a copy that a force left behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardDiverged {
    /// The module.
    pub module: ModuleName,
    /// Whose copy.
    pub server: ServerId,
    /// The epoch of the force that left it behind.
    pub since: Epoch,
}

/// The application runs on the primary: the end of what a change of roles cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplicationStarted {
    /// The module.
    pub module: ModuleName,
    /// The epoch of the tenure when it began.
    pub epoch: Epoch,
    /// The primary, who proposes.
    pub server: ServerId,
    /// Milliseconds from the moment it learned of its role.
    pub after_ms: u64,
}

/// A member that is down is gone for good. Its number is never used again, and its copies are given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetMember {
    /// The member that is gone.
    pub server: ServerId,
    /// Also where its copy is the only whole one: the writes that are nowhere else are lost.
    pub accept_loss: bool,
}

/// A new member takes the place of one that is down and gone for good, and gets its copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceMember {
    /// SHA-256 of the secret it showed.
    pub token: [u8; 32],
    /// How it introduces itself; the name may be that of the one that is gone.
    pub member: NewMember,
    /// The member that is gone.
    pub replaces: ServerId,
    /// As in `ForgetMember`.
    pub accept_loss: bool,
}

/// A server gets the copy of a module whose second place is vacant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceCopy {
    /// The module.
    pub module: ModuleName,
    /// Where the copy shall be.
    pub server: ServerId,
}

/// A member has another name, or other addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeMember {
    /// Whose.
    pub server: ServerId,
    /// Its name from now on.
    pub name: MemberName,
    /// Where it listens from now on.
    pub addresses: Vec<SocketAddr>,
}

/// No lease rests on a replaced set of voters any more: a majority of each has applied the replacement for longer
/// than any lease lasts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettleVoters {
    /// The newest replacement that was waited for.
    pub replaced_at: u64,
}

/// A new farm or light module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallFarm {
    /// Its name.
    pub name: ModuleName,
    /// As [`super::FarmRecord::is_light`].
    pub is_light: bool,
    /// Random bytes for [`super::FarmRecord::key`].
    pub key: [u8; 16],
    /// Its configuration.
    pub settings: FarmSettings,
    /// Its servers, with their weight in each group.
    pub powers: BTreeMap<ServerId, Vec<u32>>,
}

/// A new configuration, other weights or one more server for a farm or light module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReconfigureFarm {
    /// Its name.
    pub name: ModuleName,
    /// The epoch seen.
    pub epoch: Epoch,
    /// Its configuration from now on.
    pub settings: FarmSettings,
    /// The filter would sort packets differently. That is possible only while the module is stopped.
    pub changes_layout: bool,
    /// The weights of its servers. A server that the module lacks is added.
    pub powers: BTreeMap<ServerId, Vec<u32>>,
}

/// A server says what it offers to the clients of a farm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPresence {
    /// The module.
    pub module: ModuleName,
    /// The epoch seen.
    pub epoch: Epoch,
    /// The server, who proposes.
    pub server: ServerId,
    /// Its offer from now on.
    pub presence: Presence,
    /// The hardware address of the interface with its filter.
    pub mac: Option<[u8; 6]>,
}

/// The filter of a server takes no new clients in the buckets that an epoch revokes (R15).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmRevoked {
    /// The module.
    pub module: ModuleName,
    /// The epoch whose table the filter has.
    pub epoch: Epoch,
    /// The server, who proposes.
    pub server: ServerId,
    /// As [`super::FarmServer::stragglers`].
    pub stragglers: Vec<BucketBits>,
}

/// An operator keeps new clients of all farms away from a server, or lets them come again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDrained {
    /// The server.
    pub server: ServerId,
    /// It takes no new clients from now on.
    pub is_drained: bool,
}

/// The effect of a command that was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accepted {
    /// The state changed.
    Done,
    /// It was so already.
    Unchanged,
    /// A member was added under this number.
    MemberAdded(ServerId),
}

/// Replaces a document, unless somebody has done so since its author read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteDocument {
    /// The document.
    pub name: String,
    /// The version that the author has read; 0: there was none.
    pub replaces: u64,
    /// The new content.
    pub content: Vec<u8>,
    /// What the history says of it.
    pub note: Option<Note>,
}

/// Records something that was done to a module and has left its record as it was, such as a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteOnModule {
    /// The module.
    pub module: ModuleName,
    /// What was done.
    pub note: Note,
}

/// A pair gets a tie-breaker, another one, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTiebreaker {
    /// The tie-breaker from now on.
    pub tiebreaker: Option<Tiebreaker>,
}

/// The tie-breaker has given the third vote to this server (R20).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeVote {
    /// The server, who proposes.
    pub server: ServerId,
    /// Which of its takes this is.
    pub take: Round,
    /// As [`super::ThirdVote::set_at`], for the tie-breaker that was asked.
    pub set_at: u64,
}

/// The server does not use the third vote any more. Whoever applies this has all that it committed alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReturnVote {
    /// The server, who proposes.
    pub server: ServerId,
    /// The newest take that ends.
    pub take: Round,
    /// As in [`TakeVote`].
    pub set_at: u64,
    /// The newest record of the store that ends.
    pub record: u64,
}

/// A person says that the other server is switched off, so that this one decides alone (R21).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeizeVote {
    /// The server that is left.
    pub server: ServerId,
    /// Why, in the person's words.
    pub reason: String,
}

impl SeizeVote {
    /// The `reason` of a takeover that a daemon makes because its data wins a split (R22). It is a reserved value rather than a field, so
    /// that earlier releases can read the entry.
    pub const BY_PRECEDENCE: &str = "sidekick:precedence";
}

/// A server has given up its own log for this one, and says what it may have done by that log (R21).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejoin {
    /// The server, who proposes.
    pub server: ServerId,
    /// The run that gave the log up.
    pub run: Incarnation,
    /// The highest epoch of that log. Its copies refuse older ones for ever.
    pub epoch: Epoch,
    /// The mirror modules in which that log never left it as the only whole copy, so that it has no writes of its own.
    pub without_own_writes: BTreeSet<ModuleName>,
}
