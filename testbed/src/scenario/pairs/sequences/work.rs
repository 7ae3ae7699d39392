//! Planned work on a connected pair: every command that changes a mirror, in any order, mixed with manual changes of stopped copies and
//! power cuts during commands. This part chooses, without I/O; [`super::worker`] performs.

use super::step::Server;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

/// The call of the API, and the arguments of `skcli`. The worker fills in `EPOCH`, `PACKAGE` and `SET`.
pub(super) type Command = (&'static str, &'static str);

pub(super) const STOP_ALL: Command = ("Module/Stop", "module stop app --all --wait 20");
const STOP: Command = ("Module/Stop", "module stop app --wait 20");
pub(super) const START_ALL: Command = ("Module/Start", "module start app --all --wait 3");
pub(super) const PRIM: Command = ("Module/Prim", "module prim app --wait 3");
const FORCE: Command = (
    "Module/Force",
    "module prim app --force --epoch EPOCH --reason sequence --wait 3",
);
pub(super) const CONFIGURE: Command = ("Module/Configure", "module config app PACKAGE");
pub(super) const INSTALL: Command = (
    "Module/Install",
    "module install PACKAGE -m app --servers s1,s2",
);
const UNINSTALL: Command = ("Module/Uninstall", "module uninstall app");
pub(super) const ADOPT: Command = ("Maintenance/Adopt", "module adopt app --accept-differences");
pub(super) const MODULE_BACK: Command = (
    "Maintenance/SetModule",
    "module maintenance off app --wait 3s",
);
pub(super) const SERVER_BACK: Command = ("Maintenance/SetServer", "node maintenance off --wait 3s");
const SERVER_AWAY: Command = ("Maintenance/SetServer", "node maintenance on --wait 10s");
pub(super) const UNSCHEDULE: Command = ("Maintenance/Backup", "module backup app --schedule none");
pub(super) const DISCARD: Command = (
    "Module/DiscardDiverged",
    "module diverged app --discard SET",
);

