//! Virtual addresses of the module that somebody configured on this server by hand, or in its network configuration.
//!
//! Nobody would remove such an address when this server fails, and next to the primary's it gives the address two owners. So the agent
//! removes it while the module has a primary, as fencing does (R8), and reports it. Without a primary the address stays, because an
//! operator may be running the service by hand.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use consensus::state::{ClusterState, ModuleName};
use fs_mirror::tick::until_tick;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::member::Member;
use crate::shell::addresses::{
    AddressError, AddressTrouble, Removed, Urgency, ask_for_announcement, remove_configured,
};
use crate::shell::blocking::blocking;

/// Time between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long `skcli` shows that an address was removed; the log keeps it.
const TOLD_FOR: Duration = Duration::from_secs(600);

/// Looks after such addresses until it is dropped.
pub(crate) struct StrayVips {
    found: watch::Receiver<Option<(Instant, AddressTrouble)>>,
    task: JoinHandle<()>,
}

impl StrayVips {
    /// Begins to look for the addresses that `module` has on record.
    pub(crate) fn watch(member: Arc<Member>, module: ModuleName) -> StrayVips {
        let (tell, found) = watch::channel(None);
        let task = tokio::spawn(async move {
            let mut look_at = Instant::now();
            loop {
                tokio::time::sleep_until(look_at).await;
                look_at = Instant::now() + until_tick(LOOK_EVERY);
                let removable = removable(&member.state(), &module);
                if removable.is_empty() {
                    continue;
                }
                match remove(&module, removable).await {
                    Some(trouble) => {
                        tell.send_replace(Some((Instant::now(), trouble)));
                    }
                    None => tell.send_modify(forget_unless_mended),
                }
            }
        });
        StrayVips { found, task }
    }

    /// The trouble that operators should see.
    pub(crate) fn trouble(&self) -> Option<AddressTrouble> {
        let found = self.found.borrow();
        let (at, trouble) = found.as_ref()?;
        (at.elapsed() < TOLD_FOR).then(|| trouble.clone())
    }
}

impl Drop for StrayVips {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Clears an error of an earlier look, because this look succeeded.
fn forget_unless_mended(found: &mut Option<(Instant, AddressTrouble)>) {
    found.take_if(|(_, trouble)| trouble.urgency != Urgency::Mended);
}

/// The module's addresses, while it has a primary. An address of a member is never removed, whatever a module says.
fn removable(state: &ClusterState, module: &ModuleName) -> Vec<IpAddr> {
    let is_of_member = |ip: &IpAddr| {
        let mut members = state.members.values().flat_map(|member| &member.addresses);
        members.any(|address| address.ip() == *ip)
    };
    let record = state.modules.get(module);
    let record = record.filter(|record| record.primary.is_some());
    let addresses = record.into_iter().flat_map(|record| &record.addresses);
    addresses.copied().filter(|ip| !is_of_member(ip)).collect()
}

/// The modules share one list of addresses, because its cost grows with their number. After an error each one lists them itself.
async fn may_be_configured(addresses: &[IpAddr]) -> bool {
    static LAST: tokio::sync::Mutex<Option<(Instant, Vec<IpAddr>)>> =
        tokio::sync::Mutex::const_new(None);
    let mut last = LAST.lock().await;
    if last
        .as_ref()
        .is_none_or(|(at, _)| at.elapsed() >= LOOK_EVERY / 2)
    {
        let listed = blocking(|| host_net::Netlink::open()?.addresses()).await;
        *last = listed.ok().map(|all| {
            (
                Instant::now(),
                all.iter()
                    .filter(|it| it.is_permanent)
                    .map(|it| it.ip)
                    .collect(),
            )
        });
    }
    last.as_ref()
        .is_none_or(|(_, permanent)| addresses.iter().any(|it| permanent.contains(it)))
}

async fn remove(module: &ModuleName, addresses: Vec<IpAddr>) -> Option<AddressTrouble> {
    if !may_be_configured(&addresses).await {
        return None;
    }
    let removed = match blocking(move || remove_and_tell(&addresses)).await {
        Ok(removed) => removed,
        Err(error) => {
            let error = format!("{:#}", anyhow::Error::new(error));
            return Some(AddressTrouble {
                text: format!(
                    "an address of the module may be configured here outside the module: {error}"
                ),
                urgency: Urgency::Lasting,
            });
        }
    };
    let Removed { ip, interface } = removed.into_iter().next()?;
    let text = format!(
        "{ip} was configured on {interface} outside the module and is removed: delete it from the network configuration of this server"
    );
    tracing::warn!(%module, "{text}");
    Some(AddressTrouble {
        text,
        urgency: Urgency::Mended,
    })
}

fn remove_and_tell(addresses: &[IpAddr]) -> Result<Vec<Removed>, AddressError> {
    let removed = remove_configured(addresses)?;
    for each in &removed {
        if let Err(error) = ask_for_announcement(each) {
            tracing::debug!(address = %each.ip, %error, "could not announce the address to the neighbours again");
        }
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use consensus::state::{Incarnation, MemberKind, ServerId};

    use super::*;
    use crate::services::story::record;

    const ME: ServerId = ServerId(1);

    fn member(address: &str) -> consensus::state::Member {
        consensus::state::Member {
            id: ME,
            name: "s1".parse().unwrap(),
            kind: MemberKind::Server,
            addresses: vec![address.parse().unwrap()],
            certificate: [0; 32],
            incarnation: Incarnation(1),
            is_down: false,
        }
    }

    /// Goal: after `module config` the agent that runs removes the new addresses, and leaves the former ones to whoever configured them.
    #[test]
    fn regression_addresses_by_hand_follow_the_configuration() {
        let mut state = ClusterState::default();
        state.members.insert(ME, member("10.0.0.1:9453"));
        let module = record(7, Some(ME), &[ME]).name;
        let mut removable_with = |primary, addresses: &[&str]| -> Vec<String> {
            let mut record = record(7, primary, &[ME]);
            record.addresses = addresses.iter().map(|ip| ip.parse().unwrap()).collect();
            state.modules.insert(module.clone(), record);
            let removable = removable(&state, &module);
            removable.iter().map(IpAddr::to_string).collect()
        };
        assert!(removable_with(Some(ME), &[]).is_empty());
        assert_eq!(removable_with(Some(ME), &["10.0.0.50"]), ["10.0.0.50"]);
        let changed = ["10.0.0.51", "10.0.0.1"];
        assert_eq!(removable_with(Some(ME), &changed), ["10.0.0.51"]);
        assert!(removable_with(None, &changed).is_empty());
    }
}
