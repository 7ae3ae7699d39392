//! The tests of `make test-long`. A test's place states its tier: `make test` runs all but those in this module (`.config/nextest.toml`).

mod backups;
mod health;
mod journals;
mod mapped;
mod protect;
mod sabotage;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs a command of `testbed`. Its exit status 77 is a skip.
fn run(command: &mut Command) {
    let ended = command.output().unwrap();
    let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    if ended.status.code() == Some(77) {
        let why = said.lines().find_map(|line| line.strip_prefix("skipped: "));
        needs::skip(why.unwrap());
    }
    assert!(ended.status.success(), "{said}");
}

/// A program below the target directory that `make test-long` builds.
fn built(path: &str) -> PathBuf {
    let debug = Path::new(env!("CARGO_BIN_EXE_testbed")).parent().unwrap();
    let program = debug.with_file_name(path);
    needs::that(
        program.is_file(),
        &format!("{path}, which make test-long builds"),
    );
    program
}

mod scenarios {
    use super::*;

    fn scenario(name: &str, options: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_testbed"));
        command
            .args(["scenario", "run", name])
            .args(options.split_whitespace());
        command
    }

    /// A test for each of these scenarios, with its options.
    macro_rules! scenarios {
        ($($name:ident $($options:literal)?)*) => {
            $(
                #[test]
                fn $name() {
                    run(&mut scenario(stringify!($name), concat!("" $(, $options)?)));
                }
            )*
        };
    }

    scenarios! {
        active_active_power_cut
        addition_open_over_restart "--light"
        bad_input "--light"
        behind_haproxy
        blackout_every_order
        boot_clocks_differ "--light"
        boot_decides "--light"
        change_below_mount "--light"
        clock_steps "--light"
        command_relayed "--light"
        default_primary "--light"
        dry_runs "--light"
        failed_disk_of_secondary
        failover_off "--light"
        farm_bad_input "--light"
        farm_beside_others "--light"
        farm_daemon_frozen "--light"
        farm_daemon_frozen_directed
        farm_firewalls "--light"
        farm_mirror_power_cut
        farm_of_apache
        farm_server_cut_off_directed
        farm_server_drained_directed
        farm_server_joins
        farm_server_power_cut
        faulty_copy_of_primary
        faulty_copy_of_secondary
        faulty_state_of_primary
        faulty_state_of_secondary
        fence_all_rungs_broken "--light"
        fence_processes_survive "--light"
        fence_stop_script_hangs "--light"
        force_on_the_wrong_side "--light"
        host_names "--light"
        last_primary
        members_come_and_go "--light"
        mirror_without_files "--light"
        n_1_power_cut
        n_1_second_loss
        old_disk_of_primary "--light"
        old_disk_of_secondary
        one_lan_lost "--light"
        operator_commands "--minutes 5"
        operator_sequences "--minutes 5"
        operator_sequences_witness
        pair_under_load
        router_power_cut "--repeat 8"
        rules_in_time
        secondary_does_not_confirm "--light"
        seven_members "--light"
        status_and_troubles "--light"
        stop_outlasts_daemon
        store_blackout "--light"
        store_farm "--light"
        store_holder_lost "--light"
        store_is_unfit "--light"
        store_link_cut "--repeat 4"
        store_misbehaves "--repeat 6"
        store_power_cut "--repeat 8"
        store_records_takeover_cut "--light"
        store_server_replaced
        storm
        switch_unused "--light"
        templates "--light"
        templates_further
        templates_large
        templates_rhel
        tiebreaker_changes
        trees_pgbench "--app postgresql --seconds 5"
        trees_sqlite
        trees_tar
        unfit_disk_of_primary
        unfit_disk_of_secondary
        upgrade_active_active
        upgrade_bad_program
        upgrade_farm_mirror
        upgrade_pair
        upgrade_power_cuts
        verified_and_scheduled
        virtual_machine_by_virsh
        virtual_machine_from_vhdx
        virtual_machine_hangs
        virtual_machine_with_uefi
        watch_words
        watchdog_silent "--light"
    }

    #[test]
    fn arm64_witness() {
        needs::programs(&["qemu-aarch64"]);
        let sknode = built("cross/aarch64-unknown-linux-gnu/release/sknode");
        run(scenario("arm64_witness", "--repeat 2").env("SIDEKICK_ARM64_SKNODE", sknode));
    }

    fn beside(release: &str, name: &str, options: &str) {
        let earlier = built(&format!("earlier/{release}/sknode"));
        run(scenario(name, options).env("SIDEKICK_EARLIER_SKNODE", earlier));
    }

    #[test]
    fn earlier_release() {
        beside("d4d353eb", "earlier_release", "");
    }

    #[test]
    fn earlier_split() {
        beside("d4d353eb", "earlier_split", "--repeat 2");
    }

    #[test]
    fn earlier_pair() {
        beside("0a1e0b1", "earlier_pair", "");
    }

    #[test]
    fn earlier_release_without_newer_words() {
        beside("0a1e0b1", "earlier_release", "");
    }
}

mod guests {
    use super::*;

    /// One round of each scenario, with optimized programs, because emulation is slow.
    fn play(arguments: &str) {
        run(Command::new(built("release/testbed"))
            .args(["guests", "run", "--repeat=1"])
            .args(arguments.split(' ')));
    }

    #[test]
    fn alone_on_linux_5_10_with_xfs() {
        play("--kernel=11 --file-system=xfs setuid_cleared fencing farm_power_cut blackout");
    }

    #[test]
    fn alone_on_btrfs_with_a_store_on_nfs() {
        play("--file-system=btrfs store_on_nfs");
    }

    #[test]
    fn alone_with_docker() {
        play("docker");
    }

    #[test]
    fn alone_with_libvirt() {
        play("libvirt");
    }

    #[test]
    fn alone_with_firewalld() {
        play("firewalld");
    }

    #[test]
    fn alone_with_ufw() {
        play("ufw");
    }

    #[test]
    fn alone_with_selinux_protect() {
        play("selinux_protect");
    }

    #[test]
    fn alone_with_selinux_template() {
        play("selinux_template");
    }

    #[test]
    fn alone_with_selinux_docker() {
        play("selinux_docker");
    }
}

mod campaigns {
    #[test]
    fn matrix_slice_with_a_store() {
        crate::campaigns::matrix_slice("1/320".parse().ok(), true);
    }

    #[test]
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
                fn $name() {
                    crate::console::file(&concat!($folder, stringify!($name)).replace('_', "-"));
                }
            )*
        };
    }

    /// These take too long for `make test`.
    mod basic {
        files! { "": fresh_pair notifications page_faults page_screens page_tasks page_together }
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
    fn windows() {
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
    fn page_speed() {
        with_release_build("long/page-speed");
    }

    #[test]
    fn rest_tabs() {
        with_release_build("long/rest-tabs");
    }
}

/// The full names of the tests of this program.
pub(crate) fn all_tests() -> BTreeSet<String> {
    let listed = Command::new(std::env::current_exe().unwrap())
        .arg("--list")
        .output();
    let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
    let names = listed
        .lines()
        .filter_map(|line| line.strip_suffix(": test"));
    names.map(str::to_owned).collect()
}
