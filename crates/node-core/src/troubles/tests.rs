//! Situations that the real `apply` made, and what is said of them.

mod diverged;
mod health;
mod readiness;
mod tiebreaker;

use std::sync::Arc;

use api::console::v1::Hearing;
use api::peer::v1::{DiskReport, ModuleReport, Room, SetAside};
use api::v1::ModuleState::{Alone, Prim, Second, Stop, Up, Wait};
use api::v1::Quality::{NotReady, Ready, Transient};
use api::v1::{ModuleState, Quality, ServerModuleReply};
use consensus::state::command::{
    Declare, DropSecondary, InstallFarm, NoteOnModule, Switchover, UninstallModule,
};
use consensus::state::{
    Command, Document, EventKind, Facts, FarmSettings, Incarnation, Note, PackageHash, Round,
    STOP_CONFIRMED, ServerId, Wanted,
};

use super::past::Past;
use super::*;
use crate::cluster::maintenance::{JsonDocument as _, Maintenance};
use crate::story::{S1, S2, Story};

const W: ServerId = ServerId(3);
const DAY_MS: u64 = 86_400_000;

/// A mirror on s1 and s2, as s2 sees it.
struct Scene {
    story: Story,
    reports: BTreeMap<ServerId, Arc<Reported>>,
    has_majority: bool,
    now_unix_ms: u64,
    troubles: Troubles,
}

fn db() -> ModuleName {
    "db".parse().unwrap()
}

impl Scene {
    fn well() -> Scene {
        let live = Arc::new(Reported {
            is_live: true,
            clock_ahead_ms: Some(0),
            ..Reported::default()
        });
        let mut scene = Scene {
            story: Story::mirrored(),
            reports: [S1, S2, W].map(|id| (id, Arc::clone(&live))).into(),
            has_majority: true,
            now_unix_ms: crate::story::unix_ms() + DAY_MS,
            troubles: Troubles::default(),
        };
        scene.restrict(Some(W));
        scene.says(S1, Prim, Ready);
        scene.says(S2, Second, Ready);
        scene.look(0);
        scene
    }

    fn restrict(&mut self, witness: Option<ServerId>) {
        let all = Maintenance {
            restricted_witness: witness,
            ..Maintenance::of(&self.story.state)
        };
        let content = serde_json::to_vec(&all).unwrap();
        self.story.state.documents.insert(
            Maintenance::NAME.to_owned(),
            Document {
                version: 1,
                content,
            },
        );
    }

    fn of(&mut self, server: ServerId) -> &mut Reported {
        Arc::make_mut(self.reports.get_mut(&server).unwrap())
    }

    fn disks(&mut self) -> &mut DiskReport {
        self.of(S1).member.disks.get_or_insert_default()
    }

    fn says(
        &mut self,
        server: ServerId,
        state: ModuleState,
        quality: Quality,
    ) -> &mut ModuleReport {
        let record = self.story.state.outline(&db()).unwrap();
        let report = Arc::make_mut(self.of(server).modules.entry("db".to_owned()).or_default());
        report.epoch = record.epoch.0;
        report.takes_clients = quality == Ready && state != Second;
        let fine = || Some(api::peer::v1::ProbeOutcome::Confirmed.with(""));
        report.probes = Some(api::peer::v1::ModuleProbes {
            disk: fine(),
            application: fine(),
            service: Some(api::peer::v1::ServiceProbes {
                clients: fine(),
                listening: fine(),
                files: fine(),
                standby_ports: fine(),
                ..Default::default()
            }),
            ..Default::default()
        });
        report.shown = Some(ServerModuleReply {
            state: state.into(),
            quality: quality.into(),
            wanted: record.wanted_on(server).to_string(),
            detail: "why".to_owned(),
            ..ServerModuleReply::default()
        });
        report
    }

    fn lose_s1(&mut self) {
        let incarnation = Incarnation(1);
        for voter in [S2, W] {
            let round = Round {
                incarnation,
                number: 1,
            };
            self.story.apply(Command::Declare(Declare {
                voter,
                round,
                server: S1,
                incarnation,
                evidence: String::new(),
            }));
        }
    }

