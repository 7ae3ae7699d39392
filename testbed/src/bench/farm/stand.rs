//! A lab of bare servers, and the ways in which one of them can hold the virtual address.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use farm_filter::{
    Delivery, Filter, Hook, HookChoice, Mac, Protocol, Rule, Rules, Settings, Spread,
};
use farm_filter::{GroupTable, Slot, Table, deal};

use crate::lab::namespaces::NetworkHandle;
use crate::lab::topology::virtual_v4;
use crate::lab::{Lab, Topology};

pub(super) const PORT: u16 = 80;
pub(super) const DEADLINE: Duration = Duration::from_secs(20);
/// `-m cluster` reaches all servers through a multicast MAC.
pub(super) const CLUSTER_MAC: Mac = Mac([1, 0, 0x5e, 0, 1, 1]);

pub(super) struct FarmStand {
    pub(super) lab: Lab,
}

/// Equal shares for these slots.
pub(super) fn table(slots: &[Slot]) -> Table {
    let powers: Vec<_> = slots.iter().map(|slot| (*slot, 1)).collect();
    let group = GroupTable {
        owners: deal(&powers),
        stragglers: Vec::new(),
    };
    Table {
        groups: vec![group],
        macs: Vec::new(),
    }
}

impl FarmStand {
    /// The first of the machines `s1` to `s6` and `w`.
    pub(super) fn new(servers: usize) -> anyhow::Result<FarmStand> {
        let mut topology = Topology::seven();
        topology.nodes.truncate(servers);
        Ok(FarmStand {
            lab: Lab::up(topology)?,
        })
    }

    pub(super) fn sh(&self, place: &str, script: &str) -> anyhow::Result<String> {
        self.lab.shell_within(place, script, DEADLINE)
    }

    pub(super) fn network(&self, server: &str) -> anyhow::Result<NetworkHandle> {
        NetworkHandle::of(
            self.lab
                .server(server)?
                .init_pid()
                .context("the server has no power")?,
        )
    }

    pub(super) fn hold_plainly(&self, server: &str) -> anyhow::Result<()> {
        self.sh(server, &format!("ip address add {} dev lo", virtual_v4()))
            .map(drop)
    }

    /// Node 1, 2 or 3 of three. One inverted rule would not do, because it lets untracked packets in on every node.
    pub(super) fn hold_with_iptables(&self, server: &str, node: u8) -> anyhow::Result<()> {
        self.hold_plainly(server)?;
        let script = format!(
            "ip maddress add {CLUSTER_MAC} dev lan1
            iptables -t mangle -A PREROUTING -d {0} -j MARK --set-mark 1 \
            -m cluster --cluster-total-nodes 3 --cluster-local-node {node} --cluster-hash-seed 1
            iptables -t mangle -A PREROUTING -d {0} -m mark ! --mark 1 -j DROP",
            virtual_v4()
        );
        self.sh(server, &script).map(drop)
    }

    /// TCP is spread by address, because `-m cluster` can do nothing else.
    pub(super) fn hold_with_filter(
        &self,
        server: &str,
        slot: Slot,
        hook: HookChoice,
    ) -> anyhow::Result<Filter> {
        let rule = |protocol, spread| Rule {
            address: None,
            port: Some(PORT),
            protocol,
            spread,
            group: 0,
        };
        let settings = Settings {
            name: "bench".to_owned(),
            interface: "lan1".to_owned(),
            virtual_mac: Mac::virtual_for(virtual_v4()),
            delivery: Delivery::Flooded,
            slot,
            rules: Rules {
                addresses: vec![virtual_v4()],
                rules: vec![
                    rule(Protocol::Tcp, Spread::OnAddr),
                    rule(Protocol::Udp, Spread::OnPort),
                ],
                key: [1; 16],
            },
            run_dir: self.lab.root(server),
        };
        let filter = self
            .network(server)?
            .within(|| Ok(Filter::attach_with(settings, hook)?))?;
        ensure!(
            hook != HookChoice::Xdp || filter.hook() == Hook::Xdp,
            "the hook is {}",
            filter.hook()
        );
        filter.set_table(&table(&[0, 1, 2]));
        filter.set_lease(u64::MAX);
        Ok(filter)
    }
}
