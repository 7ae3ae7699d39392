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
        &format!("cat >/srv/shop/docker-compose.override.yml <<'END'\n{settings}END\n{UP}"),
    );
    pair.run("s2", "engine network create --subnet 172.29.5.0/24 other");
    pair.fails("s1", PROTECT, "could not create the network shop_back");
    pair.run("s2", "engine network rm other");
    pair.run("s1", PROTECT);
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
        "shop-worker-1 would lose the CDI device /dev/gpu",
    );
    pair.run("s1", &format!("{PROTECT} --local /in-container/dev/gpu"));
    pair.wait_healthy();
}