    fn drop_s2(&mut self) {
        let epoch = self.story.record().epoch;
        self.story.apply(Command::DropSecondary(DropSecondary {
            module: db(),
            epoch,
            primary: S1,
            server: S2,
        }));
        self.says(S1, Alone, Ready);
        self.says(S2, Second, Transient);
    }

    fn switch_over(&mut self) {
        let epoch = self.story.record().epoch;
        self.story.apply(Command::Switchover(Switchover {
            module: db(),
            epoch,
            from: S1,
            to: S2,
        }));
    }

    fn stop(&mut self, server: ServerId) -> &mut ModuleReport {
        self.story.want(server, Wanted::Stopped);
        self.says(server, Stop, NotReady)
    }

    fn give_up(&mut self, server: ServerId) {
        let report = self.stop(server);
        (report.is_given_up, report.application_failure) = (true, Some("exit 1".to_owned()));
    }

    /// The daemon of s1 makes the last stop, and no report tells why.
    fn stop_by_daemon(&mut self, evidence: &str) {
        self.stop(S2);
        self.stop(S1);
        let entry = self.story.index;
        for event in self
            .story
            .state
            .events
            .iter_mut()
            .filter(|event| event.entry == entry)
        {
            (event.author, event.evidence) = ("server s1".to_owned(), evidence.to_owned());
        }
        self.story.state.facts = Facts::of(&self.story.state.events);
    }

    /// After a stop everywhere, the `boot` attribute starts the module on s2 and stops it again. `between` happens in between.
    fn start_and_stop_at_boot(&mut self, between: Option<EventKind>) {
        self.stop(S1);
        self.stop(S2);
        let first = self.story.state.events.len();
        self.story.want(S2, Wanted::Started);
        if let Some(kind) = between {
            let mut event = self.story.state.events[first].clone();
            event.kind = kind;
            self.story.state.events.push_back(event);
        }
        self.stop(S2);
        self.says(S1, Stop, NotReady);
        for event in self.story.state.events.iter_mut().skip(first) {
            event.evidence = evidence::Cause::Boot("why".to_owned()).to_string();
        }
        self.story.state.facts = Facts::of(&std::mem::take(&mut self.story.state.events));
    }

    fn confirm_stop(&mut self, server: ServerId) {
        let document = Document {
            version: 1,
            content: Vec::new(),
        };
        self.story
            .state
            .documents
            .insert(ACCEPTANCES.to_owned(), document);
        let id = server.0.to_string();
        let note = Note::new(STOP_CONFIRMED, &[("server_id", &id)], String::new());
        self.story
            .apply(Command::NoteOnModule(NoteOnModule { module: db(), note }));
    }

    fn make_farm(&mut self, is_light: bool) {
        self.stop(S2);
        self.stop(S1);
        self.story
            .apply(Command::UninstallModule(UninstallModule { name: db() }));
        let settings = FarmSettings {
            package: PackageHash([7; 32]),
            addresses: Vec::new(),
            heart_timeout_ms: None,
        };
        let powers = [(S1, vec![1]), (S2, vec![1])].into();
        self.story.apply(Command::InstallFarm(InstallFarm {
            name: db(),
            is_light,
            key: [0; 16],
            settings,
            powers,
        }));
        self.story.want(S1, Wanted::Started);
        self.story.want(S2, Wanted::Started);
    }

    /// "Sign and headline | sign of the module | troubles". An open trouble has a "!", and its cause follows a "<".
    fn look(&mut self, passed_ms: u64) -> String {
        self.now_unix_ms += passed_ms;
        let input = HealthInput {
            state: &self.story.state,
            past: Past::of(&self.story.state),
            me: S2,
            name: "s2".to_owned(),
            has_majority: self.has_majority,
            is_rejoining: false,
            majority_age_ms: Some(0),
            reports: &self.reports,
            now_unix_ms: self.now_unix_ms,
        };
        let Verdict {
            troubles,
            headline,
            modules,
            ..
        } = self.troubles.look(&input, passed_ms);
        let texts: Vec<&str> = headline
            .sentences
            .iter()
            .map(|said| said.text.as_str())
            .collect();
        let mut line = format!(
            "{}: {} | {} |",
            headline.sign,
            texts.join(". "),
            modules[&db()].word()
        );
        for each in troubles {
            let open = if each.is_open { "!" } else { "" };
            line += format!(" {}{open}<{}", each.id, each.cause).trim_end_matches('<');
        }
        line
    }
}

