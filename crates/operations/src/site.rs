//! Everything that an operation can do to the servers and the cluster.

use api::plan::Plan;
use api::refusal::Refusal;
use api::v1::InstallRequest;
use consensus::state::{Note, ServerId};
use module::Configuration;
use node_core::cluster::operation::{Failure, Operation, View};
use protect::compose::Stack;
use protect::compose::standby::Needs;
use protect::task::Task;

/// The cluster, as the operation on one module sees it. A call that has failed may have taken effect, and each can be repeated.
#[expect(async_fn_in_trait, reason = "no caller is generic over a Send future")]
pub trait Site {
    /// The accounts and settings that an operator has approved for a server.
    type Settings;

    /// The name of a member.
    fn name_of(&self, server: ServerId) -> String;
    /// Reads everything that is committed, from the side of `server`.
    async fn view(&self, server: ServerId) -> Result<View, Refusal>;
    /// That of the installed module.
    async fn configuration(&self) -> Result<Configuration, Refusal>;
    /// Stores `plan` as this member's.
    async fn store(&self, plan: &Operation) -> Result<(), Refusal>;
    /// Records why the stored plan has not continued.
    async fn stall(&self, failure: Failure) -> Result<(), Refusal>;
    /// Removes the stored plan, and adds `note` to the history.
    async fn remove(&self, note: Option<Note>) -> Result<(), Refusal>;
    /// Runs `task` on `server`.
    async fn run<T: Task>(&self, server: ServerId, task: T) -> Result<T::Output, Refusal>;
    /// Does something to the module on `server`. Returns lines for the operator.
    async fn call(&self, server: ServerId, call: Call<Self::Settings>) -> Result<Plan, Refusal>;
}

/// A command for a module, or a copy from this server to another one.
pub enum Call<Settings> {
    /// `skcli module install`.
    Install(InstallRequest),
    /// `skcli module uninstall`.
    Uninstall,
    /// `skcli module promote`.
    Promote,
    /// `skcli module second`.
    Follow,
    /// `skcli module start`.
    Start,
    /// `skcli module stop`.
    Stop {
        /// How long it waits for the end; 0 means not at all.
        wait_s: u64,
    },
    /// Waits until the application runs as a mirror.
    AwaitPrimary {
        /// It fails at the first problem.
        is_strict: bool,
    },
    /// Waits until the application runs in a farm, and fails if it does not start.
    AwaitFarm,
    /// Fails unless the server has its copy of the data.
    RequireCopy,
    /// Copies accounts and settings, and enables these units.
    CopySettings(Settings, Vec<String>),
    /// Copies the logins of people.
    CopyLogins,
    /// Copies the images of containers.
    CopyImages(Stack, Needs),
    /// Copies the content of a farm.
    CopyContent,
    /// Records the server as the source of a farm, and that these others run with its files.
    RecordSource(Vec<ServerId>),
    /// `skcli module match --from`, with this source.
    Match(ServerId),
}
