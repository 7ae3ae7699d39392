//! Stories of a cluster of two consoles, second by second, and the messages that arrive.

mod rules;
mod stored;
mod takeover;

use api::console::v1::{
    Channel, Event, MemberView, ModuleServer, ModuleView, Notifications, Overview, QuietTime,
    Sentence, Trouble,
};

use super::message::Message;
use super::progress::{Progress, World};
use super::sender::Sender;

const START_MS: u64 = 1_800_000_000_000;

#[derive(Default)]
struct Console {
    sender: Sender,
    version: u64,
    /// "dead", "cut" from the majority, "orphan" without its daemon, "blocked" from the channel, or "doomed" to die after a delivery.
    /// The channel of a "picky" one rejects messages about a full disk.
    fault: String,
}

#[derive(Default)]
struct Cluster {
    now: u64,
    overview: Overview,
    history: Vec<Event>,
    settings: Notifications,
    consoles: [Console; 2],
    outbox: Vec<u8>,
    commits: u64,
    /// The second of its arrival, the server that delivered it, and the message.
    arrived: Vec<(u64, String, Message)>,
}

impl Cluster {
    /// A story is "SECOND WORDS; SECOND WORDS; ...".
    fn after(story: &str) -> Cluster {
        let mut cluster = Cluster::new();
        cluster.play(story);
        cluster
    }

    fn new() -> Cluster {
        let member = |(id, name): (u64, &str)| MemberView {
            id,
            name: name.into(),
            is_witness: name == "w",
            ..MemberView::default()
        };
        let server = |name: &str| ModuleServer {
            name: name.into(),
            takes_clients: true,
            ..ModuleServer::default()
        };
        let module = |name: &str| ModuleView {
            name: name.into(),
            servers: ["s1", "s2"].map(server).into(),
            ..ModuleView::default()
        };
        let mut cluster = Cluster {
            now: START_MS - 5_000,
            ..Cluster::default()
        };
        cluster.overview.members = [(3, "s2"), (1, "w"), (2, "s1")].map(member).into();
        cluster.overview.modules = ["shop", "web"].map(module).into();
        cluster.settings.channels = vec![Channel {
            name: "ops".into(),
            ..Channel::default()
        }];
        cluster.record("member_added", "");
        cluster
    }

    fn play(&mut self, story: &str) {
        for step in story.split(';') {
            let words: Vec<&str> = step.split_whitespace().collect();
            let at = START_MS + words[0].parse::<u64>().unwrap() * 1000;
            let fine_until = self.now + 700_000;
            while self.now < at {
                self.tick();
                // The middle of a long wait passes in larger steps.
                self.now += if self.now > fine_until && at - self.now > 700_000 {
                    300_000
                } else {
                    1000
                };
            }
            self.act(&words[1..]);
        }
    }

    fn act(&mut self, words: &[&str]) {
        let list = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        match *words {
            [] => {}
            ["+", id] => self.begin(id, ""),
            ["+", id, cause] => self.begin(id, cause),
            ["-", id] => self.overview.troubles.retain(|trouble| trouble.id != id),
            ["event", kind] => self.record(kind, ""),
            ["event", kind, module] => self.record(kind, module),
            ["least", weight] => self.settings.channels[0].least = weight.into(),
            ["only", module] => self.settings.channels[0].modules = list(&[module]),
            ["quiet", until, ref modules @ ..] => self.settings.quiet.push(QuietTime {
                modules: list(modules),
                until_unix_ms: START_MS + until.parse::<u64>().unwrap() * 1000,
                ..QuietTime::default()
            }),
            ["shop", state] => self.overview.modules[0]
                .servers
                .iter_mut()
                .for_each(|server| server.takes_clients = state == "serves"),
            ["power_cut"] => {
                self.act(&["s1", "dead"]);
                self.begin("server_down:s1", "");
                self.begin("one_copy:shop", "server_down:s1");
                self.record("failed_over", "shop");
            }
            [server @ ("s1" | "s2"), fault] => {
                self.consoles[usize::from(server == "s2")].fault = fault.into()
            }
            _ => panic!("no such step: {words:?}"),
        }
    }

