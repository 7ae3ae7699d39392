//! A power switch for each server: `ipmi_sim` on the appliance, whose "off" kills everything in that server.

use super::{address, write_private};
use crate::lab::{APPLIANCE, Lab};
use crate::wait;
use anyhow::Context as _;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const FIRST_PORT: u16 = 6230;
const PASSWORD: &str = "secret-of-a-switch";
const DARK_DEADLINE: Duration = Duration::from_secs(20);
const CONTROLLER: &str = "\
mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02
mc_enable 0x20
";

/// The running switches.
#[derive(Debug)]
pub struct Switches {
    /// For `--options`.
    pub options: String,
    directory: PathBuf,
}

impl Switches {
    /// The servers that were switched off, in that order.
    pub fn switched_off(&self) -> Vec<String> {
        let noted = fs::read_to_string(self.directory.join("switched-off")).unwrap_or_default();
        noted.lines().map(str::to_owned).collect()
    }
}

impl Lab {
    /// The switches, which start at the first call.
    ///
    /// # Errors
    /// `ipmi_sim` is missing or does not start.
    pub fn switches(&mut self) -> anyhow::Result<&Switches> {
        if self.appliance()?.switches.is_none() {
            let mut options = Vec::new();
            for node in self.topology.nodes.clone() {
                let file = self.start_switch(&node.name, FIRST_PORT + u16::from(node.host))?;
                options.push(format!("{}={}", node.name, file.display()));
            }
            let switches = Switches {
                options: options.join(","),
                directory: self.appliance_directory(),
            };
            self.appliance()?.switches = Some(switches);
        }
        self.appliance()?.switches.as_ref().context("no switches")
    }

    /// Returns the file with the options for the fence agent.
    fn start_switch(&mut self, server: &str, port: u16) -> anyhow::Result<PathBuf> {
        let directory = self.appliance_directory();
        let path = |kind: &str| directory.join(format!("{server}.{kind}"));
        let (group, address) = (self.server(server)?.cgroup().display(), address());
        let chassis = format!(
            "#!/bin/sh\n\
             case \"$*\" in\n\
             'get power') sed -n 's/^populated /power:/p' '{group}/cgroup.events' ;;\n\
             'set power 0') echo 1 >'{group}/cgroup.kill' && echo {server} >>'{noted}' ;;\n\
             *) exit 1 ;;\n\
             esac\n",
            noted = directory.join("switched-off").display()
        );
        write_private(&path("chassis"), 0o700, &chassis)?;
        let lan = format!(
            "name \"{server}\"\n\
             set_working_mc 0x20\n\
             startlan 1\n\
             addr {address} {port}\n\
             priv_limit admin\n\
             allowed_auths_admin md5\n\
             guid a123456789abcdefa123456789abcdef\n\
             endlan\n\
             chassis_control \"{chassis}\"\n\
             user 2 true \"admin\" \"{PASSWORD}\" admin 10 md5\n",
            chassis = path("chassis").display()
        );
        write_private(&path("lan"), 0o600, &lan)?;
        fs::write(path("controller"), CONTROLLER)?;
        let options = format!(
            "ip={address}\nipport={port}\nlanplus=1\ncipher=3\nusername=admin\npassword={PASSWORD}\ndelay=5\n"
        );
        write_private(&path("options"), 0o600, &options)?;
        let script = format!(
            "cd '{}' && exec ipmi_sim -n -p -s . -c {server}.lan -f {server}.controller",
            directory.display()
        );
        self.start_service(&format!("switch-{server}"), &["sh", "-c", &script])?;
        let listens = format!("ss -Hlun sport = {port} | grep -q .");
        wait::answer("the start of a switch", || {
            self.must(APPLIANCE, &["sh", "-c", &listens])
        })?;
        Ok(path("options"))
    }

    /// Waits until a switch has cut the power of a server. It can then be powered on.
    ///
    /// # Errors
    /// Something still runs in it.
    pub fn wait_switched_off(&mut self, name: &str) -> anyhow::Result<()> {
        let events = self.server(name)?.cgroup().join("cgroup.events");
        wait::until(&format!("{name} to be off"), DARK_DEADLINE, || {
            let events = fs::read_to_string(&events).map_err(|e| e.to_string())?;
            events.contains("populated 0").then_some(()).ok_or(events)
        })?;
        self.go_dark(name)
    }
}
