use consensus::state::command::{
    AddMember, CreateToken, InstallFarm, ReconfigureFarm, ServerStarted, SetDrained,
};
use consensus::state::{
    ClusterState, FarmSettings, Incarnation, MemberKind, PackageHash, Proposal,
};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::story::{S1, S2, Story, member};

pub(crate) const SERVERS: [ServerId; 3] = [S1, S2, ServerId(4)];

/// Three servers that apply the log when they like, and whose proposals arrive late, twice or never.
struct Farm {
    state: ClusterState,
    /// The buckets in which the filter of each server takes new clients.
    open: [BucketSet; 3],
    sent: Vec<Command>,
}

impl Farm {
    fn new() -> Farm {
        let (mut story, token) = (Story::mirrored(), [4; 32]);
        story.apply(Command::CreateToken(CreateToken {
            token,
            witness: false,
            expires_at_unix_s: 1 << 40,
        }));
        story.apply(Command::AddMember(AddMember {
            token,
            member: member(4, "s3", MemberKind::Server),
        }));
        story.apply(Command::InstallFarm(InstallFarm {
            name: "web".parse().unwrap(),
            is_light: false,
            key: [1; 16],
            settings: FarmSettings {
                package: PackageHash([1; 32]),
                addresses: vec![[10, 0, 0, 100].into()],
                heart_timeout_ms: None,
            },
            powers: SERVERS.map(|server| (server, vec![1])).into(),
        }));
        Farm {
            state: story.state,
            open: Default::default(),
            sent: Vec::new(),
        }
    }

    fn record(&self) -> FarmRecord {
        self.state.farms.records.values().next().unwrap().clone()
    }

    fn commit(&mut self, command: Command) {
        let proposal = Proposal {
            command,
            author: String::new(),
            evidence: String::new(),
            at_unix_ms: 0,
        };
        let _refused_when_late = self.state.apply(100, &proposal);
    }

    /// The server catches up, and returns its next proposal.
    fn look(&mut self, index: usize, presence: Presence) -> Option<Command> {
        let (farm, me) = (self.record(), SERVERS[index]);
        let (owners, slot) = (group_of(&farm, 0).owners, farm.servers[&me].share.slot);
        self.open[index] = (0..BUCKETS)
            .filter(|bucket| owners[*bucket] == Some(slot))
            .collect();
        offer(&farm, me, presence, None).or_else(|| confirmation(&farm, me, &[]))
    }

    fn step(&mut self, random: &mut StdRng) {
        let index = random.random_range(0..3);
        let (server, farm) = (SERVERS[index], self.record());
        let command = match random.random_range(0..20) {
            0 => {
                self.open[index] = BucketSet::default();
                let incarnation = Incarnation(self.state.members[&server].incarnation.0 + 1);
                Some(Command::ServerStarted(ServerStarted {
                    server,
                    incarnation,
                }))
            }
            1 => Some(Command::SetDrained(SetDrained {
                server,
                is_drained: index > 0 && random.random(),
            })),
            2 => Some(Command::ReconfigureFarm(ReconfigureFarm {
                name: farm.name,
                epoch: farm.epoch,
                settings: farm.settings,
                changes_layout: false,
                powers: [(server, vec![random.random_range(1..5)])].into(),
            })),
            3..6 => self.sent.choose(random).cloned(),
            6 => self.look(index, Presence::Absent),
            7 => self.look(index, Presence::Finishing),
            _ => self.look(index, Presence::Taking),
        };
        let Some(command) = command else { return };
        let is_of_server = matches!(
            command,
            Command::SetPresence(_) | Command::ConfirmRevoked(_)
        );
        if is_of_server {
            self.sent.truncate(3);
            self.sent.insert(0, command.clone());
        }
        if !is_of_server || random.random_bool(0.7) {
            self.commit(command);
        }
    }

    fn takers(&self) -> impl Iterator<Item = usize> {
        (0..BUCKETS).map(|bucket| {
            self.open
                .iter()
                .filter(|open| open.contains(bucket))
                .count()
        })
    }
}

/// Goal (R15): no bucket is ever open on two servers, and each is open on one when the faults are over.
#[test]
fn no_bucket_has_two_owners_however_servers_lag() {
    for seed in 0..40 {
        let (mut farm, mut random) = (Farm::new(), StdRng::seed_from_u64(seed));
        for step in 0..150 {
            farm.step(&mut random);
            assert!(
                farm.takers().all(|count| count <= 1),
                "seed {seed}, step {step}"
            );
        }
        for index in (0..3).cycle().take(9) {
            if let Some(command) = farm.look(index, Presence::Taking) {
                farm.commit(command);
            }
        }
        assert!(farm.takers().all(|count| count == 1), "seed {seed}");
    }
}

/// Goal: the weights that `docs/reference/farms.md` names for a chain give all clients to the first server that lives.
#[test]
fn steep_weights_make_a_chain() {
    for [first, second, third] in [[0, 1, 2], [2, 1, 0], [1, 15, 7]] {
        let chain = [(first, 900_000_000), (second, 30_000), (third, 1)];
        for living in [&chain[..], &chain[1..], &chain[2..]] {
            assert_eq!(farm_filter::deal(living), [Some(living[0].0); BUCKETS]);
        }
    }
}

/// A farm whose three servers take clients.
pub(crate) fn serving() -> FarmRecord {
    let mut farm = Farm::new().record();
    for (id, server) in &mut farm.servers {
        (server.presence, server.mac) = (Presence::Taking, Some([server.share.slot; 6]));
        farm.next.insert(*id, server.share.clone());
    }
    farm
}

/// Goal: the packets of a server on which the module is stopped are passed on like those of any client.
#[test]
fn regression_a_server_that_does_not_serve_is_a_client() {
    let mut farm = serving();
    let mut offer = |server, presence| farm.servers.get_mut(&server).unwrap().presence = presence;
    offer(S1, Presence::Absent);
    offer(S2, Presence::Finishing);
    let slots: Vec<Slot> = table_of(&farm)
        .macs
        .into_iter()
        .map(|(slot, _)| slot)
        .collect();
    assert_eq!(slots, [1, 2]);
}
