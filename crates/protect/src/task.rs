//! The work that the daemon runs in a child process, `sknode --task`, for itself or for the other server.
//!
//! Requests and responses are JSON. Servers of different releases exchange them, so a new field needs a default.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::accounts::Renumber;
use crate::address::{PlanAddress, RestoreAddresses, TakeAddresses};
use crate::application::Application;
use crate::audit::{Audit, Audited};
use crate::comparison::{Groups, ListGroups};
use crate::compose::lifecycle::{
    AdoptProjects, AdoptStack, GuardStack, ReleaseImages, ReleaseStack, ResumeStack, StartProjects,
    StartStack, StopProjects, StopStack,
};
use crate::compose::observation::{
    AuditStack, FindNeeds, ListMembers, ListProjects, ObserveStack, Project, StackState,
};
use crate::compose::standby::{Needs, PrepareStandby, Prepared};
use crate::databases::{Existing, FindExisting};
use crate::discovery::{AwaitStart, Discover, ListServices, ListUnits, Measure, Service};
use crate::fallback::starts::{JudgeStart, Start};
use crate::fallback::{ConcludeTrial, EndReversal, Fallback, FindFallback, Revert, StoreFallback};
use crate::farm::{FarmFiles, MarkLoaded, ObserveFarm, Reload};
use crate::files::saved::{ListSaved, RestoreSaved, Saved};
use crate::files::{
    Agree, Apply, Batch, BeginTransaction, CopyTask, ListContent, Listing, Local, ReadData,
    Recover, WriteData,
};
use crate::guard::Release;
use crate::guest::adoption::{AdoptGuest, ConvertGuest, ReleaseGuest};
use crate::guest::layout::{Layout, PlanGuest};
use crate::guest::lifecycle::{StartGuest, StopGuest};
use crate::guest::migration::{CancelMove, DiscardGuest, ExpectGuest, SendGuest};
use crate::guest::observation::{GuestSummary, ListGuests, Observation, ObserveGuest};
use crate::guest::requirements::CheckHost;
use crate::host_name::SetHostName;
use crate::host_settings::files::{Contents, ReadHostFiles};
use crate::host_settings::{
    ApplyHostSettings, FindHostSettings, ReadHostKeys, ReadHostSettings, Values,
};
use crate::inventory::{Inspect, Inventory, Summary, Survey};
use crate::logins::{ChangeLogins, Logins, ReadLogins};
use crate::profile::{Profile, TakeProfile};
use crate::standby::{Adjust, CheckStandby, OwnData, Vacate};
use crate::system::conversion::{AdoptSystem, ProveSystem, ReleaseSystem};
use crate::system::observation::{ObserveSystem, Observed};
use crate::system::plan::{self, PlanSystem};
use crate::system::requirements::CheckSystemHost;
use crate::system::runtime::{AwaitBoot, CheckAddedDirectories, InstallSystem};
use crate::{Error, Result};

/// The largest request or response.
pub const BYTES_MAX: usize = 64 << 20;

/// A request with the type of its response.
pub trait Task {
    /// What it returns.
    type Output: DeserializeOwned;

    /// The input of [`serve`].
    fn encode(self) -> Result<Vec<u8>>;

    /// Reads the output of [`serve`].
    fn decode(response: &[u8]) -> Result<Self::Output> {
        serde_json::from_slice(response).map_err(unreadable)?
    }
}

/// Gives a [`CopyTask`] the method that the other tasks have themselves.
trait RunsLocally: CopyTask + Sized {
    fn run(self, root: &Path) -> Result<Self::Output> {
        self.run_on(&Local(root))
    }
}

impl<T: CopyTask> RunsLocally for T {}

macro_rules! tasks {
    ($($task:ident -> $output:ty,)*) => {
        #[derive(Serialize, Deserialize)]
        enum Request {
            $($task($task),)*
        }

        $(impl Task for $task {
            type Output = $output;

            fn encode(self) -> Result<Vec<u8>> {
                encode(&Request::$task(self))
            }
        })*

        fn run(root: &Path, request: &[u8]) -> Result<Vec<u8>> {
            match serde_json::from_slice(request).map_err(unreadable)? {
                $(Request::$task(task) => encode::<Result<$output>>(&task.run(root)),)*
            }
        }
    };
}

