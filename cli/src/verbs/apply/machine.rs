//! This machine: which one of the file it is, what it reaches, and its units of systemd.

use super::file::{Description, Machine};
use super::plan::Port;
use crate::failure::Failure;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;
use systemd::{Systemd, Unit, wait};

const PORT_DEFAULT: u16 = 9453;
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The address with the usual port, unless it has one.
pub(super) fn with_port(address: &str) -> String {
    match address.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, PORT_DEFAULT).to_string(),
        Err(_) if address.contains(':') => address.to_owned(),
        Err(_) => format!("{address}:{PORT_DEFAULT}"),
    }
}

fn resolve(address: &str) -> Vec<SocketAddr> {
    let found = with_port(address).to_socket_addrs();
    found.map(Iterator::collect).unwrap_or_default()
}

/// The name of this machine in the file.
pub(super) fn identify(description: &Description, given: Option<&str>) -> Result<String, Failure> {
    let own = crate::platform::own_addresses().unwrap_or_default();
    let is_this = |machine: &&Machine| match given {
        Some(name) => machine.name == name,
        None => machine.addresses().iter().any(|each| {
            let mut all = resolve(each).into_iter();
            all.any(|address| is_own(each, address.ip(), &own))
        }),
    };
    let found: Vec<&Machine> = description.machines().filter(is_this).collect();
    let what = match (found.as_slice(), given) {
        ([me], _) => return Ok(me.name.clone()),
        (_, Some(name)) => format!("the file has no machine {name}"),
        ([], None) => "this machine has none of the addresses in the file".to_owned(),
        (_, None) => "this machine has the addresses of several machines in the file".to_owned(),
    };
    Err(Failure::usage(
        what,
        "correct the file, or repeat the command with --server NAME",
    ))
}

/// Debian's `/etc/hosts` gives the name of the machine the address 127.0.1.1, which no interface has.
fn is_own(written: &str, ip: IpAddr, own: &[IpAddr]) -> bool {
    let is_name = with_port(written).parse::<SocketAddr>().is_err();
    own.contains(&ip) || (is_name && ip.is_loopback())
}

/// Only a member listens on the port of the cluster, so a machine that refuses the connection is up and in none.
pub(super) fn probe(machine: &Machine) -> Port {
    let mut port = Port::Silent;
    for address in machine.addresses().iter().flat_map(|each| resolve(each)) {
        match TcpStream::connect_timeout(&address, CONNECT_MAX) {
            Ok(_) => return Port::Open(address.to_string()),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => port = Port::Closed,
            Err(_) => {}
        }
    }
    port
}

/// False for a daemon below another root, which is not the one that this machine's systemd runs.
pub(super) fn has_units(socket: &Path) -> bool {
    socket == Path::new("/run/sidekick/control.sock") && Systemd::of("/").is_booted()
}

pub(super) fn is_enabled(unit: &str) -> Result<bool, Failure> {
    let shown = wait(Systemd::of("/").show(&[unit])).map_err(failed("query", unit))?;
    Ok(shown.iter().any(Unit::is_enabled))
}

/// Durable on return, because after a power cut a module would not find its copy.
pub(super) fn create_directory(path: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(path).map_err(Failure::io("create", path))?;
    for directory in path.ancestors() {
        // A parent may be on a file system that cannot sync.
        let _ = std::fs::File::open(directory).and_then(|it| it.sync_all());
    }
    Ok(())
}

/// `is_replaced`: the module does not serve the data of this unit, so a database must be unused.
pub(super) fn disable(name: &str, stops: bool, is_replaced: bool) -> Result<(), Failure> {
    if is_replaced {
        #[cfg(unix)]
        protect::databases::require_unused(Path::new("/"), &[name.to_owned()])
            .map_err(|it| super::stopped(tonic::Code::FailedPrecondition, &it.why, &it.next))?;
    }
    let verbs: &[&str] = if stops {
        &["disable", "stop"]
    } else {
        &["disable"]
    };
    for verb in verbs {
        wait(Systemd::of("/").control(&[verb], &[name])).map_err(failed("disable", name))?;
    }
    Ok(())
}

fn failed(action: &'static str, unit: &str) -> impl Fn(systemd::Error) -> Failure {
    move |error| Failure::io(action, unit)(io::Error::other(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_a_loopback_address_is_this_machine() {
        let own = [IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 1])];
        assert!(is_own("s1", IpAddr::from([127, 0, 1, 1]), &own));
        assert!(is_own("s1:7", IpAddr::from([10, 0, 0, 1]), &own));
        assert!(!is_own("s2", IpAddr::from([10, 0, 0, 2]), &own));
        assert!(!is_own("127.0.0.2", IpAddr::from([127, 0, 0, 2]), &own));
    }
}
