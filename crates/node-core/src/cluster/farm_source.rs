//! The server whose settings and content the other servers of a farm follow (`<match follow="on">`).
//!
//! The source is a member's number, not its name. So a replacement, which has only the application's defaults, never becomes the source.

use std::collections::BTreeSet;

use consensus::state::{ClusterState, ModuleName, ServerId};
use serde::{Deserialize, Serialize};

use super::maintenance::{JsonDocument as _, Maintenance};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FarmSource {
    /// It may have left the cluster.
    pub server: ServerId,
    /// The servers that have received the files at least once.
    pub matched: BTreeSet<ServerId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<Rejected>,
}

/// Settings that have failed on a server. Only an operator tries them again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rejected {
    /// Their keyed digest.
    pub settings: String,
    pub why: String,
    pub next: String,
}

impl FarmSource {
    pub fn of(state: &ClusterState, module: &ModuleName) -> Option<FarmSource> {
        let installation = state.farm(module)?.installation;
        Maintenance::of(state).farm_sources.remove(&installation)
    }
}

/// Whether `server` must not start the application yet, because it would serve its defaults.
pub fn is_held(state: &ClusterState, module: &ModuleName, server: ServerId) -> bool {
    FarmSource::of(state, module).is_some_and(|it| !it.matched.contains(&server))
}

#[test]
fn the_entry_of_0_4_is_read() {
    let stored = r#"{"farm_sources":{"9":{"server":1,"matched":[1,2],"rejected":{"settings":"5f","why":"","next":""}}},"restricted_witness":3}"#;
    let read: Maintenance = serde_json::from_str(stored).unwrap();
    assert_eq!(
        read.farm_sources[&9].matched,
        [ServerId(1), ServerId(2)].into()
    );
    assert_eq!(read.restricted_witness, Some(ServerId(3)));
}
