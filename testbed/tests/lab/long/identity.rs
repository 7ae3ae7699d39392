//! Machines that are not what their state directory says: clones, wrong clocks, new addresses.

use std::fs;
use std::process::Command;
use std::time::Duration;

use testbed::cluster::Cluster;
use testbed::lab::{LANS, Lab, Node, NodeKind, Tiebreaker, Topology, WallClock};
use testbed::wait;

const DEADLINE: Duration = Duration::from_secs(60);
/// The machine that is no member.
const SPARE: &str = "c";

/// A mirror without an application, led by s1, and one more machine.
fn mirror(mut topology: Topology) -> Cluster {
    needs::skip_if(testbed::cluster::missing_for(topology.tiebreaker));
    topology.nodes.push(Node {
        name: SPARE.to_owned(),
        kind: NodeKind::Server,
        host: 4,
    });
    let cluster = Cluster::form_without(Lab::up(topology).unwrap(), SPARE).unwrap();
    cluster.install_bare("s1").unwrap();
    cluster
}

/// Waits until `skcli cluster state` on a machine says this.
fn wait_said(cluster: &Cluster, machine: &str, text: &str) {
    let skcli = cluster.skcli(machine).unwrap();
    wait::until(&format!("{text:?} on {machine}"), DEADLINE, || {
        let state = skcli.try_run(&["cluster", "state"]).unwrap();
        let said = state.stdout + &state.stderr;
        said.contains(text).then_some(()).ok_or(said)
    })
    .unwrap();
}

fn addresses(host: u8) -> String {
    LANS.map(|lan| format!("10.77.{lan}.{host}:9453")).join(",")
}

fn set_addresses(cluster: &Cluster, typed_on: &str, member: &str, host: u8) {
    let command = ["cluster", "set", member, "--address", &addresses(host)];
    cluster.skcli(typed_on).unwrap().json(&command).unwrap();
}

/// Boots the spare machine with the state directory of `original`. With `keeps_addresses` it believes that it has those of the original.
fn boot_clone(cluster: &mut Cluster, original: &str, keeps_addresses: bool) {
    let lab = cluster.lab_mut();
    if lab.server(SPARE).unwrap().daemon_pid().is_some() {
        lab.kill_daemon(SPARE).unwrap();
        fs::remove_dir_all(lab.root(SPARE).join("var")).unwrap();
    }
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(lab.root(original).join("var"));
    assert!(copy.arg(lab.root(SPARE)).status().unwrap().success());
    if keeps_addresses {
        let path = "var/lib/sidekick/identity/identity.json";
        let path = lab.root(SPARE).join(path);
        let mut identity: serde_json::Value =
            serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        identity["addresses"] = addresses(4).split(',').collect();
        fs::write(path, identity.to_string()).unwrap();
    }
    lab.start_daemon(SPARE).unwrap();
}

/// Goal (R19): no clone disturbs its original, and an original that was replaced while it was cut off ends when it hears of that.
#[test]
#[ignore = "needs a lab"]
fn regression_two_machines_never_act_as_one_member() {
    let mut cluster = mirror(Topology::mirror());
    let starts = |cluster: &Cluster| {
        let events = cluster.events_of("s2").unwrap();
        events.iter().filter(|e| e.text.contains("(run ")).count()
    };
    let before = starts(&cluster);
    for (original, keeps_addresses) in [("s1", false), ("s1", true), ("s2", true), ("w", false)] {
        boot_clone(&mut cluster, original, keeps_addresses);
        wait_said(&cluster, SPARE, "this server is inactive");
        assert_eq!(starts(&cluster), before, "the clone of {original} started");
    }
    assert_eq!(cluster.wait_mirrored(DEADLINE).unwrap(), "s1");

    cluster.lab().isolate("s1").unwrap();
    let alone = [api::v1::ModuleState::Alone];
    cluster.wait_state("s2", &alone, DEADLINE).unwrap();
    boot_clone(&mut cluster, "s1", false);
    wait_said(&cluster, SPARE, "none of the addresses of s1");
    assert_eq!(starts(&cluster), before, "a clone starts without addresses");
    set_addresses(&cluster, SPARE, "s1", 4);
    wait::until("the start of the clone", DEADLINE, || {
        (starts(&cluster) > before)
            .then_some(())
            .ok_or("none yet".to_owned())
    })
    .unwrap();
    cluster.lab().heal().unwrap();
    wait_said(&cluster, "s1", "two machines have its identity");
}

/// Goal (R19): the clone of a pair's only voter is a majority by itself. It boots before its network, and still disturbs nobody.
#[test]
#[ignore = "needs a lab"]
fn regression_the_clone_of_an_only_voter_disturbs_nobody() {
    let mut cluster = mirror(Topology::pair(None));
    let epoch = cluster.module_state("s2").unwrap().epoch;
    cluster.lab().isolate(SPARE).unwrap();
    boot_clone(&mut cluster, "s1", true);
    wait::until("the clone to commit its start", DEADLINE, || {
        let events = cluster.events_of(SPARE).map_err(|e| format!("{e:#}"))?;
        let has_started = events.iter().any(|e| e.text.contains("s1 started (run 2)"));
        has_started.then_some(()).ok_or_else(String::new)
    })
    .unwrap();
    cluster.lab().heal().unwrap();
    wait_said(&cluster, SPARE, "this server is inactive");
    assert_eq!(cluster.wait_mirrored(DEADLINE).unwrap(), "s1");
    assert_eq!(cluster.module_state("s2").unwrap().epoch, epoch);
}

