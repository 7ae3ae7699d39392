//! The tests that `make test` omits. A test whose name or module begins with `release_PART` belongs to `make test-release PART=PART`, and any
//! other to `make test-long`. One that begins with `alone_` measures time (`.config/nextest.toml`).

mod backups;
mod event_ring;
mod health;
mod hosts;
mod identity;
mod journals;
mod maintenance;
mod mapped;
pub(crate) mod pair;
mod protect;
mod recovery;
mod rejoin;
mod release_recovery;
mod reverted;
mod sabotage;
mod unknown;
mod updates;
mod vm;
mod zones;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a command of `testbed`. Its exit status 77 is a skip.
pub(crate) fn run(command: &mut Command) {
    let ended = command.output().unwrap();
    let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    if ended.status.code() == Some(77) {
        let why = said.lines().find_map(|line| line.strip_prefix("skipped: "));
        needs::skip(why.unwrap());
    }
    assert!(ended.status.success(), "{said}");
}

/// A program below the target directory that `make test-release` builds.
fn built(path: &str) -> PathBuf {
    let debug = Path::new(env!("CARGO_BIN_EXE_testbed")).parent().unwrap();
    let program = debug.with_file_name(path);
    needs::that(
        program.is_file(),
        &format!("{path}, which make test-release builds"),
    );
    program
}

mod scenarios {
    use super::*;
    use crate::scenarios::scenario;
    use testbed::lab::Tiebreaker;

    mod light {
        tests_of!(long_light "--light");
    }

    tests_of!(long "");

    /// The seed selects a store.
    #[test]
    #[ignore = "needs a lab"]
    fn operator_sequences_with_a_store() {
        needs::skip_if(Tiebreaker::Share.missing());
        run(&mut scenario("operator_sequences", "--seed 1 --light"));
    }

    #[test]
    #[ignore = "needs a lab"]
    fn tiebreaker_bad_input() {
        needs::skip_if(Tiebreaker::Bucket.missing());
        run(&mut scenario("tiebreaker_bad_input", "--seed 1 --light"));
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_cross_arm64_witness() {
        needs::programs(&["qemu-aarch64"]);
        let sknode = built("cross/aarch64-unknown-linux-gnu/release/sknode");
        run(scenario("arm64_witness", "--repeat 2").env("SIDEKICK_ARM64_SKNODE", sknode));
    }

    fn beside(name: &str, options: &str) {
        let earlier = built("earlier/a4883356/sknode");
        run(scenario(name, options).env("SIDEKICK_EARLIER_SKNODE", earlier));
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_earlier_release() {
        beside("earlier_release", "");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_earlier_split() {
        beside("earlier_split", "--repeat 2");
    }
}

mod guests {
    use super::*;

    /// A test for each run: one round of each scenario, with optimized programs, because emulation is slow.
    macro_rules! runs {
        ($($name:ident $arguments:literal)*) => {
            pub(super) const ARGUMENTS: &[&str] = &[$($arguments),*];
            $(
                #[test]
                #[ignore = "needs a lab"]
                fn $name() {
                    run(Command::new(built("release/testbed")).args(["guests", "run", "--repeat=1"]).args($arguments.split(' ')));
                }
            )*
        };
    }

    runs! {
        release_guests_boots "orderly_shutdown boots_alone disk_not_mounted started_at_boot disk_cache_lost"
        release_guests_faults "primary_power_cut double_power_cut primary_frozen kernel_panic clock_jump primary_reboot"
        release_guests_on_btrfs "--file-system=btrfs store_on_nfs"
        release_guests_on_linux_5_10 "--kernel=11 --file-system=xfs setuid_cleared fencing farm_power_cut blackout"
        release_guests_upgrade_and_samba "upgrade store_on_samba"
        release_selinux_docker "selinux_docker"
        release_selinux_protect "selinux_protect"
        release_selinux_template "selinux_template"
        release_systems_docker "docker"
        release_systems_firewalld "firewalld"
        release_systems_libvirt "libvirt"
        release_systems_ufw "ufw"
        release_systems_whole_server "whole_server"
        release_systems_whole_server_on_linux_6_12 "--kernel=13 whole_server"
    }
}

mod campaigns {
    use testbed::matrix::Options;
    use testbed::matrix::expectation::State;

    /// One rule of a firewall in a pair with a store, with a module on each server and either as the leader.
    fn one_way_fault(state: State, fault: &str) {
        crate::campaigns::play_matrix(&Options {
            state: Some(state),
            cuts: Some(fault.to_owned()),
            ..crate::campaigns::whole_matrix(true)
        });
    }

    #[test]
    #[ignore = "needs a lab"]
    fn regression_one_way_port_closed_on_the_standby() {
        one_way_fault(State::Mirrored, "port:s");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn one_way_primary_receives_nothing() {
        one_way_fault(State::Mirrored, "packets:p");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn one_way_port_closed_on_the_source_of_a_resync() {
        one_way_fault(State::Reintegrating, "port:p");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn matrix_slice_with_a_store() {
        crate::campaigns::matrix_slice("1/320".parse().ok(), true);
    }

    #[test]
    #[ignore = "needs a lab"]
    fn chaos_of_two_faults_with_a_store() {
        crate::campaigns::two_faults(7, true);
    }
}

mod console {
    use super::*;

    /// A test for each of these files in a folder below `console/tests`, whose names have `-` for `_`.
    macro_rules! files {
        ($folder:literal: $($name:ident)*) => {
            $(
                #[test]
                #[ignore = "needs a lab"]
                fn $name() {
                    crate::console::file(&concat!($folder, stringify!($name)).replace('_', "-"));
                }
            )*
        };
    }

    /// These take too long for `make test`. A file with a namesake in `long` runs as a part of that.
    mod basic {
        files! { "": fresh_pair notifications }
    }

    files! { "long/":
        fleet
        fresh_page
        fresh_page_rare
        graphs
        isolation
        logins
        page_faults
        page_logins
        page_module
        page_pictures
        page_reintegration
        page_screens
        page_tasks
        page_together
        page_topology
        rest_flood
        rest_stopped
        storm
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_cross_windows() {
        needs::programs(&["wine", "x86_64-w64-mingw32-gcc"]);
        let file = crate::console::path_of("long/windows");
        let skcli = built("cross/x86_64-pc-windows-gnu/release/skcli.exe");
        run(Command::new(env!("CARGO_BIN_EXE_testbed"))
            .args(["console", "--", "node", &file])
            .arg(skcli));
    }

    /// Limits of speed and memory apply to the programs that are shipped.
    fn with_release_build(name: &str) {
        let file = crate::console::path_of(name);
        run(Command::new(built("release/testbed")).args(["console", "--", "node", &file]));
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_optimized_page_speed() {
        with_release_build("long/page-speed");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_optimized_rest_tabs() {
        with_release_build("long/rest-tabs");
    }
}

/// Whether a test runs the guest scenario `name`.
pub(crate) fn runs_on_guests(name: &str) -> bool {
    guests::ARGUMENTS
        .iter()
        .flat_map(|it| it.split(' '))
        .any(|it| it == name)
}

/// The full names of the tests of this program, without the prefix of a release part.
pub(crate) fn all_tests() -> BTreeSet<String> {
    let listed = Command::new(std::env::current_exe().unwrap())
        .arg("--list")
        .output();
    let mut listed = String::from_utf8(listed.unwrap().stdout).unwrap();
    for prefix in ["::release_cross_", "::release_optimized_", "::release_"] {
        listed = listed.replace(prefix, "::");
    }
    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    names.map(str::to_owned).collect()
}