    fn begin(&mut self, id: &str, cause: &str) {
        let (kind, name) = id.split_once(':').unwrap();
        let (member, module) = if name.len() <= 2 {
            (name, "")
        } else {
            ("", name)
        };
        let is_critical = matches!(kind, "no_primary" | "disk_failed");
        self.overview.troubles.push(Trouble {
            id: id.into(),
            kind: kind.into(),
            weight: if is_critical { "critical" } else { "warning" }.into(),
            module: module.into(),
            member: member.into(),
            since_unix_ms: self.now,
            what: Some(Sentence {
                text: id.into(),
                ..Sentence::default()
            }),
            cause: cause.into(),
            ..Trouble::default()
        });
    }

    fn record(&mut self, kind: &str, module: &str) {
        let id = self.overview.events.first().map_or(1, |event| event.id + 1);
        let event = Event {
            id,
            at_unix_ms: self.now,
            kind: kind.into(),
            module: module.into(),
            ..Event::default()
        };
        self.history.push(event.clone());
        self.overview.events.insert(0, event);
        self.overview.events.truncate(50);
    }

    fn tick(&mut self) {
        let Overview {
            members, troubles, ..
        } = &mut self.overview;
        for trouble in troubles.iter_mut() {
            let opens_after_s = match trouble.kind.as_str() {
                "no_primary" => 5,
                "server_down" => 10,
                "one_copy" => 60,
                _ => 0,
            };
            trouble.is_open = self.now >= trouble.since_unix_ms + opens_after_s * 1000;
        }
        for member in members {
            member.is_down = troubles
                .iter()
                .any(|trouble| trouble.kind == "server_down" && trouble.member == member.name);
        }
        (0..2).for_each(|number| self.tick_console(number));
    }

    fn tick_console(&mut self, number: usize) {
        let Console {
            sender,
            version,
            fault,
        } = &mut self.consoles[number];
        if fault == "dead" {
            (*sender, *version) = (Sender::default(), 0);
            return;
        }
        self.overview.answered_by = format!("s{}", number + 1);
        self.overview.has_majority = fault != "cut";
        let world = World {
            now: self.now,
            overview: &self.overview,
            has_daemon: fault != "orphan",
            settings: &self.settings,
        };
        if *version < self.commits {
            sender.on_committed(Progress::unpack(&self.outbox).unwrap());
        }
        if let Some(mut progress) = sender.step(world, &self.history) {
            assert!(world.has_daemon && world.overview.has_majority);
            (self.outbox, self.commits) = (progress.pack().unwrap(), self.commits + 1);
            sender.on_committed(progress);
        }
        *version = self.commits;
        for (channel, message) in sender.deliveries(world) {
            if fault == "blocked" || fault == "picky" && message.facts[0].kind == "disk_full" {
                sender.on_answer(world, &channel, Err("403".into()));
                continue;
            }
            self.arrived.push((
                (self.now - START_MS) / 1000,
                self.overview.answered_by.clone(),
                message,
            ));
            sender.on_answer(world, &channel, Ok(String::new()));
            *fault = fault.replace("doomed", "dead");
        }
    }

    /// "SECOND SERVER OCCASION #THREAD KINDS" for each message. A thread has the number of its first message.
    fn told(&self) -> Vec<String> {
        let line = |(second, server, message): &(u64, String, Message)| {
            let thread = self
                .arrived
                .iter()
                .position(|(_, _, first)| first.id == message.thread)
                .map_or(0, |place| place + 1);
            let kinds: Vec<String> = message
                .facts
                .iter()
                .map(|fact| match fact.count {
                    1 => fact.kind.clone(),
                    count => format!("{count}x{}", fact.kind),
                })
                .collect();
            format!(
                "{second} {server} {} #{thread} {}",
                message.occasion.word(),
                kinds.join(" ")
            )
        };
        self.arrived.iter().map(line).collect()
    }
}

/// Each row is a rule, a story, and the messages that arrive.
fn check(table: &[(&str, &str, &[&str])]) {
    let wrong = table.iter().filter_map(|(rule, story, expected)| {
        let told = Cluster::after(story).told();
        (told != *expected)
            .then(|| format!("{rule}:\n  expected {expected:?}\n  told     {told:?}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}