tasks! {
    ListServices -> Vec<Service>,
    ListUnits -> Vec<String>,
    Discover -> Application,
    Measure -> Application,
    AwaitStart -> Vec<u16>,
    FindExisting -> Existing,
    Inspect -> Inventory,
    ListGroups -> Groups,
    Survey -> Summary,
    Audit -> Audited,
    FindFallback -> Option<Fallback>,
    StoreFallback -> (),
    EndReversal -> (),
    JudgeStart -> Start,
    Revert -> bool,
    ConcludeTrial -> (),
    ReadLogins -> Logins,
    ChangeLogins -> BTreeMap<String, String>,
    SetHostName -> Vec<String>,
    FindHostSettings -> Values,
    ReadHostSettings -> Values,
    ReadHostKeys -> BTreeMap<String, String>,
    ReadHostFiles -> Contents,
    ApplyHostSettings -> (),
    TakeProfile -> Profile,
    CheckStandby -> Vec<OwnData>,
    Vacate -> (),
    PlanAddress -> Option<std::net::Ipv4Addr>,
    TakeAddresses -> (),
    RestoreAddresses -> (),
    Adjust -> (),
    Renumber -> (),
    Release -> Option<String>,
    ObserveFarm -> FarmFiles,
    Reload -> bool,
    MarkLoaded -> (),
    ListContent -> Listing,
    Agree -> (),
    BeginTransaction -> u64,
    ReadData -> Batch,
    WriteData -> (),
    Apply -> (),
    Recover -> (),
    ListSaved -> Vec<Saved>,
    RestoreSaved -> Vec<PathBuf>,
    ListGuests -> Vec<GuestSummary>,
    PlanGuest -> Layout,
    CheckHost -> Vec<String>,
    AdoptGuest -> (),
    ConvertGuest -> (),
    ReleaseGuest -> Option<String>,
    StartGuest -> Vec<String>,
    StopGuest -> (),
    ObserveGuest -> Option<Observation>,
    ExpectGuest -> (),
    SendGuest -> (),
    DiscardGuest -> (),
    CancelMove -> bool,
    ListMembers -> Vec<String>,
    ListProjects -> Vec<Project>,
    PrepareStandby -> Prepared,
    AdoptStack -> (),
    AdoptProjects -> (),
    GuardStack -> (),
    StartStack -> Vec<String>,
    ResumeStack -> (),
    StopStack -> Vec<String>,
    StopProjects -> BTreeSet<String>,
    StartProjects -> Vec<String>,
    ObserveStack -> StackState,
    AuditStack -> Option<Error>,
    ReleaseImages -> (),
    FindNeeds -> Needs,
    ReleaseStack -> Option<String>,
    PlanSystem -> plan::Layout,
    CheckSystemHost -> (),
    CheckAddedDirectories -> (),
    AdoptSystem -> (),
    ProveSystem -> (),
    ReleaseSystem -> Option<String>,
    InstallSystem -> (),
    AwaitBoot -> (),
    ObserveSystem -> Observed,
}

/// Runs one request for the daemon whose root directory is `root`.
pub fn serve(root: &Path, request: &[u8]) -> Vec<u8> {
    run(root, request)
        .or_else(|error| encode::<Result<()>>(&Err(error)))
        .unwrap_or_default()
}

fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::new(error.to_string(), ""))
}

/// The message of serde may quote a secret.
fn unreadable(_: serde_json::Error) -> Error {
    Error::new(
        "a task exited without a result, or the servers run different releases",
        "skcli cluster status",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_request_is_served_and_an_unknown_one_is_not_quoted() {
        let root = tempfile::tempdir().unwrap();
        let sample =
            br#"{"FindExisting":{"directories":[],"creates":["data"],"units":["postgresql"]}}"#;
        assert_eq!(
            serve(root.path(), sample),
            br#"{"Ok":{"has_own_data":false,"conflict":null}}"#
        );
        let refused = Vacate::decode(&serve(root.path(), br#"{"swordfish":1}"#)).unwrap_err();
        assert!(!refused.why.contains("swordfish"));
    }
}
