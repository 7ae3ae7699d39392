//! All scenarios. `testbed scenario`, `testbed guests` and the tests are generated from this table.

/// Passes the rows of one back end to the macro `$user`.
///
/// A row for `labs` has the name, what it tests, its [start](crate::scenario::Start), its round, the duration of a round on two cores, the
/// limits over all rounds, and its tests with their options:
///
/// * `short` and `long_light` belong to `make test` and `make test-long`. The client rests between its writes, so more labs run side by side.
/// * `full_load` and `long` are the same for a fault that has to meet writes in progress.
///
/// A row for `guests` has the name, what it tests, its story, and the number and duration of its rounds under emulation.
#[macro_export]
macro_rules! scenarios {
    (labs => $user:ident) => {
        $user! {
            primary_power_cut: "the primary loses power: the other server takes over, no acknowledged write is lost, the first server returns",
                Mirrored => failover::primary_power_cut,
                5 s, limits [TAKEOVER], tests [full_load];
            heart_timeout: "as primary_power_cut, with a module whose <heart> asks for 0.5 s in a cluster of longer leases",
                MirroredWithShortHeart => failover::heart_timeout,
                15 s, limits [SHORT_TAKEOVER, SHORT_SERVED], tests [long];
            primary_daemon_killed: "SIGKILL to the primary's daemon while the application lives",
                Mirrored => failover::primary_daemon_killed,
                3 s, limits [TAKEOVER], tests [full_load];
            host_names: "a member, an address and a checker have names: the takeover needs no name server, and a changed name is a trouble",
                MirroredUnderLightLoad => names::host_names,
                15 s, limits [TAKEOVER], tests [long_light];
            primary_daemon_frozen: "the primary's daemon is stopped for 10 s (--seconds) and continued: it serves nothing of its former role",
                Mirrored => failover::primary_daemon_frozen,
                15 s, limits [TAKEOVER], tests [full_load "--seconds 4"];
            primary_isolated: "the primary is cut off from all members and clients, and later reachable again",
                Mirrored => failover::primary_isolated,
                15 s, limits [TAKEOVER], tests [full_load];
            primary_daemon_paused: "the primary's daemon is stopped for less than a lease: nothing moves",
                Mirrored => failover::primary_daemon_paused,
                15 s, limits [], tests [long];
            primary_daemon_frozen_briefly: "the primary's daemon is stopped for about as long as the leases: its role stays or moves, and has one owner",
                Mirrored => failover::primary_daemon_frozen_briefly,
                15 s, limits [BRIEF_GAP], tests [long];
            pair_link_cut: "the link between the servers is cut while in sync, resyncing or switching over: the service continues",
                Mirrored => links::pair_link_cut,
                15 s, limits [], tests [full_load];
            flapping_link: "the link between the servers comes and goes for ten minutes (--minutes): no role moves, no memory leaks",
                Mirrored => links::flapping_link,
                15 s, limits [STALL_GAP], tests [long_light "--seconds 8"];
            one_lan_lost: "one of two LANs is lost: the primary stays, both copies are in sync over the other",
                Mirrored => links::one_lan_lost,
                15 s, limits [STALL], tests [long_light];
            command_relayed: "commands typed on a server that reaches neither the leader nor the primary: done once, with the right answer",
                Mirrored => relayed::command_relayed,
                15 s, limits [], tests [long_light];
            clock_steps: "wall clocks jump by hours, drift and flicker: no role moves, no writer waits",
                Mirrored => clocks::clock_steps,
                15 s, limits [], tests [long_light];
            boot_clocks_differ: "servers that have been up for different times agree on leases",
                Mirrored => clocks::boot_clocks_differ,
                15 s, limits [STALL], tests [long_light];
            swap: "a planned switchover: no reintegration, the gap is the application's own stop and start",
                MirroredWithoutFault => failover::swap,
                15 s, limits [], tests [full_load];
            secondary_power_cut: "the secondary loses power; the writer stalls briefly and continues alone",
                Mirrored => survival::secondary_power_cut,
                15 s, limits [STALL], tests [full_load];
            witness_lost: "the witness loses power: nothing happens to the service",
                Mirrored => survival::witness_lost,
                15 s, limits [WITNESS_STALL], tests [long_light];
            blackout: "everything loses power at once and returns in any order",
                Mirrored => blackout::blackout,
                15 s, limits [], tests [full_load];
            blackout_every_order: "as blackout, with each of the six orders of return",
                Mirrored => blackout::blackout_every_order,
                15 s, limits [], tests [long];
            stale_server_starts_first: "the server with the older copy returns first: it waits, and names the other server",
                Mirrored => blackout::stale_server_starts_first,
                15 s, limits [], tests [short];
            alone_without_quorum: "the only whole copy serves on without any other voter, also after a restart; then all return",
                Mirrored => alone::alone_without_quorum,
                15 s, limits [], tests [short];
            addition_open_over_restart: "the primary dies while it adds its peer, and restarts cut off: it serves nothing before a majority answers",
                Mirrored => alone::addition_open_over_restart,
                15 s, limits [], tests [long_light];
            addition_cannot_be_noted: "the primary cannot write the note before it adds its peer: it does not add it, and writers continue when the peer dies again",
                Mirrored => alone::addition_cannot_be_noted,
                15 s, limits [STALL], tests [short];
            force_on_the_wrong_side: "an operator forces a copy that lacks writes, with every misuse: the writes of the other copy are set aside",
                Formed => force::force,
                15 s, limits [], tests [long_light];
            disk_not_mounted: "a disk is not mounted after a reboot, a mirror is unmounted, a disk is new: no good file is deleted",
                Formed => copies::disk_not_mounted,
                15 s, limits [], tests [short];
            blackout_disk_missing: "both servers lose power and return one after the other, without the disk of one or both: who has a copy leads",
                Formed => copies::blackout_disk_missing,
                15 s, limits [], tests [short];
            foreign_files: "the second server has files of its own, at first and while it is stopped: counted, set aside, listed",
                Formed => copies::foreign_files,
                15 s, limits [], tests [short];
            secondary_does_not_confirm: "the secondary refuses a change during a switchover, a stop and the end of the daemon: it does not get the role",
                Formed => unconfirmed::secondary_does_not_confirm,
                15 s, limits [], tests [long_light];
            outside_writers: "programs outside the module write during switchovers: nothing passes the mirror, and gathered writes arrive",
                Formed => copies::outside_writers,
                15 s, limits [], tests [short];
            cover_holds: "nothing writes past the mirror across a crash, a restart and a boot, nor from a container that was started first",
                Formed => covers::cover_holds,
                15 s, limits [], tests [short];
            change_below_mount: "the background scan finds changes below the mounts of both servers, and a resync loses neither",
                Formed => covers::change_below_mount,
                15 s, limits [], tests [long_light];
            several_directories: "a module with two directories on two file systems: swap, lost LAN, power cut, return without one disk",
                Formed => directories::several_directories,
                15 s, limits [], tests [short];
            verified_and_scheduled: "verify finds and repairs damage, a reintegration shows its progress over a cut, and syncat never promotes a stale copy",
                Formed => upkeep::verified_and_scheduled,
                15 s, limits [], tests [long];
            mount_inside: "a file system mounted inside the directory is refused, then named and used in both roles",
                Formed => inner_mounts::mount_inside,
                15 s, limits [], tests [long_light];
            forced_unmount: "the stop script runs `umount -f` on a bind mount of the directory; restart and switchover succeed",
                Formed => inner_mounts::forced_unmount,
                15 s, limits [], tests [long_light];
            reinstalled_at_once: "a module is uninstalled and installed again at once; the copy that was out of date leads only by force",
                Formed => force::reinstalled_at_once,
                15 s, limits [], tests [short];
            stop_script_defies: "stop script and application ignore every signal and fork: a server that is cut off still kills them all",
                Formed => fencing::stop_script_defies,
                15 s, limits [], tests [short];
            application_dies: "the application dies again and again: restarts, then a takeover; a process that writes below the mirror is named",
                Formed => application::application_dies,
                15 s, limits [], tests [short];
            checkers_act: "a port closes, a process ends, a custom checker says down: the application restarts, or the other server leads",
                Formed => checkers::checkers_act,
                15 s, limits [], tests [short];
            as_in_safekit: "the acceptance tests of SafeKit's administrators, with SafeKit's commands: starts, stops, a cable, a gateway",
                Formed => as_in_safekit::as_in_safekit,
                15 s, limits [], tests [long_light];
            start_words: "a path of <tocheck> is missing: the module waits for it; the application sees its virtual host name on both servers",
                Formed => words::start_words,
                15 s, limits [], tests [long_light];
            watch_words: "a module without a directory is filled in; it pins its neighbour, asks a health URL, and moves when a request to its directory hangs",
                Formed => watch_words::watch_words,
                15 s, limits [], tests [long];
            remedies: "a handler repairs a process of its own class, single services restart, a module follows the restart of another, a server reboots",
                Formed => remedies::remedies,
                15 s, limits [], tests [long_light];
            prestart_helpers: "what prestart leaves running outlives restarts and swaps, and comes back after fencing",
                Formed => helpers::prestart_helpers,
                15 s, limits [], tests [long_light];
            scripts_and_rules: "the rarer scripts, rules on built-in resources, the story of a move, the wrappers of a light module",
                Formed => scripts::scripts_and_rules,
                15 s, limits [], tests [long_light];
            last_primary: "defaultprim is lastprim, and the primary is stopped and started: it leads again",
                Mirrored => homecoming::last_primary,
                15 s, limits [], tests [long];
            templates: "the templates mirror, postgresql, redis and nginx of `skcli module new`: written to, swapped, read back",
                FormedFor(Applications::Small) => |arena| templates::templates(arena, Applications::Small),
                170 s, limits [], tests [long_light];
            templates_large: "the same for mariadb, samba and nfs",
                FormedFor(Applications::Large) => |arena| templates::templates(arena, Applications::Large),
                175 s, limits [], tests [long];
            templates_further: "the same for firebird, for ocf with the agents anything and nginx, and for compose with Podman",
                FormedFor(Applications::Further) => |arena| templates::templates(arena, Applications::Further),
                150 s, limits [], tests [long];
            templates_rhel: "the same for postgresql, nginx and samba, with the accounts and paths of RHEL",
                FormedFor(Applications::Rhel) => |arena| templates::templates(arena, Applications::Rhel),
                160 s, limits [], tests [long];
            virtual_machine_with_uefi: "the template vm with OVMF and swtpm: a variable and the TPM outlast a power cut",
                FormedWith(Starter::Qemu) => machine::with_uefi,
                15 s, limits [], tests [long];
            virtual_machine_hangs: "the template vm: a frozen QEMU is reported within 30 s, and runs again within 90 s",
                FormedWith(Starter::Qemu) => machine::hangs,
                60 s, limits [], tests [long];
            virtual_machine: "the template vm: a machine that counts on its disk is moved, paused and loses its server",
                FormedWith(Starter::Qemu) => |arena| machine::virtual_machine(arena, Starter::Qemu),
                15 s, limits [], tests [long_light];
            virtual_machine_from_vhdx: "the same with a disk from Hyper-V and emulated devices",
                FormedWith(Starter::QemuFromVhdx) => |arena| machine::virtual_machine(arena, Starter::QemuFromVhdx),
                15 s, limits [], tests [long];
            default_primary: "the server that defaultprim names is lost and returns: it leads again, once in ten minutes",
                Mirrored => homecoming::default_primary,
                15 s, limits [], tests [long_light];
            boot_decides: "a server boots: the module stays stopped there, or starts although it was stopped, as `boot` says",
                Mirrored => homecoming::boot_decides,
                15 s, limits [], tests [long_light];
            both_wait: "a failover rule forbids both servers to lead: the role does not go to and fro, and one leads afterwards",
                Formed => checkers::both_wait,
                15 s, limits [], tests [long_light];
            failover_off: "the primary of a module without failover is lost: nothing serves until it returns, or until an operator says so",
                Mirrored => homecoming::failover_off,
                15 s, limits [], tests [long_light];
            cached_reads_end: "the primary is isolated: its application does not even read cached pages once the other server serves",
                Formed => application::cached_reads_end,
                15 s, limits [], tests [short];
            stopped_everywhere: "a module is stopped on both servers, then one of them is lost: the other one starts it alone",
                Formed => application::stopped_everywhere,
                15 s, limits [], tests [long_light];
            fence_address_stays: "a primary is cut off and cannot remove its addresses: they expire before the other server has them",
                Mirrored => fencing::address_stays,
                15 s, limits [TAKEOVER], tests [short];
            fence_stop_script_hangs: "also, the stop script ignores signals, forks and never ends: all of it is killed",
                Mirrored => fencing::stop_script_hangs,
                15 s, limits [TAKEOVER], tests [long_light];
            fence_processes_survive: "also, a disk hangs below the scripts and a process, and another process has left the cgroup: the mount is aborted",
                Mirrored => fencing::processes_survive,
                15 s, limits [TAKEOVER], tests [long_light];
            fence_all_rungs_broken: "also, the mount was moved: the watchdog resets the server, once",
                Mirrored => fencing::all_rungs_broken,
                15 s, limits [TAKEOVER], tests [long_light];
            watchdog_silent: "the watchdog is armed only during the role, and resets a server whose daemon lives but does nothing",
                Mirrored => fencing::watchdog_silent,
                15 s, limits [TAKEOVER], tests [long_light];
            stop_outlasts_daemon: "a stopping daemon waits five minutes for a stop script, then kills the application and disarms its watchdog",
                Formed => fencing::stop_outlasts_daemon,
                15 s, limits [], tests [long];
            trees_git_build: "git clone, build and test of a real crate on the mount; both trees are equal after",
                Mirrored => trees::git_build,
                15 s, limits [], tests [long];
            trees_tar: "tar of a large tree on the mount; both trees are equal after",
                MirroredUnderLightLoad => trees::tar,
                15 s, limits [], tests [long];
            trees_sqlite: "SQLite with several writers and both journal modes on the mount; both trees are equal after",
                MirroredUnderLightLoad => trees::sqlite,
                15 s, limits [], tests [long];
            trees_pgbench: "pgbench through the virtual address (--seconds, 15); both trees are equal after (needs --app postgresql)",
                Mirrored => trees::pgbench,
                15 s, limits [], tests [long "--app postgresql --seconds 5"];
            members_come_and_go: "the witness leaves, another joins, certificates change: writers are not disturbed",
                Mirrored => membership::members_come_and_go,
                15 s, limits [WITNESS_STALL], tests [long_light];
            server_replaced: "a server is lost with its disk: one command puts a new one in its place, while the module serves",
                Mirrored => membership::server_replaced,
                15 s, limits [STALL], tests [long_light];
            removed_while_alone: "a primary that is cut off is removed, and the other server made primary: the first one stops when the links heal",
                Formed => membership::removed_while_alone,
                15 s, limits [], tests [short];
            old_disks: "a voter's disk is restored to an earlier state, or lacks its log: the voter is refused, and shows the commands that help",
                Formed => membership::old_disks,
                15 s, limits [], tests [short];
            old_disk_of_secondary: "the secondary's state directory is wiped, restored or lacks its log: the commands that it shows bring it back",
                Mirrored => membership::old_disk_of_secondary,
                15 s, limits [], tests [long];
            old_disk_of_primary: "as old_disk_of_secondary, for a primary that lost power",
                Mirrored => membership::old_disk_of_primary,
                15 s, limits [], tests [long_light];
            failed_disk_of_primary: "the disk below the primary's copy fails: the other server takes over, and the copy is rewritten on the disk",
                Mirrored => unfit_disks::failed_disk_of_primary,
                15 s, limits [], tests [full_load];
            failed_disk_of_secondary: "as failed_disk_of_primary, for the secondary: the primary continues alone",
                Mirrored => unfit_disks::failed_disk_of_secondary,
                15 s, limits [], tests [long];
            faulty_copy_of_primary: "the disk below the copy of the primary is frozen, full, slow and failing in turn",
                MirroredUnderLightLoad => |arena| unfit_disks::disk_faults(arena, Role::Primary, Below::Copy),
                60 s, limits [], tests [long];
            faulty_copy_of_secondary: "the disk below the copy of the secondary is frozen, full, slow and failing in turn",
                MirroredUnderLightLoad => |arena| unfit_disks::disk_faults(arena, Role::Secondary, Below::Copy),
                75 s, limits [], tests [long];
            faulty_state_of_primary: "the disk below the state directory of the primary is frozen, full, slow and failing in turn",
                MirroredUnderLightLoad => |arena| unfit_disks::disk_faults(arena, Role::Primary, Below::State),
                40 s, limits [], tests [long];
            faulty_state_of_secondary: "the disk below the state directory of the secondary is frozen, full, slow and failing in turn",
                MirroredUnderLightLoad => |arena| unfit_disks::disk_faults(arena, Role::Secondary, Below::State),
                45 s, limits [], tests [long];
            server_moves: "a running server gets another address and another name, and the old ones again",
                Formed => membership::server_moves,
                15 s, limits [], tests [long_light];
            pair_waits_for_its_voter: "two servers without a witness: the only voter is lost, and the other server says so; a witness joins later",
                Formed => membership::pair_waits_for_its_voter,
                15 s, limits [], tests [long_light];
            pair_under_load: "two servers without a witness: each is lost in each role; the service returns by itself, nothing is lost",
                Mirrored => membership::pair_under_load,
                15 s, limits [STALL], tests [long];
            pair_starts_anew: "two servers without a witness: the only voter is lost permanently; the other server creates a new cluster from its copy",
                Formed => membership::pair_starts_anew,
                15 s, limits [], tests [long_light];
            seven_members: "five voters and two learners: a learner, the primary and two voters are lost; a voter leaves, and a learner takes its vote",
                MirroredAmongSeven => membership::seven_members,
                15 s, limits [TAKEOVER], tests [long_light];
            unfit_disks: "a voter's state directory is full, then read-only: it says so and loses no entry, and the cluster continues",
                Formed => unfit_disks::unfit_disks,
                15 s, limits [], tests [long_light];
            unfit_disk_of_secondary: "the secondary's state directory is full, then read-only, under load: it says so, and is in sync after the repair",
                Mirrored => unfit_disks::unfit_disk_of_secondary,
                15 s, limits [], tests [long];
            unfit_disk_of_primary: "as unfit_disk_of_secondary, for the primary: the other server takes over",
                Mirrored => unfit_disks::unfit_disk_of_primary,
                15 s, limits [], tests [long];
            witness_by_token: "a daemon without --witness joins with the token of a witness, and stays one after a restart",
                Formed => clusters::witness_by_token,
                15 s, limits [], tests [long_light];
            witness_of_two_clusters: "one witness process is a member of two clusters at once",
                Formed => clusters::witness_of_two_clusters,
                15 s, limits [], tests [long_light];
            address_taken: "the virtual address is configured on the secondary, and taken by another machine: one owner, and a warning in the state",
                Formed => addresses::address_taken,
                15 s, limits [], tests [long_light];
            dry_runs: "every verb that changes something, with --dry-run: it shows the plan and the risk, and changes nothing",
                Formed => dry_runs::dry_runs,
                15 s, limits [], tests [long_light];
            bad_input: "wrong commands, tokens, packages and directories: each a clear error, and nothing changes",
                Formed => bad_input::bad_input,
                15 s, limits [], tests [long_light];
            farm_shares: "10,000 clients: shares follow the weights, a client stays on its server, only the clients of a server that leaves move",
                ThreeServers => farm::sharing::shares,
                15 s, limits [], tests [short];
            farm_server_power_cut: "a server loses power: new connections are answered soon, those to the others do not notice",
                ThreeServers => |arena| farm::losses::power_cut(arena, Flooded),
                15 s, limits [farm::ANSWERED], tests [long];
            farm_server_power_cut_directed: "as farm_server_power_cut, with vmac_directed",
                ThreeServers => |arena| farm::losses::power_cut(arena, Directed),
                15 s, limits [farm::ANSWERED], tests [long_light];
            farm_server_cut_off: "a server reaches the clients but no other server: it stops answering before its buckets move",
                ThreeServers => |arena| farm::losses::cut_off(arena, Flooded),
                15 s, limits [], tests [short];
            farm_server_cut_off_directed: "as farm_server_cut_off, with vmac_directed",
                ThreeServers => |arena| farm::losses::cut_off(arena, Directed),
                15 s, limits [], tests [long];
            farm_daemon_frozen: "a daemon is frozen, later killed: the kernel closes its filter, and the next daemon serves again",
                ThreeServers => |arena| farm::losses::frozen(arena, Flooded),
                15 s, limits [], tests [long_light];
            farm_daemon_frozen_directed: "as farm_daemon_frozen, with vmac_directed",
                ThreeServers => |arena| farm::losses::frozen(arena, Directed),
                15 s, limits [], tests [long];
            farm_server_joins: "a server joins under 400 connections: none breaks; ping and ARP get one answer",
                ThreeServers => |arena| farm::sharing::joins(arena, Flooded),
                15 s, limits [], tests [long];
            farm_server_joins_directed: "as farm_server_joins, with vmac_directed",
                ThreeServers => |arena| farm::sharing::joins(arena, Directed),
                15 s, limits [], tests [long_light];
            farm_server_drained: "a server is drained under 400 connections, another one stopped: none breaks, none is refused",
                ThreeServers => |arena| farm::sharing::drained(arena, Flooded),
                15 s, limits [], tests [short];
            farm_server_drained_directed: "as farm_server_drained, with vmac_directed",
                ThreeServers => |arena| farm::sharing::drained(arena, Directed),
                15 s, limits [], tests [long];
            farm_bad_input: "unknown servers, a taken address, a switch that does not flood: clear refusals, and nothing half set up",
                ThreeServers => farm::operating::bad_input,
                15 s, limits [], tests [long_light];
            farm_firewalls: "a firewall lacks the port, or all admit only clients: no client fails; a stopped server is a client",
                ThreeServers => farm::firewalls::firewalls,
                15 s, limits [], tests [long_light];
            farm_of_apache: "the template apache-farm: all servers answer, one loses power and returns",
                ThreeServersFor("apache2") => farm::apache::apache,
                65 s, limits [], tests [long];
            farm_beside_others: "a farm that scripts open, a light module and a mirror on the same servers, with rules and health URLs",
                ThreeServers => farm::operating::beside_others,
                15 s, limits [], tests [long_light];
            rules_in_time: "a process, a port, a gateway, a custom checker and a cable fail: each rule acts in time, and the module wakes up again",
                ThreeServers => farm::timing::rules_in_time,
                15 s, limits [], tests [long];
            store_power_cut: "a pair with a store loses a server; eight rounds cut each one as primary and not, as leader and not",
                Pair(Some(Share)) => pairs::losses::power_cut,
                7 s, limits [TAKEOVER], tests [full_load "--app postgresql", long "--repeat 8"];
            store_link_cut: "the link between the servers is cut and both reach the store: no role moves",
                Pair(Some(Bucket)) => pairs::losses::link_cut,
                10 s, limits [STALL_GAP], tests [long "--repeat 4"];
            store_blackout: "both servers lose power, and return in each order, also while one of them holds the vote",
                Pair(Some(Share)) => pairs::losses::blackouts,
                40 s, limits [], tests [long_light];
            store_misbehaves: "the link is cut while the store is gone, slow, loses answers, acts late, has another key or is full: one in each round",
                Pair(Some(Bucket)) => pairs::bad_stores::misbehaves,
                25 s, limits [], tests [long "--repeat 6"];
            store_is_unfit: "a store on one of the servers is refused; one that lost a record or a race is a fault until it is set again",
                FormedPair(Some(Share)) => pairs::unfit_stores::is_unfit,
                15 s, limits [], tests [long_light];
            store_holder_lost: "the holder of the vote is lost, the other server boots and waits; after seize the holder returns, and its files are saved",
                FormedPair(Some(Share)) => pairs::by_hand::holder_lost,
                15 s, limits [], tests [long_light];
            store_farm: "a farm of two servers loses each of them in turn",
                FormedPair(Some(Share)) => farm::either_of_two,
                15 s, limits [farm::ANSWERED], tests [long_light];
            router_power_cut: "as store_power_cut, with a router",
                Pair(Some(Router)) => pairs::losses::power_cut,
                6 s, limits [pairs::ROUTER_TAKEOVER], tests [long "--repeat 8"];
            router_split: "both servers reach the router but not each other, and both serve: afterwards each write is served or set aside",
                FormedPair(Some(Router)) => pairs::by_hand::router_split,
                15 s, limits [], tests [short];
            saved_tree_postgresql: "PostgreSQL starts from the saved losing tree of a split; the alert outlasts a blackout until it is accepted (needs PostgreSQL)",
                FormedPair(Some(Router)) => pairs::saved_trees::postgresql,
                15 s, limits [], tests [long_light "--app postgresql"];
            saved_tree_no_space: "a losing copy without writes raises no alert; one that does not fit stays untouched until the printed command is typed",
                FormedPair(None) => pairs::saved_trees::no_space,
                15 s, limits [], tests [long_light];
            switch_takeover: "a primary that is cut off is switched off",
                Pair(Some(Switch)) => pairs::switches::takeover,
                25 s, limits [pairs::SWITCH_TAKEOVER], tests [long_light];
            switch_unused: "a daemon that stops in order is not switched off; an unreachable switch promotes nobody",
                Pair(Some(Switch)) => pairs::switches::unused,
                50 s, limits [], tests [long_light];
            takeover_by_hand: "a pair without a tie-breaker loses its first server: one command takes over, and that server returns by itself",
                Pair(None) => pairs::by_hand::first_server_lost,
                15 s, limits [], tests [short];
            takeover_by_mistake: "as takeover_by_hand, but the first server keeps serving behind a cut: its files are saved",
                FormedPair(None) => pairs::by_hand::first_server_cut_off,
                15 s, limits [], tests [long_light];
            tiebreaker_changes: "witness, none, share, router, bucket and witness again, under load and without a pause",
                Mirrored => pairs::setting::changes,
                40 s, limits [WITNESS_STALL], tests [long];
            tiebreaker_bad_input: "three servers, a local directory, no such bucket or agent, a store of another cluster: refused, and nothing half set up",
                ThreeServers => pairs::setting::bad_input,
                15 s, limits [], tests [];
            store_server_replaced: "a pair with a store loses a server with its disk; a new one takes its place, and later takes over",
                Pair(Some(Share)) => pairs::setting::server_replaced,
                15 s, limits [STALL, TAKEOVER], tests [long];
            operator_sequences: "random faults and operator actions, with each tie-breaker and with none: one sequence, or as many as fit into --minutes",
                FormedPair(None) => |arena| sequences::random(arena, sequences::STEP_COUNT),
                40 s, limits [], tests [long "--minutes 5"];
            operator_sequences_witness: "as operator_sequences, with a witness",
                Formed => |arena| sequences::random(arena, sequences::STEP_COUNT),
                40 s, limits [], tests [long];
            operator_commands: "only the planned work of operator_sequences, with a witness: every command that changes a mirror, restores and power cuts",
                Formed => |arena| sequences::random(arena, 0),
                15 s, limits [], tests [long "--minutes 5"];
            router_stale_server_boots: "the former primary is shut down during a split and boots much later: the serving side keeps its data",
                FormedPair(Some(Router)) => |arena| sequences::fixed(arena, sequences::STALE_SERVER_BOOTS),
                15 s, limits [], tests [long_light];
            store_records_takeover: "a server that finds a newer takeover in the store does not serve, although its peer is down",
                FormedPair(Some(Share)) => |arena| sequences::fixed(arena, sequences::BOOT_WITH_PEER_DOWN),
                15 s, limits [], tests [long_light];
            store_records_takeover_cut: "as store_records_takeover, but the peer serves behind a cut",
                FormedPair(Some(Share)) => |arena| sequences::fixed(arena, sequences::BOOT_BEHIND_CUT),
                15 s, limits [], tests [long_light];
            ups_shutdown: "a UPS shuts both servers down, and either starts alone: automatically with a store, after a takeover without one",
                FormedPair(Some(Share)) => |arena| sequences::fixed(arena, sequences::UPS_SHUTDOWNS),
                45 s, limits [], tests [long_light];
            earlier_split: "a split and a takeover end with one winner when a server runs SIDEKICK_EARLIER_SKNODE; two rounds cover both servers",
                FormedPair(None) => sequences::earlier_split,
                50 s, limits [], tests [];
            status_and_troubles: "skcli status tells a switchover, a takeover and a lost majority; of two switchovers one is done; the history has each event once; cluster check finds what would spoil a takeover; an outage counts with its time without a majority",
                Formed => status::status_and_troubles,
                15 s, limits [], tests [long_light];
            mirror_without_files: "a mirror without <rfs> starts, switches over, and is taken over by a server that was away; its lone primary needs a majority",
                Formed => without::without_files,
                15 s, limits [], tests [long_light];
            behind_haproxy: "a mirror and a farm with ADDRESS=none: HAProxy follows the health URL through a switchover, a drain and a power cut",
                Formed => without::behind_haproxy,
                15 s, limits [], tests [long];
            active_active_power_cut: "two mirrors with a home each: each server loses power in turn, the other one carries both, and the module returns",
                MembersOf("active-active") => |arena| topologies::power_cuts(arena, topologies::topology_of(arena)?, &["s1", "s2"]),
                45 s, limits [topologies::SERVED], tests [long];
            n_1_power_cut: "three primaries and their spare lose power in turn; the modules run where the plan said, and return",
                MembersOf("n-1") => |arena| topologies::power_cuts(arena, topologies::topology_of(arena)?, &["s1", "s2", "s3", "s4"]),
                75 s, limits [topologies::SERVED], tests [long];
            n_1_second_loss: "a spare that carries one module refuses one of the same exclusive group, takes another, and says both beforehand",
                MembersOf("n-1") => topologies::spare::second_loss,
                40 s, limits [topologies::SERVED], tests [long];
            n_1_double_loss: "two primaries of one exclusive group lose power together: the spare runs one, and the other when that has stopped",
                MembersOf("n-1") => topologies::spare::double_loss,
                15 s, limits [], tests [long_light];
            farm_mirror_power_cut: "a farm and a mirror share two servers, which lose power in turn",
                MembersOf("farm-mirror") => |arena| topologies::power_cuts(arena, topologies::topology_of(arena)?, &["s1", "s2"]),
                30 s, limits [topologies::SERVED], tests [long];
            storm: "20 mirrors lose their primary at once: all serve again within 10 s, and return one after the other",
                MembersOf("active-active") => topologies::storm,
                60 s, limits [topologies::SERVED], tests [long];
            earlier_release: "one server runs the daemon that SIDEKICK_EARLIER_SKNODE names: switchovers and failovers both ways, then its upgrade",
                MirroredUnderLightLoad => upgrade::earlier_release,
                15 s, limits [], tests [];
            arm64_witness: "the daemon that SIDEKICK_ARM64_SKNODE names joins as the witness under qemu-user, and its vote decides a failover",
                MirroredUnderLightLoad => arm64::arm64_witness,
                15 s, limits [], tests [];
            upgrade_mirror: "cluster upgrade restarts every member under load, with one switchover",
                Mirrored => upgrade::by_command::mirror,
                15 s, limits [], tests [short];
            upgrade_pair: "as upgrade_mirror, in a pair with a store",
                Pair(Some(Share)) => upgrade::by_command::mirror,
                15 s, limits [], tests [long];
            upgrade_bad_program: "a new program that does not run is refused; one that ends at once ends the plan, and the other server serves",
                MirroredUnderLightLoad => upgrade::by_command::bad_program,
                15 s, limits [], tests [long];
            upgrade_active_active: "cluster upgrade with a primary on each server: no row is lost, and no role moves by defaultprim",
                MembersOf("active-active") => topologies::upgrades::active_active,
                15 s, limits [], tests [long];
            upgrade_farm_mirror: "cluster upgrade with a farm beside a mirror: one switchover, and no connection to the farm breaks",
                MembersOf("farm-mirror") => topologies::upgrades::farm_mirror,
                15 s, limits [], tests [long];
            upgrade_power_cuts: "a server loses power at each step of its turn in an upgrade: the plan ends, and the other server serves",
                MembersOf("farm-mirror") => topologies::upgrades::power_cuts,
                15 s, limits [], tests [long];
        }
    };
    (guests => $user:ident) => {
        $user! {
            orderly_shutdown: "the primary of a unit hands over before it is off",
                Unit(boot::orderly_shutdown), 1 x 40 s;
            boots_alone: "a server that has missed writes boots first, and waits",
                Unit(boot::boots_alone), 1 x 110 s;
            disk_not_mounted: "the last primary boots without its data disk",
                Unit(boot::disk_not_mounted), 1 x 60 s;
            started_at_boot: "an enabled unit writes to the copy before the daemon starts",
                Unit(boot::started_at_boot), 1 x 40 s;
            disk_cache_lost: "the control: a disk loses a write that nobody has flushed",
                Unit(boot::disk_loses_its_cache), 1 x 30 s;
            primary_power_cut: "the primary of PostgreSQL loses power",
                Database(power::primary_power_cut), 20 x 50 s;
            blackout: "all guests lose power at once",
                Database(power::blackout), 10 x 60 s;
            double_power_cut: "both servers lose power, and the secondary returns alone",
                Database(power::double_power_cut), 5 x 80 s;
            primary_frozen: "the primary freezes, and thaws after the takeover",
                Database(power::primary_frozen), 1 x 40 s;
            kernel_panic: "the kernel of the primary crashes",
                Database(power::kernel_panic), 1 x 40 s;
            clock_jump: "the clock of the primary jumps by hours, and no role changes",
                Database(power::clock_jump), 1 x 15 s;
            primary_reboot: "the primary of PostgreSQL hands over and reboots",
                Database(power::primary_reboot), 1 x 40 s;
            upgrade: "cluster upgrade after a new package, and then with reboots",
                Database(upgrade::upgrade), 1 x 200 s;
            store_on_samba: "a pair whose store is a share of SMB loses its primary",
                Database(share::store_on_samba), 1 x 200 s;
            store_on_nfs: "the NFS store of a pair boots last, hangs, and decides a takeover",
                Database(share::store_on_nfs), 1 x 300 s;
            fencing: "the daemon of the primary freezes, and its server is fenced",
                Database(kernel::fencing), 1 x 50 s;
            setuid_cleared: "writes clear the setuid bit in both copies",
                Database(kernel::setuid_cleared), 1 x 20 s;
            farm_power_cut: "a farm beside PostgreSQL loses a server",
                Database(kernel::farm_power_cut), 1 x 100 s;
            docker: "PostgreSQL in Docker, with a restart policy and AppArmor",
                System(Workload::Database), 1 x 400 s;
            libvirt: "a virtual machine of libvirt, with AppArmor",
                System(Workload::Machine), 1 x 400 s;
            firewalld: "PostgreSQL and a farm under firewalld and NetworkManager",
                System(Workload::DatabaseAndFarm), 1 x 400 s;
            ufw: "PostgreSQL with an AppArmor profile, and a farm, under ufw",
                System(Workload::DatabaseAndFarm), 1 x 400 s;
            whole_server: "a whole server with a kernel package, GRUB, LVM and AppArmor",
                System(Workload::WholeServer), 1 x 5400 s;
            selinux_protect: "the distribution's PostgreSQL, confined by SELinux",
                System(Workload::Database), 1 x 400 s;
            selinux_template: "the template postgresql under SELinux, with the rule that the manual recommends",
                System(Workload::Database), 1 x 400 s;
            selinux_docker: "PostgreSQL in a container that SELinux confines",
                System(Workload::Database), 1 x 400 s;
        }
    };
}
