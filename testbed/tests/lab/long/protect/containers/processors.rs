//! A standby with fewer processors than a container asks for.

use super::{PODMAN_WITH_COMPOSE, PROTECT, boot};

/// The control groups of a guest may have no controllers. Only Podman then creates such a container, and it cannot start it.
#[test]
#[ignore = "needs a lab"]
fn regression_a_limit_is_lowered_and_a_missing_processor_is_reported() {
    let pair = boot(PODMAN_WITH_COMPOSE);
    let create = |setting: &str| {
        pair.run("s1", &format!("cd /srv/shop; echo \"services: {{batch: {{image: 'localhost/postgres:17', command: 'true', {setting}}}}}\" >docker-compose.override.yml
            compose create batch"));
    };
    create("cpuset: '0,1000'");
    pair.fails("s1", PROTECT, "cpu1000 is missing");

    create("cpus: 1000");
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    pair.run("s1", "skcli module switchover shop --wait 120");
    let limit = "engine inspect -f '{{.HostConfig.NanoCpus}}' $(id-of batch)";
    // Compose rounds the value.
    let requested: u64 = pair.run("s1", limit).parse().unwrap();
    assert!(requested > 999_000_000_000, "{requested}");
    assert_eq!(
        pair.run("s2", limit),
        pair.run("s2", "echo $(nproc)000000000")
    );
}
