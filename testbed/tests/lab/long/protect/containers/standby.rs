//! The standby has tried the containers and keeps their images, and the status knows what they use on their server.

use super::{DOCKER, PROTECT, UP, boot};

/// A service of the server, and a container that calls it briefly. Another one keeps a counter in a mounted file.
const NEIGHBOURS: &str = r#"printf '[Service]\nExecStart=busybox httpd -f -p 8099 -h /tmp\n' >/etc/systemd/system/rates.service; systemctl start rates
    cd /srv/shop; echo 0 >counter
    cat >docker-compose.override.yml <<'END'
services:
  worker: {command: [sh, -c, 'while sleep 2; do wget -qO- 10.77.1.1:8099; date >/counter; done'], volumes: ['./counter:/counter']}
END"#;

#[test]
#[ignore = "needs a lab"]
fn regression_images_outlast_pruning_and_containers_outlast_docker() {
    let pair = boot(DOCKER);
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    pair.until(
        "s1",
        "skcli module status shop | grep 'not.checked.*no health check'",
    );
    let images = "docker images -aq | sort";
    let copied = pair.run("s2", images);
    pair.run("s2", "docker image prune -af; docker system prune -f");
    assert_eq!(pair.run("s2", images), copied);
    pair.run(
        "s2",
        r#"echo '{"live-restore": true}' >/etc/docker/daemon.json; systemctl restart docker"#,
    );
    pair.until("s1", "skcli module switchover shop --wait 120");
    let has_no_holds =
        r#"[ -z "$(docker ps -aq --filter name=sidekick-; docker images -q localhost/sidekick)" ]"#;
    pair.until("s2", has_no_holds);
    pair.run(
        "s2",
        "docker image prune -af; docker image inspect localhost/postgres:17 shop-web",
    );

    let process = "docker inspect -f '{{.State.Pid}}' $(id-of db)";
    pair.wait_healthy();
    let before = pair.run("s2", process);
    pair.run("s2", "systemctl stop docker.socket docker");
    pair.wait_reported("s2", "Docker is not running");
    // A failure restarts the module after 15 s, and the lack of the engine counts as one after two minutes.
    pair.run("s2", "date +%s >/root/stopped");
    pair.until("s2", "[ $(($(date +%s) - $(cat /root/stopped))) -gt 75 ]");
    pair.run("s2", &format!("kill -0 {before}"));
    pair.until("s2", &format!("! kill -0 {before}"));
    pair.wait_healthy();

    pair.run("s2", "skcli unprotect shop --yes");
    pair.run("s1", "skcli unprotect shop --force --yes");
    pair.on_both(has_no_holds);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_service_needs_the_project_whose_port_it_calls() {
    let pair = boot(DOCKER);
    pair.run(
        "s1",
        r#"printf '[Service]\nStateDirectory=report\nExecStart=sh -c "while sleep 1; do busybox wget -qO /var/lib/report/last 127.0.0.1:8080/version; done"\n' \
            >/etc/systemd/system/report.service; systemctl start report"#,
    );
    let protect = "skcli protect report --address 10.77.1.100";
    let finding = "report.service connects to a container at 127.0.0.1:8080, but the project shop would not follow";
    pair.until("s1", &format!("{protect} --dry-run | grep -F '{finding}'"));
    pair.run("s1", &format!("{protect} --yes"));
    pair.follow_advice("s1", finding);
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", "rm /var/lib/report/last");
    pair.until("s2", "grep -x 1 /var/lib/report/last");
}

#[test]
#[ignore = "needs a lab"]
fn regression_what_containers_need_of_their_server_is_reported() {
    let pair = boot(DOCKER);
    pair.run("s1", &format!("{NEIGHBOURS}\n{UP}; {PROTECT}"));
    pair.wait_reported(
        "s1",
        "a container connects to rates.service at 10.77.1.1:8099",
    );
    pair.wait_reported("s1", "shop-worker-1 writes to /srv/shop/counter");

    pair.run("s1", &format!("systemctl stop rates; echo 'services: {{}}' >/srv/shop/docker-compose.override.yml; {UP}; skcli module match shop --yes"));
    pair.wait_healthy();

    // The engine of s2 refuses new containers, as an authorization plugin or an older version would.
    pair.run(
        "s2",
        "mount --bind -o ro /var/lib/docker/containers /var/lib/docker/containers",
    );
    pair.run("s1", &format!("echo 'services: {{worker: {{environment: [A=b]}}}}' >/srv/shop/docker-compose.override.yml; {UP}"));
    pair.wait_reported("s1", "the container shop-worker-1 cannot be created");
    pair.run("s2", "umount /var/lib/docker/containers");
    pair.run("s1", "skcli module match shop --yes");
    pair.wait_healthy();
    pair.run(
        "s2",
        r#"[ -z "$(docker ps -aq --filter label=sidekick.trial-for)" ]"#,
    );
}
