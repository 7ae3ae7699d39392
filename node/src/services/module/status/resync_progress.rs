//! The progress of a reintegration in the words of the API.

use api::v1::ReintegrationReply;
use fs_mirror::{ResyncLimit, ResyncPhase};

use crate::core::replication::resync_progress::ShownProgress;
use crate::services::rpc::arguments::millis;

pub(crate) fn reply(shown: ShownProgress) -> ReintegrationReply {
    let reached = shown.reached;
    let phase = match reached.phase {
        ResyncPhase::Examining => "examining",
        ResyncPhase::Listing => "listing",
        ResyncPhase::Comparing => "comparing",
        ResyncPhase::Finishing => "syncing",
        ResyncPhase::Done => "done",
    };
    let is_cut = shown.interruptions > 0 && !shown.has_stream && reached.phase != ResyncPhase::Done;
    let limited_by = match shown.limit {
        Some(ResyncLimit::Bandwidth) => "reiallowedbw",
        Some(ResyncLimit::Peer) => "peer",
        Some(ResyncLimit::Reading) => "reading",
        None if is_cut => "no_stream",
        None => "",
    };
    ReintegrationReply {
        phase: phase.to_owned(),
        from_journals: (reached.phase > ResyncPhase::Examining).then_some(reached.is_from_journals),
        percent: shown.percent,
        time_left_ms: shown.time_left.map(millis),
        names_listed: reached.entries,
        files_total: reached.files_total,
        files_done: reached.files_done,
        limited_by: limited_by.to_owned(),
        interruptions: shown.interruptions,
    }
}
