//! Turns the record and the configuration of a farm into the table and the rules of its filter, and decides what a server must tell the
//! cluster (R15).
//!
//! Group 0 of the filter decides who answers ARP and ping. The groups of the configuration follow it.

use consensus::state::command::{ConfirmRevoked, SetPresence};
use consensus::state::{BucketBits, Command, Deal, FarmRecord, Presence, ServerId};
use farm_filter::{
    BUCKETS, BucketSet, GroupTable, Mac, Protocol, Rule, Rules, Slot, Spread, Table,
};
use module::{Balancing, BalancingRule};

/// The weights of the server with this name, one for each group of the filter.
pub fn powers_of(balancing: Option<&Balancing>, server: &str) -> Vec<u32> {
    let groups = balancing.iter().flat_map(|balancing| &balancing.groups);
    [1].into_iter()
        .chain(groups.map(|group| group.power_of(server)))
        .collect()
}

/// The rules of the filter, in the order of the configuration.
pub fn rules_of(farm: &FarmRecord, balancing: &Balancing) -> Rules {
    let groups = (1..).zip(&balancing.groups);
    let rules = groups
        .flat_map(|(number, group)| group.rules.iter().map(move |rule| rule_of(rule, number)));
    Rules {
        addresses: farm.settings.addresses.clone(),
        rules: rules.collect(),
        key: farm.key,
    }
}

/// A rule of the configuration as the filter takes it.
pub fn rule_of(rule: &BalancingRule, group: u8) -> Rule {
    Rule {
        address: rule.address,
        port: rule.port,
        protocol: match rule.protocol {
            module::Protocol::Tcp => Protocol::Tcp,
            module::Protocol::Udp => Protocol::Udp,
        },
        spread: match rule.spread {
            module::Spread::OnAddr => Spread::OnAddr,
            module::Spread::OnPort => Spread::OnPort,
            module::Spread::OnIpId => Spread::OnIpId,
        },
        group,
    }
}

/// The table that every server derives from this record.
pub fn table_of(farm: &FarmRecord) -> Table {
    let groups = farm
        .servers
        .values()
        .map(|each| each.share.powers.len())
        .max();
    // A filter takes a packet from one of these for one that was passed on already. A server that does not serve is a client like any other.
    let macs = farm
        .servers
        .iter()
        .filter(|(id, each)| farm.is_served_by(**id) || !each.stragglers.is_empty())
        .filter_map(|(_, each)| Some((each.share.slot, Mac(each.mac?))));
    Table {
        groups: (0..groups.unwrap_or(0))
            .map(|group| group_of(farm, group))
            .collect(),
        macs: macs.collect(),
    }
}

/// The owners and the stragglers of one group of the filter.
pub fn group_of(farm: &FarmRecord, group: usize) -> GroupTable {
    let granted = dealt(&farm.granted, group);
    let owners = owners_of(farm, group);
    let stragglers = farm.servers.values().map(|server| {
        let slot = server.share.slot;
        let told = BucketSet::from_words(server.stragglers.get(group).copied().unwrap_or_default());
        // A server may have connections in any bucket that it is losing.
        let may_have = |bucket: &usize| told.contains(*bucket) || granted[*bucket] == Some(slot);
        let foreign = (0..BUCKETS).filter(|bucket| owners[*bucket] != Some(slot));
        (slot, foreign.filter(may_have).collect::<BucketSet>())
    });
    GroupTable {
        stragglers: stragglers
            .filter(|(_, buckets)| !buckets.is_empty())
            .collect(),
        owners,
    }
}

/// A revoked bucket has no owner.
fn owners_of(farm: &FarmRecord, group: usize) -> [Option<Slot>; BUCKETS] {
    let (granted, next) = (dealt(&farm.granted, group), dealt(&farm.next, group));
    std::array::from_fn(|bucket| granted[bucket].filter(|owner| next[bucket] == Some(*owner)))
}

fn dealt(deal: &Deal, group: usize) -> [Option<Slot>; BUCKETS] {
    let powers = deal
        .values()
        .filter_map(|share| Some((share.slot, *share.powers.get(group)?)));
    farm_filter::deal(&powers.collect::<Vec<_>>())
}

/// The proposal that puts the offer of `me` on record; `None` when it is there.
pub fn offer(
    farm: &FarmRecord,
    me: ServerId,
    presence: Presence,
    mac: Option<Mac>,
) -> Option<Command> {
    let (known, mac) = (farm.servers.get(&me)?, mac.map(|mac| mac.0));
    let has_other_mac = presence != Presence::Absent && mac.is_some() && mac != known.mac;
    let set = SetPresence {
        module: farm.name.clone(),
        epoch: farm.epoch,
        server: me,
        presence,
        mac,
    };
    (known.presence != presence || has_other_mac).then_some(Command::SetPresence(set))
}

/// True while the other servers wait to hear in which buckets `me` has connections.
pub fn owes_confirmation(farm: &FarmRecord, me: ServerId) -> bool {
    farm.unconfirmed.contains(&me)
        || farm
            .servers
            .get(&me)
            .is_some_and(|each| !each.stragglers.is_empty())
}

/// The confirmation of a server whose filter has the table of `farm`, and connections in the buckets `used` of each group. `None` when it
/// would say nothing new.
pub fn confirmation(farm: &FarmRecord, me: ServerId, used: &[BucketSet]) -> Option<Command> {
    let known = farm.servers.get(&me)?;
    let foreign = |(group, used): (usize, &BucketSet)| {
        // New clients of the revoked buckets wait for this, and most groups are not in use.
        if used.is_empty() {
            return BucketBits::default();
        }
        let owners = owners_of(farm, group);
        let is_foreign =
            |bucket: &usize| used.contains(*bucket) && owners[*bucket] != Some(known.share.slot);
        (0..BUCKETS)
            .filter(is_foreign)
            .collect::<BucketSet>()
            .to_words()
    };
    let mut stragglers: Vec<BucketBits> = used.iter().enumerate().map(foreign).collect();
    while stragglers
        .pop_if(|last| *last == BucketBits::default())
        .is_some()
    {}
    let is_news = farm.unconfirmed.contains(&me) || stragglers != known.stragglers;
    let confirm = ConfirmRevoked {
        module: farm.name.clone(),
        epoch: farm.epoch,
        server: me,
        stragglers,
    };
    is_news.then_some(Command::ConfirmRevoked(confirm))
}

#[cfg(test)]
pub(super) mod tests;