type Change = fn(&mut Scene);

fn check(table: &[(Change, &str)]) {
    for (change, expected) in table {
        let mut scene = Scene::well();
        change(&mut scene);
        assert_eq!(scene.look(0), *expected);
    }
}

#[test]
fn what_people_asked_for_raises_no_alarm() {
    check(&[
        (
            |scene| scene.stop_by_daemon("boot=\"off\" of the configuration"),
            "off: all modules are stopped | off |",
        ),
        (
            |scene| scene.stop_by_daemon(&evidence::Cause::StoppedLast.to_string()),
            "off: all modules are stopped | off |",
        ),
        (
            // An operator may have the name of a daemon.
            |scene| scene.stop_by_daemon(evidence::Cause::COMMAND),
            "off: all modules are stopped | off |",
        ),
        (|_| {}, "ready: all is well | ready |"),
        (
            Scene::switch_over,
            "under_way: db is switching over to s2 | under_way |",
        ),
        (
            |scene| _ = scene.says(S1, Prim, Transient),
            "under_way: db is starting on s1 | under_way |",
        ),
        (
            Scene::drop_s2,
            "under_way: the copy of db on s2 is being brought up to date | under_way | one_copy:db",
        ),
        (
            |scene| {
                scene.drop_s2();
                scene.says(S2, Wait, NotReady).waits_for_schedule = true;
            },
            "ready: all is well | ready |",
        ),
        (
            |scene| _ = scene.stop(S2),
            "at_risk: db has only one copy, because it is stopped on s2 | at_risk |",
        ),
        (
            |scene| {
                scene.stop(S2);
                scene.story.want(S1, Wanted::Stopped);
            },
            "under_way: db is stopping on s1 | under_way |",
        ),
        (
            |scene| {
                scene.give_up(S2);
                scene.stop(S1);
            },
            "off: all modules are stopped | off |",
        ),
    ]);
}

#[test]
fn faults_of_a_module_are_told_at_once_with_their_cause() {
    check(&[
        (
            |scene| {
                scene.make_farm(false);
                scene.give_up(S1);
                scene.says(S2, Up, Ready);
                scene.look(0);
                scene.look(60_000);
            },
            "at_risk: db is not ready on s1: why | at_risk | not_ready:db:s1!",
        ),
        (
            |scene| {
                scene.drop_s2();
                scene.says(S2, Wait, NotReady);
                scene.look(0);
                scene.look(60_000);
            },
            "at_risk: db has only one copy, on s1 | at_risk | one_copy:db!",
        ),
        (
            |scene| {
                scene.stop(S2).disk_failure = Some("EIO".to_owned());
                scene.stop(S1);
            },
            "down: the disk of s2 failed under db: EIO | off | disk_failed:db:s2!",
        ),
        (
            |scene| {
                scene.says(S1, Wait, NotReady);
                scene.look(0);
                scene.look(5_000);
                scene.of(S1).is_live = false;
            },
            "down: db is down | unknown | no_primary:db!",
        ),
        (
            |scene| {
                scene.stop_by_daemon("exit 1");
                scene.of(S1).modules.clear();
            },
            "down: db is down. db does not start on s1: exit 1 | down | no_primary:db<application_failed:db application_failed:db!",
        ),
        (
            Scene::lose_s1,
            "at_risk: s2 took over db from s1. db has only one copy, on s2. s1 is unreachable. other alerts: 1 | at_risk | no_primary:db<server_down:s1 one_copy:db<server_down:s1 server_down:s1",
        ),
        (
            |scene| {
                scene.drop_s2();
                scene.lose_s1();
            },
            "down: db is down. s1 is unreachable. other alerts: 1 | down | no_primary:db<server_down:s1 one_copy:db server_down:s1",
        ),
        (
            |scene| {
                scene.stop(S2);
                scene.give_up(S1);
            },
            "down: db is down. db does not start on s1: exit 1 | down | no_primary:db<application_failed:db application_failed:db!",
        ),
        (
            |scene| {
                scene.drop_s2();
                scene.says(S2, Second, NotReady).disk_failure = Some("{member}".to_owned());
            },
            "at_risk: the disk of s2 failed under db: {member}. other alerts: 1 | at_risk | disk_failed:db:s2! one_copy:db<disk_failed:db:s2",
        ),
        (
            |scene| _ = scene.says(S2, Wait, NotReady),
            "at_risk: db is not ready on s2: why | at_risk |",
        ),
        (
            |scene| {
                scene.make_farm(false);
                scene.lose_s1();
                scene.says(S2, Up, Ready);
            },
            "at_risk: s1 is unreachable | at_risk | server_down:s1",
        ),
        (
            |scene| {
                scene.make_farm(true);
                scene.stop(S1);
                scene.says(S2, Wait, NotReady);
            },
            "down: db is down | down | no_primary:db",
        ),
    ]);
}

