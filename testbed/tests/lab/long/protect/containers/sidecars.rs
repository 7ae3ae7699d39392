//! A container that uses the network of another, as the client of a VPN does.

use super::{DOCKER, Engine, Orders, PODMAN, PODMAN_WITH_COMPOSE, PROTECT, Pair, UP, boot};

const REACHES_DATABASE: &str = "engine exec $(id-of sidecar) pg_isready -h db";

fn add_sidecar(network_mode: &str) -> String {
    format!(
        "echo \"services: {{worker: {{healthcheck: {{test: [CMD, 'true'], interval: 1s}}}}, sidecar: {{image: 'localhost/postgres:17', init: true, command: [sleep, '99999'], network_mode: '{network_mode}'}}}}\" >/srv/shop/docker-compose.override.yml"
    )
}

fn boot_with_sidecar(engine: Engine) -> Pair {
    let pair = boot(engine);
    pair.run("s1", &format!("{}; {UP}", add_sidecar("service:worker")));
    pair
}

fn protect(pair: &Pair) {
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    pair.until("s1", REACHES_DATABASE);
}

fn a_crash_of_the_owner_is_repaired(engine: Engine) {
    let pair = boot_with_sidecar(engine);
    protect(&pair);
    let started = "engine inspect -f '{{.State.StartedAt}}' $(id-of worker)";
    let before = pair.run("s1", started);
    pair.run(
        "s1",
        "kill -KILL $(engine inspect -f '{{.State.Pid}}' $(id-of worker))",
    );
    pair.until("s1", &format!("test \"$({started})\" != '{before}'"));
    pair.until("s1", REACHES_DATABASE);
    pair.wait_healthy();
    let original = pair.run("s1", "id-of sidecar");
    for server in ["s2", "s1"] {
        pair.run(server, "skcli module switchover shop --wait 120");
        pair.until(server, REACHES_DATABASE);
        pair.wait_healthy();
    }
    assert_eq!(pair.run("s1", "id-of sidecar"), original);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_sidecar_of_podman_with_docker_compose_regains_its_network_after_a_crash() {
    a_crash_of_the_owner_is_repaired(PODMAN_WITH_COMPOSE);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_sidecar_of_docker_regains_its_network_after_a_crash() {
    a_crash_of_the_owner_is_repaired(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_sidecar_of_podman_regains_its_network_after_a_crash() {
    a_crash_of_the_owner_is_repaired(PODMAN);
}

/// Podman refuses to remove a container whose network is in use.
#[test]
#[ignore = "needs a lab"]
fn regression_a_sidecar_starts_on_both_servers_after_its_owner_was_replaced() {
    let pair = boot_with_sidecar(DOCKER);
    let replace = format!("{UP} --force-recreate --no-deps worker");
    let switch_to = |server: &str| {
        pair.run(server, "skcli module switchover shop --wait 120");
        pair.until(server, REACHES_DATABASE);
        pair.wait_healthy();
    };
    pair.run("s1", &replace);
    let advice = "docker compose up -d --force-recreate sidecar";
    pair.fails("s1", PROTECT, advice);
    pair.run("s1", &format!("cd /srv/shop; {advice}"));
    protect(&pair);

    // Afterwards both servers have a sidecar.
    switch_to("s2");
    pair.run("s2", "skcli module maintenance on shop --reason test");
    pair.run("s2", &replace);
    pair.until(
        "s2",
        "grep -q $(id-of worker) /var/lib/sidekick-containers/shop/containers.json",
    );
    pair.cut("s2");
    // The command begins while s2 is still recorded as the primary.
    let ended = pair.run("s1", "skcli module maintenance off shop");
    assert!(ended.contains("s1: ALONE"), "{ended}");
    pair.until("s1", REACHES_DATABASE);
    pair.power_on("s2");
    pair.wait_healthy();
    switch_to("s2");

    pair.run("s2", &replace);
    pair.wait_reported("s2", "has lost the network of shop-worker-1");
    pair.until("s2", REACHES_DATABASE);
    pair.wait_healthy();
}

fn an_owner_outside_the_module_is_named(engine: Engine) {
    let pair = boot(engine);
    pair.run("s1", "mkdir /srv/vpn; cd /srv/vpn
        echo \"services: {tunnel: {image: 'localhost/postgres:17', init: true, command: [sleep, '99999'], container_name: tunnel}}\" >docker-compose.yml
        compose up -d");
    let (join, why) = (
        format!("{}; {UP}", add_sidecar("container:tunnel")),
        "tunnel, which would not follow a failover",
    );
    pair.run("s1", &join);
    pair.fails("s1", PROTECT, why);
    pair.run(
        "s1",
        &format!("engine rm -f $(id-of sidecar); rm /srv/shop/*.override.yml; {PROTECT}"),
    );
    pair.wait_healthy();
    pair.run("s1", &join);
    pair.wait_reported("s1", why);

    pair.run("s1", "skcli unprotect shop --yes");
    pair.run("s1", &format!("{PROTECT} --compose vpn --name both"));
    pair.wait_healthy();
    pair.cut("s1");
    let network = |name| {
        pair.until(
            "s2",
            &format!("engine exec {name} readlink /proc/self/ns/net"),
        )
    };
    assert_eq!(network("$(id-of sidecar)"), network("tunnel"));
}

#[test]
#[ignore = "needs a lab"]
fn regression_an_owner_in_another_project_of_docker_is_named() {
    an_owner_outside_the_module_is_named(DOCKER);
}

/// `podman-compose` does not create such a sidecar.
#[test]
#[ignore = "needs a lab"]
fn regression_an_owner_in_another_project_of_podman_is_named() {
    an_owner_outside_the_module_is_named(PODMAN_WITH_COMPOSE);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_failed_update_of_an_owner_leaves_the_other_containers_running() {
    let pair = boot_with_sidecar(DOCKER);
    protect(&pair);
    let mut orders = Orders(&pair, Vec::new());
    pair.run("s1", &format!("sed -i 's/worker: {{/&restart: \"no\", command: [\"false\"], /' /srv/shop/*.override.yml; {UP} worker"));
    pair.wait_reported("s1", "shop-worker-1 has exited with status 1");
    orders.add("s1", "10.77.1.100");
    pair.run("s1", "skcli module switchover shop --wait 120");
    orders.add("s2", "10.77.1.100");
    pair.wait_reported("s2", "do not run as they should");
}

/// The name of the container that mounts the volumes sorts before that of their owner.
#[test]
#[ignore = "needs a lab"]
fn regression_the_owner_of_volumes_is_created_first() {
    let pair = boot(DOCKER);
    pair.run("s1", &format!("echo \"services: {{archiver: {{image: 'localhost/postgres:17', init: true, command: [sleep, '99999'], volumes_from: ['container:shop-db-1:ro']}}}}\" >/srv/shop/docker-compose.override.yml
        {UP}; {PROTECT}"));
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", "engine exec $(id-of archiver) cat /data/PG_VERSION");
}