const STARTS: &[Command] = &[
    START_ALL,
    PRIM,
    PRIM,
    FORCE,
    SERVER_BACK,
    ("Module/Start", "module start app --wait 3"),
    ("Module/Second", "module second app --wait 3"),
];
const ADOPTIONS: &[Command] = &[
    ADOPT,
    ("Maintenance/Adopt", "module adopt app"),
    ("Module/Place", "module place app"),
];
const ROUTINE: &[Command] = &[
    MODULE_BACK,
    ("Maintenance/SetModule", "module maintenance on app"),
    ("Maintenance/Backup", "module backup app -- sleep 0.5"),
    (
        "Maintenance/Backup",
        "module backup app --schedule 0\t2\t29\t2\t* -- true",
    ),
    ("Maintenance/RunBackup", "module backup app"),
    ("Maintenance/CancelBackup", "module backup app --cancel"),
    ("Module/Restart", "module restart app --wait 10"),
    ("Module/Swap", "module switchover app --wait 10"),
    ("Module/Drill", "module drill app"),
    ("Module/Resync", "module resync app"),
    ("Module/Verify", "module verify app --repair"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::scenario) enum Action {
    /// It may be refused.
    Run(Server, Command),
    /// This server loses power so many milliseconds into the next command, and boots afterwards.
    CutDuringNext(Server, u64),
    /// Adds this directory to the package, or removes it.
    Toggle(&'static str),
    /// Skipped unless the module is stopped on that server.
    Change(Server, Manual),
}

/// Beside the module's first directory, and inside it.
pub(super) const FURTHER: [&str; 2] = ["reports", "app/log"];

/// What an operator does to a stopped copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::scenario) enum Manual {
    Restore,
    Empty,
    NewDisk,
    /// The same files in a new directory.
    Move,
}

/// Routine commands around one or two downtimes of a server or of both.
pub(super) fn draw(seed: u64, has_power_cuts: bool) -> Vec<Action> {
    let (random, mut actions) = (&mut StdRng::seed_from_u64(seed), Vec::new());
    for _ in 0..random.random_range(1..=2) {
        actions.extend(routine(random));
        actions.extend(downtime(random));
    }
    actions.extend(routine(random));
    if has_power_cuts && random.random() {
        let delay_ms = 1 << random.random_range(4..11);
        actions.insert(
            random.random_range(0..actions.len()),
            Action::CutDuringNext(pick(random, &Server::BOTH), delay_ms),
        );
    }
    actions
}

fn routine(random: &mut StdRng) -> Vec<Action> {
    match random.random_range(0..4) {
        0 => change_of_directories(random),
        count => (1..count).map(|_| any_of(random, ROUTINE)).collect(),
    }
}

fn downtime(random: &mut StdRng) -> Vec<Action> {
    let mut actions = vec![any_of(random, &[STOP_ALL, STOP, SERVER_AWAY])];
    actions.extend(random.random_bool(0.6).then(|| any_of(random, &[STOP_ALL])));
    let (server, manual) = (
        pick(random, &Server::BOTH),
        pick(
            random,
            &[
                Manual::Restore,
                Manual::Empty,
                Manual::NewDisk,
                Manual::Move,
            ],
        ),
    );
    let mut jobs = [
        (
            0.8,
            vec![
                Action::Change(server, manual),
                Action::Run(server, pick(random, ADOPTIONS)),
            ],
        ),
        (0.2, vec![Action::Change(server.peer(), Manual::Restore)]),
        (0.6, change_of_directories(random)),
        (
            0.2,
            vec![any_of(random, &[UNINSTALL]), any_of(random, &[INSTALL])],
        ),
    ];
    jobs.shuffle(random);
    actions.extend(
        jobs.into_iter()
            .filter(|(chance, _)| random.random_bool(*chance))
            .flat_map(|it| it.1),
    );
    actions.extend([any_of(random, STARTS), any_of(random, STARTS)]);
    actions
}

fn change_of_directories(random: &mut StdRng) -> Vec<Action> {
    vec![
        Action::Toggle(pick(random, &FURTHER)),
        any_of(random, &[CONFIGURE]),
    ]
}

fn any_of(random: &mut StdRng, commands: &[Command]) -> Action {
    Action::Run(pick(random, &Server::BOTH), pick(random, commands))
}

fn pick<T: Copy>(random: &mut StdRng, all: &[T]) -> T {
    *all.choose(random).expect("no list is empty")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The other calls of the administration API, by the reason for which planned work does not draw them.
    const NOT_DRAWN: &[(&str, &str)] = &[
        (
            "they only read",
            "Cluster/State Cluster/StateWithVersions Cluster/Plan Cluster/UpgradeProgress Cluster/Events Cluster/TiebreakerState \
            Module/Configuration Module/List Module/State Module/Diverged Module/Log Module/Explain Module/Ask Maintenance/ShowBackup Protection/ListServices Protection/Coverage \
            Protection/ListSaved",
        ),
        (
            "they concern farms",
            "Farm/State Farm/Explain Farm/Drain Farm/Traffic",
        ),
        (
            "they are steps of their own",
            "Cluster/Seize Cluster/SetTiebreaker Cluster/UnsetTiebreaker",
        ),
        (
            "they change no copy and no role",
            "Cluster/CreateToken Cluster/Renew Cluster/TestTiebreaker Module/Note Module/SwitchCheckers Module/SwitchClass Module/CountFailures",
        ),
        (
            "they only cause stops, restarts and switchovers, which are drawn",
            "Cluster/Upgrade Maintenance/SetLease Module/SetResource",
        ),
        (
            "a sequence keeps its members; see scenario/membership.rs",
            "Cluster/Init Cluster/Join Cluster/Leave Cluster/Remove Cluster/Set",
        ),
        (
            "they need booted systems; see tests/lab/long/protect",
            "Protection/Protect Protection/Unprotect Protection/MatchServers Protection/RestoreFiles Module/DisableUnits",
        ),
        (
            "it needs a guest of libvirt; see tests/lab/long/vm",
            "Protection/CancelMove",
        ),
        (
            "it changes the copies through Module/Configure, which is drawn",
            "Protection/AddPaths",
        ),
        (
            "it needs dpkg; see tests/lab/long/updates.rs",
            "Maintenance/BeginPackageUpdate",
        ),
    ];

    #[test]
    fn every_call_is_drawn_or_listed_with_a_reason() {
        let (mut calls, mut service) = (BTreeSet::new(), String::new());
        for file in std::fs::read_dir(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../crates/api/proto/sidekick/admin/v1"
        ))
        .unwrap()
        {
            for line in std::fs::read_to_string(file.unwrap().path())
                .unwrap()
                .lines()
            {
                match Vec::from_iter(line.trim().split([' ', '(']))[..] {
                    ["service", name, ..] => service = name.to_owned(),
                    ["rpc", name, ..] => _ = calls.insert(format!("{service}/{name}")),
                    _ => {}
                }
            }
        }
        let drawn = (0..100)
            .flat_map(|seed| draw(seed, true))
            .filter_map(|action| match action {
                Action::Run(_, (call, _)) => Some(call),
                _ => None,
            });
        let listed = NOT_DRAWN
            .iter()
            .flat_map(|(_, calls)| calls.split_whitespace());
        // The worker discards the saved sets after it has read them.
        let known = BTreeSet::from_iter(drawn.chain(listed).chain([DISCARD.0]).map(str::to_owned));
        assert_eq!(
            &calls ^ &known,
            BTreeSet::new(),
            "draw these calls, or list them in NOT_DRAWN"
        );
    }
}
