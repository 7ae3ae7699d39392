//! The tests that `make test` omits. A test whose name or module begins with `release_PART` belongs to `make test-release PART=PART`, and any
//! other to `make test-long`. One that begins with `alone_` measures time (`.config/nextest.toml`).

mod backups;
mod event_ring;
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
                #[ignore = "needs a lab"]
                fn $name() {
                    run(&mut scenario(stringify!($name), concat!("" $(, $options)?)));
                }
            )*
        };
    }

    scenarios! {
        active_active_power_cut
        behind_haproxy
        blackout_every_order
        failed_disk_of_secondary
        farm_daemon_frozen_directed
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
        last_primary
        n_1_power_cut
        n_1_second_loss
        old_disk_of_secondary
        operator_commands "--minutes 5"
        operator_sequences "--minutes 5"
        operator_sequences_witness
        pair_under_load
        router_power_cut "--repeat 8"
        rules_in_time
        stop_outlasts_daemon
        store_link_cut "--repeat 4"
        store_misbehaves "--repeat 6"
        store_power_cut "--repeat 8"
        store_server_replaced
        storm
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
    }

    /// The client rests between its writes, so more labs run side by side.
    mod light {
        use super::*;

        scenarios! {
            addition_open_over_restart "--light"
            bad_input "--light"
            boot_clocks_differ "--light"
            boot_decides "--light"
            change_below_mount "--light"
            clock_steps "--light"
            command_relayed "--light"
            default_primary "--light"
            dry_runs "--light"
            failover_off "--light"
            farm_bad_input "--light"
            farm_beside_others "--light"
            farm_daemon_frozen "--light"
            farm_firewalls "--light"
            fence_all_rungs_broken "--light"
            fence_processes_survive "--light"
            fence_stop_script_hangs "--light"
            force_on_the_wrong_side "--light"
            host_names "--light"
            members_come_and_go "--light"
            mirror_without_files "--light"
            old_disk_of_primary "--light"
            one_lan_lost "--light"
            secondary_does_not_confirm "--light"
            seven_members "--light"
            status_and_troubles "--light"
            store_blackout "--light"
            store_farm "--light"
            store_holder_lost "--light"
            store_is_unfit "--light"
            store_records_takeover_cut "--light"
            switch_unused "--light"
            templates "--light"
            watchdog_silent "--light"
        }
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_cross_arm64_witness() {
        needs::programs(&["qemu-aarch64"]);
        let sknode = built("cross/aarch64-unknown-linux-gnu/release/sknode");
        run(scenario("arm64_witness", "--repeat 2").env("SIDEKICK_ARM64_SKNODE", sknode));
    }

    fn beside(release: &str, name: &str, options: &str) {
        let earlier = built(&format!("earlier/{release}/sknode"));
        run(scenario(name, options).env("SIDEKICK_EARLIER_SKNODE", earlier));
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_earlier_release() {
        beside("d4d353eb", "earlier_release", "");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_earlier_split() {
        beside("d4d353eb", "earlier_split", "--repeat 2");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_earlier_pair() {
        beside("0a1e0b1", "earlier_pair", "");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn release_earlier_release_without_newer_words() {
        beside("0a1e0b1", "earlier_release", "");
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
    }
}

mod campaigns {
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
