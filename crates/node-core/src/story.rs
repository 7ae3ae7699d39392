//! A cluster state that the real `apply` made, for the tests of this crate and of the daemon.

#![allow(dead_code, reason = "each of the two crates uses a part")]

use std::collections::{BTreeMap, BTreeSet};

use consensus::state::command::{
    AddMember, AddSecondary, ChangeMember, ClaimFirst, CreateToken, InitCluster, InstallModule,
    RemoveMember, ServerStarted, SetTiebreaker, SetWanted,
};
use consensus::state::{
    AckMode, ClusterInfo, ClusterState, Command, Epoch, EventId, Incarnation, MemberKind,
    MirrorRecord, NewMember, PackageHash, Proposal, ServerId, Tiebreaker, TiebreakerKind, Wanted,
};
use module::Package;
use node_core::cluster::forecast::follow;

pub(crate) const S1: ServerId = ServerId(1);
pub(crate) const S2: ServerId = ServerId(2);

pub(crate) struct Story {
    pub(crate) state: ClusterState,
    pub(crate) index: u64,
}

impl Story {
    /// Two servers, a witness, and a mirrored module whose primary is s1.
    pub(crate) fn mirrored() -> Story {
        let mut story = Story {
            state: ClusterState::default(),
            index: 0,
        };
        let info = ClusterInfo {
            id: [1; 16],
            name: "test".parse().expect("a name"),
            ca_fingerprint: [2; 32],
            lease_ms: 1500,
        };
        story.apply(Command::InitCluster(InitCluster {
            info,
            first: member(1, "s1", MemberKind::Server),
        }));
        for (number, name, kind) in [(2, "s2", MemberKind::Server), (3, "w", MemberKind::Witness)] {
            let token = [number; 32];
            story.apply(Command::CreateToken(CreateToken {
                token,
                witness: kind == MemberKind::Witness,
                expires_at_unix_s: 1 << 40,
            }));
            story.apply(Command::AddMember(AddMember {
                token,
                member: member(number, name, kind),
            }));
        }
        story.apply(Command::InstallModule(InstallModule {
            name: "db".parse().expect("a name"),
            servers: [S1, S2],
            package: PackageHash([7; 32]),
            ack: AckMode::Disk,
            directories: vec!["/srv/db".to_owned()],
            addresses: Vec::new(),
            heart_timeout_ms: None,
        }));
        story.want(S2, Wanted::Started);
        let claim = Command::ClaimFirst(ClaimFirst {
            module: "db".parse().expect("a name"),
            epoch: story.record().epoch,
            server: S1,
        });
        story.apply(claim);
        let add = Command::AddSecondary(AddSecondary {
            module: "db".parse().expect("a name"),
            epoch: story.record().epoch,
            primary: S1,
            server: S2,
        });
        story.apply(add);
        story
    }

    /// The same after the witness has left.
    pub(crate) fn pair() -> Story {
        let mut story = Story::mirrored();
        let server = ServerId(3);
        story.apply(Command::RemoveMember(RemoveMember { server }));
        story.state.former_voters.clear();
        story
    }

    /// The mirror with `async="second"` after both servers lost power. s1 returned first and gave its role to s2; s2 returned without
    /// the writes that it had only received, so s1 is primary again.
    pub(crate) fn after_blackout() -> Story {
        let mut story = Story::mirrored();
        let record = story.state.modules.values_mut().next().expect("a module");
        record.ack = AckMode::Receipt;
        record.received_only.insert(S2);
        story.start_anew(S1);
        story.start_anew(S2);
        assert_eq!(story.record().primary, Some(S1));
        story
    }

    pub(crate) fn with_tiebreaker(kind: TiebreakerKind) -> Story {
        let mut story = Story::pair();
        let tiebreaker = Some(Tiebreaker {
            kind,
            name: "the arbiter".to_owned(),
            settings: "{}".to_owned(),
        });
        story.apply(Command::SetTiebreaker(SetTiebreaker { tiebreaker }));
        story.state.former_voters.clear();
        story
    }

    pub(crate) fn apply(&mut self, command: Command) {
        self.index += 1;
        let proposal = Proposal {
            command,
            author: "test".to_owned(),
            evidence: String::new(),
            at_unix_ms: unix_ms(),
        };
        self.state
            .apply(self.index, &proposal)
            .expect("a command that is accepted");
        follow(&mut self.state, self.index, unix_ms());
    }

    pub(crate) fn start_anew(&mut self, server: ServerId) {
        let run = self.state.members[&server].incarnation;
        self.apply(Command::ServerStarted(ServerStarted {
            server,
            incarnation: Incarnation(run.0 + 1),
        }));
    }

    pub(crate) fn rename(&mut self, server: ServerId, name: &str) {
        let addresses = self.state.members[&server].addresses.clone();
        self.apply(Command::ChangeMember(ChangeMember {
            server,
            name: name.parse().expect("a name"),
            addresses,
        }));
    }

    pub(crate) fn want(&mut self, server: ServerId, wanted: Wanted) {
        self.apply(Command::SetWanted(SetWanted {
            module: "db".parse().expect("a name"),
            server,
            wanted,
        }));
    }

    pub(crate) fn record(&self) -> &MirrorRecord {
        self.state.modules.values().next().expect("a module")
    }
}

pub(crate) fn member(number: u8, name: &str, kind: MemberKind) -> NewMember {
    NewMember {
        name: name.parse().expect("a name"),
        kind,
        addresses: vec![std::net::SocketAddr::from(([10, 0, 0, number], 9453))],
        certificate: [number; 32],
        incarnation: Incarnation(1),
    }
}

pub(crate) fn unix_ms() -> u64 {
    chrono::Utc::now().timestamp_millis().unsigned_abs()
}

/// A record of a module of servers 1 and 2, both wanted started.
pub(crate) fn record(epoch: u64, primary: Option<ServerId>, in_sync: &[ServerId]) -> MirrorRecord {
    MirrorRecord {
        name: "test".parse().expect("a valid name"),
        installation: 1,
        servers: [S1, S2],
        epoch: Epoch(epoch),
        primary,
        in_sync: in_sync.iter().copied().collect::<BTreeSet<_>>(),
        wanted: BTreeMap::from([(S1, Wanted::Started), (S2, Wanted::Started)]),
        ack: AckMode::Disk,
        package: PackageHash([0; 32]),
        directories: vec!["/srv/data".to_owned()],
        addresses: Vec::new(),
        identical: false,
        diverged: BTreeMap::new(),
        unfilled: BTreeSet::new(),
        received_only: BTreeSet::new(),
        heart_timeout_ms: None,
        last_cause: EventId(0),
    }
}

/// The template of PostgreSQL as far as it matters here; `edits` change its text.
pub(crate) fn package(edits: &[(&str, &str)], files: &[(&str, &str)]) -> Package {
    let text = r#"<safe><macro name="PORT" value="5432"/><service mode="mirror"><rfs><replicated dir="/srv/a"/></rfs>
            <user nicestoptimeout="60s"><var name="PORT" value="%PORT%"/></user>
            <check><tcp ident="db"><to addr="10.0.0.100" port="%PORT%"/></tcp></check></service></safe>"#;
    let text = edits
        .iter()
        .fold(text.to_owned(), |text, (old, new)| text.replace(old, new));
    let usual = [
        ("conf/userconfig.xml", &*text),
        ("bin/start_prim", "up"),
        ("bin/stop_prim", "down"),
    ];
    let files = usual
        .iter()
        .chain(files)
        .map(|(name, text)| (*name, text.as_bytes()));
    Package::read(&Package::pack_files(&files.collect()).unwrap()).unwrap()
}
