//! What a change risks for the clients of farm and light modules.

use consensus::state::{ClusterState, FarmRecord, ServerId, Wanted};

/// The risks of the change from `before` to `after`, as sentences.
pub(crate) fn farm_risks(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let mut risks = Vec::new();
    for (name, later) in &after.farms.records {
        let Some(earlier) = before.farm(name) else {
            continue;
        };
        let stops = |server: &ServerId| is_started(earlier, *server) && !is_started(later, *server);
        for server in earlier.outline().active.into_iter().filter(stops) {
            let server = before.name_of(server);
            risks.push(format!(
                "{name} stops on {server}: its open connections there are closed"
            ));
        }
        if has_taker(earlier) && !has_taker(later) && !later.is_light {
            risks.push(format!("no server takes new clients of {name} any more"));
        }
    }
    risks
}

fn is_started(farm: &FarmRecord, server: ServerId) -> bool {
    farm.servers
        .get(&server)
        .is_some_and(|each| each.wanted == Wanted::Started)
}

fn has_taker(farm: &FarmRecord) -> bool {
    farm.next.keys().any(|server| is_started(farm, *server))
}
