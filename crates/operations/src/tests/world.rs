//! Servers and a cluster in memory. A call that would harm a real application panics.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use api::plan::Plan;
use api::refusal::Refusal;
use consensus::state::{Note, ServerId};
use module::Configuration;
use node_core::cluster::operation::{Failure, Host, Operation, View};
use protect::task::Task;
use serde_json::{Value, json};

use crate::{Call, Site};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Units,
    Containers,
    Guest,
    System,
    Farm,
}

impl Kind {
    fn configuration(self) -> Configuration {
        const RFS: &str = r#"<rfs><replicated dir="/srv/shop"/></rfs>"#;
        const VIP: &str = r#"<vip><interface_list><interface><real_interface><virtual_addr addr="10.0.0.9"/></real_interface></interface></interface_list></vip>"#;
        const UNITS: &str = r#"<systemd><unit name="shop.service"/></systemd>"#;
        let with_address = [VIP, RFS].concat();
        let (mode, body) = match self {
            Kind::Units => ("mirror", [RFS, UNITS]),
            Kind::Containers => (
                "mirror",
                [
                    with_address.as_str(),
                    r#"<compose engine="docker" projects="shop" dir="/srv/shop"/>"#,
                ],
            ),
            Kind::Guest => ("mirror", [RFS, r#"<guest name="shop"/>"#]),
            Kind::System => (
                "mirror",
                [
                    VIP,
                    r#"<rfs><replicated dir="/sidekick-systems/shop"/></rfs><system interface="eth0"/>"#,
                ],
            ),
            Kind::Farm => ("farm", ["", UNITS]),
        };
        let body = body.concat();
        let text = format!(r#"<safe><service mode="{mode}">{body}</service></safe>"#);
        Configuration::parse(&text).unwrap().0
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    /// The call is refused, and has no effect.
    Refused,
    /// The server or the quorum is unreachable.
    Unreachable,
    /// The call takes effect, and its response is lost.
    ResponseLost,
    /// It takes effect twice.
    Repeated,
    /// The daemon dies before the call.
    CrashBefore,
    CrashAfter,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Server {
    pub(super) is_down: bool,
    /// The module is wanted there.
    pub(super) is_started: bool,
    pub(super) runs_without_module: bool,
    pub(super) is_guarded: bool,
    pub(super) is_in_sync: bool,
    pub(super) fails_as_module: bool,
    pub(super) fails_without_module: bool,
    /// An operator stops the module while a step waits for its start.
    pub(super) is_stopped_meanwhile: bool,
    pub(super) has_closed_port: bool,
    pub(super) lacks_copy: bool,
    /// The preparations that it has received.
    pub(super) has: BTreeSet<&'static str>,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) kind: Kind,
    pub(super) configuration: Rc<Configuration>,
    /// The application runs on the first one.
    pub(super) servers: Vec<Server>,
    pub(super) installation: Option<u64>,
    pub(super) primary: Option<usize>,
    pub(super) given_up: Option<String>,
    pub(super) stored: Option<Operation>,
    pub(super) notes: Vec<String>,
    pub(super) calls: usize,
    /// By the number of the call.
    pub(super) faults: Vec<(usize, Fault)>,
}

impl World {
    pub(super) fn new(kind: Kind) -> World {
        let mut servers = vec![Server::default(); if kind == Kind::Farm { 3 } else { 2 }];
        servers[0].runs_without_module = true;
        World {
            kind,
            configuration: Rc::new(kind.configuration()),
            servers,
            installation: None,
            primary: None,
            given_up: None,
            stored: None,
            notes: Vec::new(),
            calls: 0,
            faults: Vec::new(),
        }
    }

    fn has_run(&self) -> bool {
        self.servers.iter().any(|server| server.is_in_sync)
    }

    fn view(&self, index: usize) -> View {
        let host = |index: usize| Host {
            server: id(index),
            is_up: !self.servers[index].is_down,
            is_active: self.servers[index].is_started,
            is_unfilled: !self.servers[index].has.contains("data"),
        };
        let others = (0..self.servers.len()).filter(|other| *other != index);
        match self.installation {
            None => View::default(),
            installation => View {
                installation,
                has_run: self.has_run(),
                is_primary: self.primary == Some(index),
                is_in_sync: self.servers[index].is_in_sync,
                is_started: self.servers[index].is_started,
                given_up: self.given_up.clone(),
                is_peer_started: self.kind != Kind::Farm && self.servers[1 - index].is_started,
                own: Some(host(index)),
                others: others.map(host).collect(),
            },
        }
    }

    fn start(&mut self, index: usize, needs: &[&str]) {
        let server = &mut self.servers[index];
        for need in needs {
            assert!(server.has.contains(need), "s{index} starts without {need}");
        }
        assert!(self.installation.is_some());
        (server.is_started, server.is_guarded) = (true, true);
        server.runs_without_module = false;
        server.is_in_sync = self.kind != Kind::Farm;
        server.has.insert("data");
    }

    fn receive(&mut self, index: usize, preparation: &'static str) {
        self.servers[index].has.insert(preparation);
    }

    fn call(&mut self, index: usize, call: &Call<()>) -> Result<(), Refusal> {
        match (call, self.kind) {
            (Call::Install(_), _) => self.installation = Some(7),
            (Call::Uninstall, _) => {
                assert!(self.servers.iter().all(|server| !server.is_started));
                self.installation = None;
                for server in &mut self.servers {
                    server.is_in_sync = false;
                }
            }
            (Call::Promote, kind) => {
                self.primary = Some(index);
                self.start(
                    index,
                    match kind {
                        Kind::Units => &["numbers"],
                        Kind::Containers => &["record"],
                        Kind::Guest | Kind::System | Kind::Farm => &["moved disks"],
                    },
                );
            }
            (Call::Follow, Kind::Units) => self.start(index, &["room", "settings", "logins"]),
            (Call::Follow, Kind::Containers) => self.start(index, &["room", "settings", "images"]),
            (Call::Follow, _) => self.start(index, &[]),
            (Call::Start, _) if index == 0 => self.start(index, &["source"]),
            (Call::Start, _) => self.start(index, &["room", "settings", "content"]),
            (Call::Stop { wait_s }, kind) => {
                let is_serving = self.primary == Some(index)
                    || kind == Kind::Farm && self.servers[index].is_started;
                assert!(*wait_s >= 600 || !is_serving || self.servers[index].is_down);
                self.servers[index].is_started = false;
                if self.primary == Some(index) {
                    assert!(!self.servers[1 - index].is_started, "the peer takes over");
                    self.primary = None;
                } else if self.primary.is_some() {
                    self.servers[index].is_in_sync = false;
                }
            }
            (Call::AwaitPrimary { is_strict: true } | Call::AwaitFarm, _)
                if self.servers[index].fails_as_module =>
            {
                return Err(Refusal::failed("", "it exits"));
            }
            (Call::AwaitPrimary { .. }, _) if self.servers[index].fails_as_module => {
                (self.servers[index].is_started, self.primary) = (false, None);
                self.given_up = Some("it exits".to_owned());
                return Err(Refusal::failed("", "it has given up"));
            }
            (Call::AwaitPrimary { .. }, _) if self.servers[index].is_stopped_meanwhile => {
                (self.servers[index].is_started, self.primary) = (false, None);
                return Err(Refusal::failed("", "it is not wanted any more"));
            }
            (Call::RequireCopy, _) if !self.has_run() => panic!("there is no copy yet"),
            (Call::RequireCopy, _) if self.servers[index].lacks_copy => {
                return Err(Refusal::not_now("", "its disk is missing"));
            }
            (Call::AwaitPrimary { .. } | Call::AwaitFarm | Call::RequireCopy, _) => {}
            (Call::CopySettings(..), _) => self.receive(index, "settings"),
            (Call::CopyLogins, _) => self.receive(index, "logins"),
            (Call::CopyImages(..), _) => self.receive(index, "images"),
            (Call::CopyContent, _) => self.receive(index, "content"),
            (Call::RecordSource(others), _) => {
                assert_eq!(others, &[id(1), id(2)]);
                self.receive(index, "source");
            }
            (Call::Match(_), _) => self.receive(index, "match"),
        }
        Ok(())
    }

    fn run(&mut self, index: usize, task: &str, fields: &Value) -> Result<Value, Refusal> {
        let (kind, is_any_started) = (self.kind, self.servers.iter().any(|all| all.is_started));
        let server = &mut self.servers[index];
        assert!(!server.is_down, "{task} waits for a server that is down");
        match task {
            "Vacate" => {
                assert!(index != 0 && !server.is_started);
                (server.is_guarded, server.runs_without_module) = (true, false);
                server.has.insert("room");
            }
            "TakeAddresses" => _ = server.has.insert("lost address"),
            "RestoreAddresses" => _ = server.has.remove("lost address"),
            "Renumber" => _ = server.has.insert("numbers"),
            "AdoptStack" => _ = server.has.insert("record"),
            "AdoptGuest" | "AdoptSystem" => {
                assert!(!server.is_started);
                (server.is_guarded, server.runs_without_module) = (true, false);
                server.has.insert("moved disks");
            }
            "AwaitStart" => return Ok(json!(Vec::from_iter(server.has_closed_port.then_some(80)))),
            "ProveSystem" if server.has_closed_port => {
                return Err(Refusal::not_now("", "port 80 is closed"));
            }
            "ProveSystem" => {}
            "Release" | "ReleaseStack" | "ReleaseGuest" | "ReleaseSystem" => {
                assert!(!server.is_started && (kind == Kind::Farm || !is_any_started));
                assert!(!server.lacks_copy, "it starts on an empty directory");
                let starting_task = match kind {
                    Kind::Units | Kind::Farm => "Release",
                    Kind::Containers => "ReleaseStack",
                    Kind::Guest => "ReleaseGuest",
                    Kind::System => "ReleaseSystem",
                };
                if fields["is_undo"] == true {
                    server.has.remove("moved disks");
                }
                if task == starting_task {
                    server.is_guarded = false;
                    server.runs_without_module = !server.fails_without_module;
                    return Ok(json!(server.fails_without_module.then_some("it exits")));
                }
            }
            _ => panic!("{task} is unexpected"),
        }
        Ok(Value::Null)
    }
}

pub(super) fn id(index: usize) -> ServerId {
    ServerId(index as u64 + 1)
}

fn index(server: ServerId) -> usize {
    server.0 as usize - 1
}

pub(super) struct Fake<'a>(pub(super) &'a RefCell<World>);

impl Fake<'_> {
    /// Applies the fault of this call, if it has one. A crash is a future that never ends. The log is unreachable at worst.
    async fn attempt<T>(
        &self,
        may_refuse: bool,
        effect: impl Fn(&mut World) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let fault = {
            let mut world = self.0.borrow_mut();
            world.calls += 1;
            let due = world.faults.iter().find(|(call, _)| *call == world.calls);
            due.map(|(_, fault)| *fault)
        };
        let apply = || effect(&mut self.0.borrow_mut());
        let unreachable = || Err(Refusal::unavailable("", "it is unreachable"));
        match fault {
            None => apply(),
            Some(Fault::Refused) if may_refuse => Err(Refusal::not_now("", "it is refused")),
            Some(Fault::Refused | Fault::Unreachable) => unreachable(),
            Some(Fault::ResponseLost) => apply().and(unreachable()),
            Some(Fault::Repeated) => apply().and(apply()),
            Some(Fault::CrashBefore) => std::future::pending().await,
            Some(Fault::CrashAfter) => {
                let _ = apply();
                std::future::pending().await
            }
        }
    }

    async fn write(&self, effect: impl Fn(&mut World)) -> Result<(), Refusal> {
        let infallible = |world: &mut World| {
            effect(world);
            Ok(())
        };
        self.attempt(false, infallible).await
    }
}

impl Site for Fake<'_> {
    type Settings = ();

    fn name_of(&self, server: ServerId) -> String {
        format!("s{}", server.0)
    }

    async fn view(&self, server: ServerId) -> Result<View, Refusal> {
        self.attempt(false, |world| Ok(world.view(index(server))))
            .await
    }

    async fn configuration(&self) -> Result<Configuration, Refusal> {
        self.attempt(true, |world| Ok((*world.configuration).clone()))
            .await
    }

    async fn store(&self, plan: &Operation) -> Result<(), Refusal> {
        self.write(|world| world.stored = Some(plan.clone())).await
    }

    async fn stall(&self, failure: Failure) -> Result<(), Refusal> {
        self.write(|world| {
            if let Some(plan) = &mut world.stored {
                plan.failure = Some(failure.clone());
            }
        })
        .await
    }

    async fn remove(&self, note: Option<Note>) -> Result<(), Refusal> {
        self.write(|world| {
            world.stored = None;
            world
                .notes
                .extend(note.iter().map(|note| note.text.clone()));
        })
        .await
    }

    async fn run<T: Task>(&self, server: ServerId, task: T) -> Result<T::Output, Refusal> {
        let request: Value = serde_json::from_slice(&task.encode().unwrap()).unwrap();
        let (name, fields) = request.as_object().unwrap().iter().next().unwrap();
        let output = self.attempt(true, |world| world.run(index(server), name, fields));
        Ok(serde_json::from_value(output.await?).unwrap())
    }

    async fn call(&self, server: ServerId, call: Call<()>) -> Result<Plan, Refusal> {
        self.attempt(true, |world| world.call(index(server), &call))
            .await?;
        Ok(Plan::default())
    }
}
