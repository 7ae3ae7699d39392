//! A container has the same settings after a switchover.

use super::{DOCKER, Engine, PODMAN, PODMAN_WITH_COMPOSE, PROTECT, UP, boot};

fn settings_follow(engine: Engine) {
    let pair = boot(engine);
    let mut settings = include_str!("settings.yml").to_owned();
    // Compose 2.26 gives Docker only the MAC address of a network, and Podman only that of a service.
    if engine == DOCKER {
        let address = r#"mac_address: "02:42:ac:11:65:43""#;
        settings = settings.replace(
            address,
            &format!("networks: {{back: {{}}, default: {{{address}}}}}"),
        );
    }
    pair.run(
        "s1",
        r#"tar -cC /tmp/image . | engine import --change 'ENTRYPOINT ["/bin/env", "WRAPPED=1"]' - localhost/wrapped"#,
    );
    pair.run(
        "s1",
        &format!("cat >/srv/shop/docker-compose.override.yml <<'END'\n{settings}END\n{UP}"),
    );
    pair.run("s2", "engine network create --subnet 172.29.5.0/24 other");
    pair.fails("s1", PROTECT, "could not create the network shop_back");
    pair.run("s2", "engine network rm other");
    pair.run("s1", PROTECT);
    if engine != PODMAN {
        // The record sees these before their first start, as when they wait for another container.
        pair.run(
            "s1",
            "cd /srv/shop; compose up --no-start --force-recreate router licensed",
        );
        pair.until("s1", "for it in router licensed; do grep -q $(id-of $it) /var/lib/sidekick-containers/shop/containers.json || exit 1; done");
        pair.run("s1", "cd /srv/shop; compose start router licensed");
        pair.until(
            "s1",
            "grep -q somaxconn /var/lib/sidekick-containers/shop/containers.json",
        );
    }
    pair.wait_healthy();
    let before = pair.run("s1", include_str!("settings.sh"));
    for effect in [
        "hardened: NoNewPrivs:\t1",
        "router: net/core/somaxconn:1234",
        "device: renamed",
        "fixed: 172.29.5.53",
        "licensed: 02:42:ac:11:65:43",
    ] {
        assert!(before.contains(effect), "{effect}");
    }
    pair.run("s1", "skcli module switchover shop --wait 120");
    let after = pair.run("s2", include_str!("settings.sh"));
    let only_in = |one: &str, other: &str| {
        let lines = one
            .lines()
            .filter(|it| !other.lines().any(|line| line == *it));
        Vec::from_iter(lines).join("\n")
    };
    assert_eq!(only_in(&before, &after), only_in(&after, &before));
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_settings_of_docker_follow() {
    settings_follow(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_settings_of_podman_follow() {
    settings_follow(PODMAN);
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_settings_of_podman_with_docker_compose_follow() {
    settings_follow(PODMAN_WITH_COMPOSE);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_cdi_device_that_would_be_lost_is_refused() {
    let pair = boot(PODMAN_WITH_COMPOSE);
    pair.run(
        "s1",
        &format!(
            r#"mkdir -p /etc/cdi
            echo '{{"cdiVersion": "0.5.0", "kind": "shop.example/gpu", "devices": [{{"name": "all", "containerEdits": {{"deviceNodes": [{{"path": "/dev/gpu", "hostPath": "/dev/full"}}]}}}}]}}' >/etc/cdi/gpu.json
            echo 'services: {{worker: {{deploy: {{resources: {{reservations: {{devices: [{{driver: cdi, device_ids: [shop.example/gpu=all], capabilities: [gpu]}}]}}}}}}}}}}' >/srv/shop/docker-compose.override.yml
            {UP}; engine exec $(id-of worker) ls /dev/gpu"#
        ),
    );
    pair.fails(
        "s1",
        PROTECT,
        "shop-worker-1 has the device /dev/gpu from CDI",
    );
    pair.run("s1", &format!("{PROTECT} --local /in-container/dev/gpu"));
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_missing_device_of_a_privileged_container_is_refused() {
    let pair = boot(PODMAN_WITH_COMPOSE);
    pair.run(
        "s1",
        "mknod /dev/modem c 1 7; cd /srv/shop
        echo \"services: {fax: {image: 'localhost/postgres:17', command: 'true', privileged: true, devices: [/dev/modem]}}\" >docker-compose.override.yml
        compose create fax",
    );
    pair.fails("s1", PROTECT, "/dev/modem is missing");
}

/// Compose also needs the `env_file` on s2.
fn a_declared_subnet_follows(engine: Engine) {
    let pair = boot(engine);
    let declare = |server, prefix: &str| {
        pair.run(server, &format!(r#"cd /srv/shop; compose down
            echo 'services: {{worker: {{env_file: [/opt/shop.env], networks: [back]}}}}
networks: {{back: {{enable_ipv6: true, ipam: {{config: [subnet: "fd00:95::/64", {{subnet: {prefix}.0/24, ip_range: {prefix}.128/25}}]}}}}}}' >docker-compose.override.yml
            {UP}"#));
    };
    let expect = |server, prefix: &str| {
        pair.run(
            server,
            &format!("engine exec $(id-of worker) ip address | grep -F 'inet {prefix}.129/24'"),
        );
    };
    pair.run("s1", "echo COLOR=blue >/opt/shop.env");
    declare("s1", "172.28.1");
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    pair.run("s1", "skcli module switchover shop --wait 120");
    expect("s2", "172.28.1");

    declare("s2", "172.28.2");
    pair.run("s2", "skcli module match shop --yes");
    pair.wait_healthy();
    pair.run("s2", "skcli module switchover shop --wait 120");
    expect("s1", "172.28.2");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_declared_subnet_of_docker_follows() {
    a_declared_subnet_follows(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_declared_subnet_of_podman_follows() {
    a_declared_subnet_follows(PODMAN_WITH_COMPOSE);
}
