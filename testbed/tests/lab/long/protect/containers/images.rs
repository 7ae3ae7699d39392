//! A failover starts the recorded image, or none.

use super::{DOCKER, PROTECT, UP, boot};

/// Each server has a registry on loopback, and both keep their files on the share.
const REGISTRY: &str = r"apt-get install --no-install-recommends docker-registry
    printf 'version: 0.1\nstorage: {filesystem: {rootdirectory: /mnt/nas/registry}}\nhttp: {addr: 127.0.0.1:5000}\n' >/root/registry.yml
    systemctl disable --now docker-registry; systemd-run docker-registry serve /root/registry.yml";

#[test]
#[ignore = "needs a lab"]
fn regression_a_failover_starts_no_older_image() {
    let pair = boot(DOCKER);
    pair.on_both(REGISTRY);
    let publish = |version| {
        pair.until(
            "s1",
            &format!(
                "cd /srv/shop; echo {version} >web/version; docker build -qt 127.0.0.1:5000/report web; docker push -q 127.0.0.1:5000/report"
            ),
        )
    };
    publish(1);
    pair.run("s1", &format!("echo 'services: {{report: {{image: 127.0.0.1:5000/report, init: true, ports: [\"8081:80\"]}}}}' >/srv/shop/docker-compose.override.yml
        {UP}; {PROTECT}"));
    pair.wait_healthy();

    // The standby misses an update of both images, and only one is in a registry.
    pair.run("s2", "systemctl stop docker.socket docker");
    publish(2);
    pair.run(
        "s1",
        &format!("echo 3 >/srv/shop/web/version; {UP} --build"),
    );
    pair.wait_reported("s1", "on s2: Docker is not running");
    pair.fails("s1", "skcli module swap shop", "Docker is not running");
    pair.cut("s1");
    pair.until("s2", "curl -fsm 5 10.77.1.100:8081/version | grep -x 2");
    pair.wait_reported("s2", "shop-web-1 could not be created");
    pair.run("s2", "! curl -fsm 5 10.77.1.100:8080/version");

    // The operator allows the older one.
    pair.run(
        "s2",
        "cd /srv/shop; grep -A1 'could not be created' /tmp/status | sed -n 's/^ *next: //p' | sh",
    );
    pair.until("s2", "curl -fsm 5 10.77.1.100:8080/version | grep -x 1");
}