#[test]
fn a_refused_start_at_boot_is_an_alert_until_a_start_or_stop_on_that_server() {
    let refused = "down: db is stopped on s2: boot=why | down | boot_refused:db:s2!";
    let off = "off: all modules are stopped | off |";
    let mut scene = Scene::well();
    scene.start_and_stop_at_boot(None);
    assert_eq!(scene.look(0), refused);
    scene.confirm_stop(S1);
    assert_eq!(scene.look(0), refused);
    scene.confirm_stop(S2);
    assert_eq!(scene.look(0), off);

    scene.start_and_stop_at_boot(None);
    assert_eq!(scene.look(0), refused);
    scene.story.want(S2, Wanted::Started);
    assert!(!scene.look(0).contains("boot_refused"));

    // The configuration has changed to `boot="off"`.
    let first_start_again = false;
    scene.start_and_stop_at_boot(Some(EventKind::ModuleReconfigured { first_start_again }));
    assert_eq!(scene.look(0), off);
}

fn unheard(member: &str, lan: u32, age_ms: u64) -> Hearing {
    Hearing {
        member: member.to_owned(),
        lan,
        age_ms: Some(age_ms),
    }
}

fn room(used_mib: u64, free_mib: u64) -> Room {
    Room {
        free_inodes_percent: None,
        directory: "/srv".to_owned(),
        used_bytes: used_mib << 20,
        free_bytes: free_mib << 20,
    }
}

#[test]
fn what_is_not_known_is_neither_good_nor_down() {
    check(&[
        (
            |scene| {
                for server in [S1, S2] {
                    scene.says(server, Wait, NotReady).disk_failure = Some("EIO".to_owned());
                }
                scene.has_majority = false;
            },
            "down: s2 has no quorum. not running on s2: db. other alerts: 1 | unknown | no_majority:s2 disk_failed:db:s2!",
        ),
        (
            |scene| scene.of(S1).is_live = false,
            "unknown: s1 does not report | unknown |",
        ),
        (
            |scene| scene.of(S1).modules.clear(),
            "unknown: s1 does not report | unknown |",
        ),
        (
            |scene| scene.of(W).is_live = false,
            "unknown: w does not report | ready |",
        ),
        (
            |scene| scene.of(S2).member.hears = vec![unheard("s1", 1, 1600)],
            "unknown: s1 does not report | unknown |",
        ),
        (
            |scene| {
                scene.lose_s1();
                scene.has_majority = false;
            },
            "down: s2 has no quorum. not running on s2: db | unknown | no_majority:s2",
        ),
        (
            |scene| {
                scene.lose_s1();
                scene.says(S2, Alone, Ready);
                scene.of(S1).is_live = false;
                scene.of(W).is_live = false;
                scene.has_majority = false;
            },
            "unknown: s2 has no quorum. to regain quorum, start these members or repair the network to them: s1, w | unknown | no_majority:s2",
        ),
    ]);
}

fn cut_lan(scene: &mut Scene) {
    scene.of(W).member.hears = vec![unheard("s1", 2, 5000), unheard("s2", 2, 5000)];
}