/// Goal (R19): the clone of neither server of a pair disturbs it, although the clone reaches the store. The store still decides afterwards.
#[test]
#[ignore = "needs a lab"]
fn a_clone_disturbs_no_pair_with_a_store() {
    let mut cluster = mirror(Topology::pair(Some(Tiebreaker::Share)));
    let epoch = cluster.module_state("s2").unwrap().epoch;
    for original in ["s1", "s2"] {
        boot_clone(&mut cluster, original, true);
        wait_said(&cluster, SPARE, "this server is inactive");
    }
    assert_eq!(cluster.module_state("s2").unwrap().epoch, epoch);
    cluster.wait_tiebreaker().unwrap();
    cluster.lab_mut().power_cut("s1").unwrap();
    let alone = [api::v1::ModuleState::Alone];
    cluster.wait_state("s2", &alone, DEADLINE).unwrap();
}

/// Goal (R19): a clone that boots before its network reaches the store alone. It disturbs no module, but its record keeps both servers
/// from taking the vote. They say so, and `set` mends that.
#[test]
#[ignore = "needs a lab"]
fn a_clone_that_reached_only_the_store_disturbs_nobody() {
    let mut cluster = mirror(Topology::pair(Some(Tiebreaker::Share)));
    let epoch = cluster.module_state("s2").unwrap().epoch;
    cluster.lab().isolate(SPARE).unwrap();
    boot_clone(&mut cluster, "s1", true);
    wait::until("the clone to take the vote", DEADLINE, || {
        let state = cluster
            .tiebreaker_state(SPARE)
            .map_err(|e| format!("{e:#}"))?;
        (state["holder"] == "s1")
            .then_some(())
            .ok_or(state.to_string())
    })
    .unwrap();
    cluster.lab().heal().unwrap();
    wait_said(&cluster, SPARE, "this server is inactive");
    assert_eq!(cluster.wait_mirrored(DEADLINE).unwrap(), "s1");
    assert_eq!(cluster.module_state("s2").unwrap().epoch, epoch);
    wait::until("the record of the clone to be found", DEADLINE, || {
        let state = cluster.tiebreaker_state("s2").unwrap().to_string();
        state.contains("clone").then_some(()).ok_or(state)
    })
    .unwrap();
    assert_eq!(cluster.tiebreaker_state("s2").unwrap()["is_ready"], false);
    cluster.set_tiebreaker(Some(Tiebreaker::Share)).unwrap();
    cluster.lab_mut().power_cut("s1").unwrap();
    let alone = [api::v1::ModuleState::Alone];
    cluster.wait_state("s2", &alone, DEADLINE).unwrap();
}

/// Goal: a server whose clock was far ahead at its start comes back by itself. A cluster whose members all boot with new addresses says so,
/// and comes back with the commands of the manual.
#[test]
#[ignore = "needs a lab"]
fn regression_a_wrong_clock_and_new_addresses_leave_nothing_behind() {
    let mut cluster = mirror(Topology::mirror());
    let clock = |offset_s| WallClock {
        offset_s,
        drift_ppm: 0,
    };
    let lab = cluster.lab_mut();
    lab.own_wall_clocks().unwrap();
    lab.kill_daemon("s2").unwrap();
    lab.set_wall_clock("s2", clock(100 * 86_400)).unwrap();
    lab.start_daemon("s2").unwrap();
    let alone = [api::v1::ModuleState::Alone];
    cluster.wait_state("s1", &alone, DEADLINE).unwrap();
    cluster.wait_answers("s2").unwrap();
    cluster.lab().set_wall_clock("s2", clock(0)).unwrap();
    cluster.wait_mirrored(DEADLINE).unwrap();

    let members = [("s1", 11), ("s2", 12), ("w", 13)];
    let lab = cluster.lab_mut();
    lab.power_cut_all(&["s1", "s2", "w"]).unwrap();
    for (name, host) in members {
        lab.power_on(name).unwrap();
        for lan in LANS {
            let script = format!(
                "ip -4 address flush dev lan{lan} && ip address add 10.77.{lan}.{host}/24 dev lan{lan}"
            );
            lab.shell_within(name, &script, DEADLINE).unwrap();
        }
        lab.start_daemon(name).unwrap();
    }
    for (name, host) in members {
        wait_said(&cluster, name, &format!("none of the addresses of {name}"));
        set_addresses(&cluster, name, name, host);
    }
    set_addresses(&cluster, "s1", "s2", 12);
    set_addresses(&cluster, "s1", "w", 13);
    for (name, host) in members {
        wait_said(&cluster, "s2", &format!("10.77.1.{host}:9453"));
        let saved = "var/lib/sidekick/identity/identity.json";
        let saved = cluster.lab().root(name).join(saved);
        wait::until(&format!("{name} to save the addresses"), DEADLINE, || {
            let text = fs::read_to_string(&saved).unwrap();
            let has = |(_, host): &(&str, u8)| text.contains(&format!("10.77.1.{host}:"));
            members.iter().all(has).then_some(()).ok_or(text)
        })
        .unwrap();
    }
    cluster.wait_mirrored(DEADLINE).unwrap();
}
