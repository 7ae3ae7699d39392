//! The fixture of all tests on booted systems.

use std::process::Command;
use std::time::{Duration, Instant};

use testbed::guest::{self, Fault, Guest, Guests, Image};
use testbed::lab::{CLIENT, Lab};
use testbed::topology::Topology;
use testbed::wait;

pub(crate) const DEADLINE: Duration = Duration::from_secs(90);
const REST_MAX: Duration = Duration::from_secs(3);
/// As if Sidekick and another package had been installed first.
const FURTHER_ACCOUNTS: &str = "useradd --system --user-group --home-dir /nonexistent --shell /usr/sbin/nologin sidekick-console; adduser --system --group other";
/// A container cannot create a block device, so the host mounts one in the namespace `$1`, at `$2`. It has `$3` MiB.
const MOUNT_DISK: &str = r#"image=$(mktemp); truncate -s $3M $image; mkfs.ext4 -q -m 0 $image
device=$(losetup --find --show $image); rm $image; trap 'losetup -d $device' EXIT
process=$(find /proc/[0-9]*/ns/mnt -lname "*${1//[^0-9]}*" -print -quit 2>/dev/null | cut -d/ -f3)
nsenter -t $process -m -p sh -ec "mknod $device b $(stat -c '%Hr %Lr' $device); mount $device $2""#;
pub(crate) const FORM_CLUSTER: &str = "cat >/root/cluster.yaml <<END
cluster: shop
servers: [{name: s1, address: 10.77.1.1}, {name: s2, address: 10.77.1.2}]
tiebreaker: {store: /mnt/nas}
END
SIDEKICK_SECRET=6d1f0c9be2a44785a3c0f17d5e8b92c4 skcli apply /root/cluster.yaml";

/// A cluster of two booted servers.
pub(crate) struct Pair {
    pub(crate) guests: Guests,
    pub(crate) lab: Lab,
    began: Instant,
}

impl Pair {
    /// Two servers without Sidekick, on which `preparation` has run.
    pub(crate) fn prepared(image: Image, preparation: [&str; 2]) -> Pair {
        Pair::in_topology("pair", image, &preparation)
    }

    /// The same with a third member, or others. `preparation` has a script for each.
    pub(crate) fn in_topology(topology: &str, image: Image, preparation: &[&str]) -> Pair {
        needs::skip_if(guest::missing_for_containers());
        let topology = Topology::load(topology).unwrap();
        let (lab, guests) = Guests::boot_prepared(topology, image, preparation).unwrap();
        Pair {
            guests,
            lab,
            began: Instant::now(),
        }
    }

    /// Two servers without Sidekick. Each line of `packages` is one installation. Their accounts have other numbers on s2.
    pub(crate) fn with_packages(image: Image, packages: &str) -> Pair {
        let commands = packages
            .split('\n')
            .map(|it| format!("apt-get install --no-install-recommends {it}"));
        let packages = Vec::from_iter(commands).join("\n\n");
        Pair::prepared(
            image,
            [&packages, &format!("{FURTHER_ACCOUNTS}; {packages}")],
        )
    }

    /// A cluster of such servers. s1 has run `setup` before it got Sidekick.
    pub(crate) fn boot(image: Image, packages: &str, setup: &str) -> Pair {
        let pair = Pair::with_packages(image, packages);
        pair.guest("s1").run(setup).unwrap();
        pair.form_cluster();
        pair
    }

    pub(crate) fn form_cluster(&self) {
        self.on_both("dpkg -i /vagrant/sidekick.deb");
        self.run("s1", FORM_CLUSTER);
        self.run("s2", FORM_CLUSTER);
    }

    pub(crate) fn on_both(&self, script: &str) {
        self.guests.on_all(|it| it.run(script).map(drop)).unwrap();
    }

    pub(crate) fn guest(&self, server: &str) -> Guest<'_> {
        self.guests.named(server).unwrap()
    }

    pub(crate) fn attempt(&self, server: &str, script: &str) -> Result<String, String> {
        self.guest(server)
            .run(&format!("cd /; {script}"))
            .map_err(|error| format!("{error:#}"))
    }

    #[track_caller]
    pub(crate) fn run(&self, server: &str, script: &str) -> String {
        let output = self.attempt(server, script).unwrap();
        eprintln!("{:.0?} {server}# {script}\n{output}", self.began.elapsed());
        output
    }

    #[track_caller]
    pub(crate) fn until(&self, server: &str, script: &str) -> String {
        // `skcli cluster check` makes both servers run their checks. Without a rest, waiting would take a whole core from them.
        let look = || {
            let began = Instant::now();
            let output = self.attempt(server, script);
            output.inspect_err(|_| std::thread::sleep((began.elapsed() * 2).min(REST_MAX)))
        };
        wait::until(script, DEADLINE, look).unwrap()
    }

    /// The command fails, and its output has `text`.
    #[track_caller]
    pub(crate) fn fails(&self, server: &str, command: &str, text: &str) {
        let output = self.run(server, &format!("if {command} 2>&1; then exit 1; fi"));
        assert!(output.contains(text), "{command}: {output}");
    }

    #[track_caller]
    pub(crate) fn wait_healthy(&self) {
        self.until("s1", "skcli cluster check");
    }

    /// Waits until the check on `server` fails with `text`.
    #[track_caller]
    pub(crate) fn wait_reported(&self, server: &str, text: &str) {
        self.until(
            server,
            &format!("! skcli cluster check >/tmp/status && grep -F -e '{text}' /tmp/status"),
        );
    }

    /// Follows the advice that `cluster leave` prints, without a pause in between.
    #[track_caller]
    pub(crate) fn leave_and_unblock(&self, server: &str, module: &str) {
        let script = format!(
            "$(skcli cluster leave --alone --yes | grep -o 'skcli unprotect {module} --force') --yes"
        );
        self.run(server, &script);
    }

    /// Runs this file of `console/tests` on the client, with a link to the console of s1.
    pub(crate) fn browse(&self, file: &str) {
        let link = self.until(
            "s1",
            "skcli console open | grep -om 1 'https://[^ ]*#enter=[^ ]*'",
        );
        let script = format!("{}/../console/tests/{file}", env!("CARGO_MANIFEST_DIR"));
        let directory = format!("SIDEKICK_LAB={}", self.lab.site().directory().display());
        let command = [
            "env",
            &directory,
            "SIDEKICK_LAB_ADDRESSES={}",
            "node",
            &script,
            &link,
        ];
        let finished = self.lab.exec(CLIENT, &command, 3 * DEADLINE).unwrap();
        assert!(
            finished.is_success(),
            "{}{}",
            finished.stdout,
            finished.stderr
        );
    }

    /// Mounts an empty disk, which lasts until the server reboots.
    pub(crate) fn mount_disk(&self, server: &str, point: &str, size_mib: u32) {
        let namespace = self.run(server, "readlink /proc/1/ns/mnt");
        let mounted = Command::new("bash")
            .args([
                "-ec",
                MOUNT_DISK,
                "-",
                &namespace,
                point,
                &size_mib.to_string(),
            ])
            .status();
        assert!(mounted.unwrap().success());
    }

    pub(crate) fn cut(&self, server: &str) {
        self.guest(server).suffer(Fault::PowerCut).unwrap();
    }

    pub(crate) fn power_on(&self, server: &str) {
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
