use api::peer::v1::CopyUsage;

use super::*;

fn names(list: &str) -> Vec<String> {
    list.split_whitespace().map(str::to_owned).collect()
}

/// `shop` on s1 and `mail` on s2, with s3 as their spare. Each server uses 500 of 1000 of everything, and each module 300.
fn cluster() -> Placement {
    let copy = CopyUsage {
        size_bytes: 1000,
        free_bytes: 500,
        content_bytes: Some(300),
        ..CopyUsage::default()
    };
    let module = ModuleUsage {
        memory_bytes: Some(300),
        millicores: Some(300),
        copies: vec![copy],
        ..ModuleUsage::default()
    };
    let usage = UsageReply {
        memory_bytes: 1000,
        memory_bytes_used: 500,
        millicores: 1000,
        millicores_used: 500,
        modules: names("shop mail")
            .into_iter()
            .map(|name| (name, module.clone()))
            .collect(),
    };
    let member = PlanMember {
        is_voter: true,
        usage: Some(usage),
        ..PlanMember::default()
    };
    let mirror = |name: &str, servers| PlanModule {
        name: name.to_owned(),
        mode: "mirror",
        servers: names(servers),
        started: names(servers),
        in_sync: names(servers),
        active: names(servers)[..1].to_vec(),
        needs_majority: true,
    };
    Placement {
        members: names("s1 s2 s3")
            .into_iter()
            .map(|name| (name, member.clone()))
            .collect(),
        modules: vec![mirror("shop", "s1 s3"), mirror("mail", "s2 s3")],
        third_vote: ThirdVote::Missing,
    }
}

fn member<'a>(cluster: &'a mut Placement, server: &str) -> &'a mut PlanMember {
    cluster.members.get_mut(server).unwrap()
}

fn usage<'a>(cluster: &'a mut Placement, server: &str, module: &str) -> &'a mut ModuleUsage {
    member(cluster, server)
        .usage
        .as_mut()
        .unwrap()
        .modules
        .get_mut(module)
        .unwrap()
}

fn spare_without_s1(cluster: &Placement) -> ServerForecast {
    cluster.plan().losses.remove(0).servers.remove(1)
}

#[test]
fn the_spare_gets_the_needs_of_the_lost_primary() {
    let mut cluster = cluster();
    usage(&mut cluster, "s1", "shop").memory_bytes = Some(501);
    let spare = spare_without_s1(&cluster);
    assert_eq!(spare.carries, ["shop"]);
    let verdicts = [spare.memory, spare.processor]
        .map(|need| (need.unwrap().needed(), need.unwrap().suffices));
    assert_eq!(verdicts, [(1001, Some(false)), (800, Some(true))]);
}

#[test]
fn a_silent_server_is_not_known_and_never_enough() {
    for silent in ["s1", "s3"] {
        let mut cluster = cluster();
        member(&mut cluster, silent).usage = None;
        let spare = spare_without_s1(&cluster);
        assert_eq!(spare.carries, ["shop"]);
        assert_eq!(spare.memory.unwrap().suffices, None);
        assert_eq!(spare.disks[0].need.is_none(), silent == "s3");
    }
}

#[test]
fn an_outage_says_why() {
    let why = |change: fn(&mut Placement)| {
        let mut cluster = cluster();
        change(&mut cluster);
        cluster.plan().losses.remove(0).outages.remove(0).why
    };
    assert_eq!(
        why(|c| c.modules[0].in_sync = names("s1")),
        "the copy on s3 is not in sync"
    );
    assert_eq!(
        why(|c| c.modules[0].started = names("s1")),
        "it is stopped on s3"
    );
    assert_eq!(why(|c| member(c, "s2").is_down = true), "no quorum is left");
    assert_eq!(
        why(|c| usage(c, "s1", "shop").failover_off = true),
        "its failover is off"
    );
    assert_eq!(
        why(|c| usage(c, "s3", "shop").excluded_by = Some("mail".to_owned())),
        "s3 refuses it while it runs mail (exclusive)"
    );
}

#[test]
fn regression_of_two_exclusive_modules_that_move_together_one_is_served() {
    let mut cluster = cluster();
    cluster.modules[1] = PlanModule {
        name: "mail".to_owned(),
        ..cluster.modules[0].clone()
    };
    for server in ["s1", "s3"] {
        for module in ["shop", "mail"] {
            usage(&mut cluster, server, module).exclusive = Some("databases".to_owned());
        }
    }
    let mut plan = cluster.plan();
    assert_eq!(plan.now.unwrap().outages, []);
    assert_eq!(spare_without_s1(&cluster).carries, ["shop"]);
    assert_eq!(
        plan.losses.remove(0).outages.remove(0).why,
        "s3 takes either it or shop (exclusive)"
    );
}

#[test]
fn the_servers_of_a_farm_share_the_work_of_the_lost_one() {
    for (mode, needed) in [("farm", 650), ("light", 500)] {
        let mut cluster = cluster();
        cluster.modules[0].mode = mode;
        cluster.modules[0].active = names("s1 s2 s3");
        assert_eq!(
            spare_without_s1(&cluster).processor.unwrap().needed(),
            needed
        );
    }
}

#[test]
fn copies_that_must_grow_add_up_on_their_file_system() {
    let mut cluster = cluster();
    for (index, module, suffices) in [(0, "shop", true), (1, "mail", false)] {
        cluster.modules[index].in_sync.pop();
        usage(&mut cluster, "s3", module).copies[0].content_bytes = Some(0);
        assert_eq!(
            spare_without_s1(&cluster).disks[0].need.unwrap().suffices,
            Some(suffices)
        );
    }
}

#[test]
fn a_pair_survives_each_server_that_does_not_hold_the_third_vote() {
    let outages = |third_vote| {
        let mut cluster = cluster();
        cluster.members.remove("s2");
        cluster.modules.truncate(1);
        cluster.third_vote = third_vote;
        let losses = cluster.plan().losses.into_iter();
        losses.map(|loss| loss.outages.len()).collect::<Vec<_>>()
    };
    assert_eq!(outages(ThirdVote::Free), [0, 0]);
    assert_eq!(outages(ThirdVote::HeldBy("s3".to_owned())), [0, 1]);
    assert_eq!(outages(ThirdVote::Missing), [1, 1]);
}