#[test]
fn members_have_troubles_of_their_own() {
    check(&[
        (
            cut_lan,
            "at_risk: LAN 2 carries no heartbeats between w and s1, s2 | ready | lan_silent:2",
        ),
        (
            |scene| scene.disks().rooms = vec![room(90_000, 10_000), room(10, 90), room(0, 0)],
            "ready: all is well | ready |",
        ),
        (
            |scene| scene.disks().rooms = vec![room(91_000, 9_000)],
            "at_risk: /srv on s1 has 9% free | ready | disk_full:s1!",
        ),
        (
            |scene| scene.disks().rooms = vec![room(4_000, 1_000)],
            "at_risk: /srv on s1 has 20% free | ready | disk_full:s1!",
        ),
        (
            |scene| {
                let free_inodes_percent = Some(2);
                scene.disks().rooms = vec![Room {
                    free_inodes_percent,
                    ..room(10, 90_000)
                }];
            },
            "at_risk: /srv on s1 has 2% free | ready | disk_full:s1!",
        ),
    ]);
}

/// The events are a day old by the clock of s2, which gives a trouble three seconds of head start and no more.
#[test]
fn each_trouble_opens_after_its_delay() {
    let table: [(Change, &str, u64); 10] = [
        (
            |scene| _ = scene.says(S2, Wait, NotReady),
            "not_ready:db:s2!",
            60_000,
        ),
        (Scene::lose_s1, "no_primary:db!", 5_000),
        (
            |scene| {
                scene.story.state.cluster.as_mut().unwrap().lease_ms = 10_000;
                scene.lose_s1();
            },
            "no_primary:db!",
            15_000,
        ),
        (Scene::switch_over, "no_primary:db!", 300_000),
        (Scene::lose_s1, "server_down:s1!", 7_000),
        (Scene::drop_s2, "one_copy:db!", 57_000),
        (cut_lan, "lan_silent:2!", 27_000),
        (
            |scene| scene.has_majority = false,
            "no_majority:s2!",
            10_000,
        ),
        (
            |scene| {
                scene.of(W).member.certificate_until_unix_ms = Some(scene.now_unix_ms + 30 * DAY_MS)
            },
            "certificate_late:w!",
            10 * DAY_MS,
        ),
        (
            |scene| {
                scene.disks().set_aside = vec![SetAside {
                    module: "db".to_owned(),
                    files: 14,
                    at_unix_ms: scene.now_unix_ms,
                    ..SetAside::default()
                }]
            },
            "set_aside:db:s1!",
            7 * DAY_MS,
        ),
    ];
    for (change, open, delay_ms) in table {
        let mut scene = Scene::well();
        change(&mut scene);
        let seen = [0, delay_ms - 1, 1].map(|passed_ms| scene.look(passed_ms).contains(open));
        assert_eq!(seen, [false, false, true], "{open}");
    }
}

#[test]
fn an_old_trouble_is_open_for_a_new_watcher_and_after_a_time_without_majority() {
    let mut scene = Scene::well();
    scene.drop_s2();
    scene.troubles = Troubles::default();
    for has_majority in [true, false, true] {
        scene.has_majority = has_majority;
        assert_eq!(scene.look(1).contains("one_copy:db!"), has_majority);
    }
}

#[test]
fn a_mirror_without_files_lacks_a_standby_and_no_copy() {
    let without_files = |scene: &mut Scene| {
        let record = scene.story.state.modules.get_mut(&db()).unwrap();
        record.directories.clear();
    };
    let mut scene = Scene::well();
    scene.stop(S2);
    without_files(&mut scene);
    let stopped = "at_risk: db has no standby, because it is stopped on s2 | at_risk |";
    assert_eq!(scene.look(0), stopped);

    let mut scene = Scene::well();
    scene.drop_s2();
    scene.says(S2, Wait, NotReady);
    without_files(&mut scene);
    scene.look(0);
    let alone = "at_risk: db has no standby for s1 | at_risk | one_copy:db!";
    assert_eq!(scene.look(60_000), alone);
}
