//! `skcli protect` on booted systems, with the distribution's own packages. `--no-capture` shows each command and its output.

mod databases;
mod faults;
mod housekeeping;
mod no_loss;
mod second_year;
mod services;
mod upgrade;

use std::time::{Duration, Instant};

use testbed::guest::{self, Fault, Guest, Guests, Image};
use testbed::lab::{CLIENT, Lab};
use testbed::topology::Topology;
use testbed::wait;

const DEADLINE: Duration = Duration::from_secs(90);
const PROTECT_SHOP: &str = "skcli protect shop.service postgresql --address 10.77.1.100 --yes";
const FORM_CLUSTER: &str = "cat >/root/cluster.yaml <<END
cluster: shop
servers: [{name: s1, address: 10.77.1.1}, {name: s2, address: 10.77.1.2}]
tiebreaker: {store: /mnt/nas}
END
SIDEKICK_SECRET=6d1f0c9be2a44785a3c0f17d5e8b92c4 skcli apply /root/cluster.yaml";

/// A cluster of two booted servers.
struct Pair {
    guests: Guests,
    lab: Lab,
    began: Instant,
}

impl Pair {
    /// s1 has run `packages` and `setup` before it got Sidekick. s2 gets the packages last, so its accounts have other numbers.
    fn boot(image: Image, packages: &str, setup: &str) -> Pair {
        needs::skip_if(guest::missing_for_containers());
        let (lab, guests) =
            Guests::boot_containers(Topology::load("pair").unwrap(), image).unwrap();
        let sidekick = "apt-get install /vagrant/sidekick.deb";
        let packages = format!("apt-get install --no-install-recommends {packages}");
        let install = |guest: Guest<'_>| {
            let steps = match guest.name() {
                "s1" => [&packages, setup, sidekick],
                _ => [sidekick, "adduser --system --group other", &packages],
            };
            steps.iter().try_for_each(|it| guest.run(it).map(drop))
        };
        guests.on_all(install).unwrap();
        let pair = Pair {
            guests,
            lab,
            began: Instant::now(),
        };
        pair.run("s1", FORM_CLUSTER);
        pair.run("s2", FORM_CLUSTER);
        pair
    }

    fn guest(&self, server: &str) -> Guest<'_> {
        self.guests.named(server).unwrap()
    }

    fn attempt(&self, server: &str, script: &str) -> Result<String, String> {
        self.guest(server)
            .run(&format!("cd /; {script}"))
            .map_err(|error| format!("{error:#}"))
    }

    #[track_caller]
    fn run(&self, server: &str, script: &str) -> String {
        let output = self.attempt(server, script).unwrap();
        eprintln!("{:.0?} {server}# {script}\n{output}", self.began.elapsed());
        output
    }

    #[track_caller]
    fn until(&self, server: &str, script: &str) -> String {
        wait::until(script, DEADLINE, || self.attempt(server, script)).unwrap()
    }

    /// The command fails, and its output has `text`.
    #[track_caller]
    fn fails(&self, server: &str, command: &str, text: &str) {
        let output = self.run(server, &format!("if {command} 2>&1; then exit 1; fi"));
        assert!(output.contains(text), "{command}: {output}");
    }

    #[track_caller]
    fn wait_healthy(&self) {
        self.until("s1", "skcli cluster check");
    }

    fn cut(&self, server: &str) {
        self.guest(server).suffer(Fault::PowerCut).unwrap();
    }

    fn power_on(&self, server: &str) {
        self.guest(server).suffer(Fault::PowerOn).unwrap();
        self.guest(server).wait_booted().unwrap();
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        for guest in ["s1", "s2"]
            .into_iter()
            .filter(|_| std::thread::panicking())
        {
            let log = self.attempt(guest, "journalctl -b --no-hostname | grep -v -e nightly -e ' run-' | tail -n 60 | cut -c-300; skcli status");
            eprintln!("{guest}:\n{}", log.unwrap_or_else(|it| it));
        }
    }
}

#[test]
#[ignore = "needs a lab"]
fn in_the_console() {
    needs::programs(&["node", "chromium"]);
    let pair = Pair::boot(
        Image::Debian13,
        "postgresql",
        include_str!("protect/shop.sh"),
    );
    // Once the standby has a copy, the configuration changes on the primary.
    pair.run("s1", "systemd-run sh -c 'until skcli module state shop | grep -q SECOND..Ready; do sleep 1; done; echo THEME=dark >>/etc/shop/shop.env; skcli cluster check'");
    let link = pair.until(
        "s1",
        "skcli console open | grep -om 1 'https://[^ ]*#enter=[^ ]*'",
    );
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../console/tests/protect.js");
    let directory = format!("SIDEKICK_LAB={}", pair.lab.site().directory().display());
    let finished = pair
        .lab
        .exec(
            CLIENT,
            &[
                "env",
                &directory,
                "SIDEKICK_LAB_ADDRESSES={}",
                "node",
                script,
                &link,
            ],
            3 * DEADLINE,
        )
        .unwrap();
    assert!(
        finished.is_success(),
        "{}{}",
        finished.stdout,
        finished.stderr
    );
    pair.run("s2", "grep THEME=dark /etc/shop/shop.env");
    pair.until("s1", "curl -fs localhost:8080; ! findmnt -S sidekick");
}
