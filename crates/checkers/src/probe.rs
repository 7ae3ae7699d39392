//! The things that checkers look at. Each file below knows one kind.

mod address;
mod connections;
mod custom;
mod following;
mod health_url;
mod host;
mod interface;
mod mount;
mod other_module;
mod own_address;
mod path;
mod ping;
mod process;
mod protocol;
mod tcp;
mod test;
mod unit;

use crate::look::Look;
use crate::{Programs, Resources};
use custom::Custom;
use following::{Following, Service};
use host::Host;
use module::{Checker, Probe};
use process::Processes;
use std::sync::Arc;

/// What the checkers of one module have in common.
pub(crate) struct Surroundings {
    pub(crate) module: String,
    pub(crate) resources: Resources,
    pub(crate) programs: Arc<dyn Programs>,
    processes: Arc<Processes>,
}

impl Surroundings {
    pub(crate) fn new(
        module: String,
        resources: Resources,
        programs: Arc<dyn Programs>,
    ) -> Surroundings {
        Surroundings {
            module,
            resources,
            programs,
            processes: Arc::new(Processes::new()),
        }
    }
}

/// How the state of a resource becomes known.
pub(crate) enum Source {
    /// The daemon looks.
    Looks(Arc<dyn Look>),
    /// A program of the package says it by itself.
    Program(Arc<Custom>),
}

/// How the checker learns the state of its resource.
pub(crate) fn source_of(checker: &Checker, with: &Surroundings) -> Source {
    let programs = || with.programs.clone();
    let look: Arc<dyn Look> = match &checker.probe {
        Probe::Tcp {
            host,
            port,
            protocol,
            is_optional,
            follows,
        } => {
            let service = Service {
                protocol: *protocol,
                is_optional: *is_optional,
                programs: programs(),
            };
            match follows {
                true => Arc::new(Following::new(service, host, *port)),
                false => service.at(host, *port),
            }
        }
        Probe::Ping { host } => Arc::new(ping::Ping::new(Host::new(host, programs()))),
        Probe::Interface { name, address } => Arc::new(interface::Interface::new(
            name.clone(),
            *address,
            programs(),
        )),
        Probe::Address { address } => Arc::new(address::Address::new(*address, programs())),
        Probe::OwnAddress { address } => Arc::new(own_address::OwnAddress::new(*address)),
        Probe::Connections { address } => Arc::new(connections::Connections::new(*address)),
        Probe::Path { path } => Arc::new(path::Path::new(path, checker, with)),
        Probe::Mount { path } => Arc::new(mount::Mount::new(path, programs())),
        Probe::Module {
            name,
            host,
            addresses,
            port,
            is_secure,
        } => Arc::new(other_module::OtherModule {
            name: name.clone(),
            server: host.clone(),
            url: host.as_ref().map(|host| {
                let host = Host::new(host, programs()).at(addresses);
                health_url::HealthUrl::new(host, *port, *is_secure, name, checker.interval)
            }),
            programs: programs(),
        }),
        Probe::SplitBrain { hosts } => Arc::new(ping::AnyPing::new(hosts, &with.programs)),
        Probe::Process(wanted) => Arc::new(process::Process::new(wanted, with.processes.clone())),
        Probe::Test(wanted) => Arc::new(test::Test::new(wanted.clone())),
        Probe::Unit { name } => Arc::new(unit::Unit::new(name, with.programs.retries())),
        Probe::Custom {
            program,
            arguments,
            timeout,
        } => {
            let custom = Custom::new(checker.resource.clone(), program, arguments, *timeout, with);
            return Source::Program(Arc::new(custom));
        }
    };
    Source::Looks(look)
}
