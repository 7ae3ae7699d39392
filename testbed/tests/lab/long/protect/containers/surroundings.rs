//! What works with the containers of a module, or is true only of the running ones.

use testbed::guest::Image;

use super::Pair;

/// A proxy and a Redis with its defaults, in two projects with one network. A cron job and a timer use the Redis.
const PROJECTS: &str = r#"systemctl disable --now redis-server
ldd /usr/bin/redis-server /usr/bin/redis-cli 2>/dev/null | grep -o '/[^ :]*' | sort -u |
    tar --create --dereference --hard-dereference --files-from - /bin/busybox 2>/dev/null | docker import -c 'WORKDIR /data' -c 'ENV PATH=/usr/bin:/bin' - site:1
docker network create edge
project() {
    mkdir -p /opt/$1/data; cd /opt/$1
    echo "{services: {$1: {image: 'site:1', container_name: $1, command: [$2], restart: always, stop_signal: SIGKILL, networks: [edge], volumes: ['./data:/data']}},
        networks: {edge: {external: true}}}" >compose.yaml
    docker compose up -d
}
project gate 'busybox, sleep, 1d'; project notes redis-server
echo '*/5 * * * * root docker exec notes redis-cli ping' >/etc/cron.d/notes-job
printf '[Service]\nType=oneshot\nExecStart=/usr/bin/docker exec notes redis-cli ping\n' >/etc/systemd/system/notes-tidy.service
printf '[Timer]\nOnCalendar=daily\n[Install]\nWantedBy=timers.target\n' >/etc/systemd/system/notes-tidy.timer; systemctl -q enable --now notes-tidy.timer"#;

#[test]
#[ignore = "needs a lab"]
fn jobs_neighbours_and_the_command_of_redis_count() {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose busybox-static";
    let pair = Pair::prepared(Image::Engines, [&format!("{docker} redis-server"), docker]);
    pair.run("s1", PROJECTS);
    pair.form_cluster();
    let plan = pair.run(
        "s1",
        "skcli protect --compose notes --address 10.77.1.100 --yes",
    );
    assert!(
        plan.contains("the jobs of /etc/cron.d/notes-job, notes-tidy.timer"),
        "{plan}"
    );
    pair.run(
        "s1",
        "skcli protect --compose gate --address 10.77.1.101 --yes",
    );
    pair.until("s1", "skcli module switchover notes --wait 120");
    pair.wait_reported(
        "s1",
        "notes is in the network edge too, but belongs to module notes",
    );
    pair.until("s1", "skcli module switchover notes --wait 120");
    pair.run("s1", "skcli unprotect gate --yes; docker rm -f gate");

    pair.until("s1", "skcli module status notes | grep 'SECOND (Ready)'");
    pair.follow_advice("s1", "the jobs of /etc/cron.d/notes-job, notes-tidy.timer");
    pair.run(
        "s2",
        "test -e /etc/cron.d/notes-job; ! systemctl is-active notes-tidy.timer",
    );

    pair.run("s1", "docker exec notes redis-cli set order 41");
    pair.follow_advice("s1", "Redis has no append-only file");
    pair.until(
        "s1",
        "docker exec notes redis-cli info persistence | grep aof_rewrite_in_progress:0",
    );
    pair.wait_reported("s1", "add --appendonly yes to its command");
    pair.run("s1", "cd /opt/notes; sed -i \"s/redis-server/&, --appendonly, 'yes'/\" compose.yaml; docker compose up -d; skcli module match notes --yes");
    pair.wait_healthy();
    pair.run("s1", "docker exec notes redis-cli incr order | grep -x 42");
    pair.cut("s1");
    pair.until("s2", "docker exec notes redis-cli get order | grep -x 42");
    pair.run("s2", "systemctl is-active notes-tidy.timer");
}

/// Each project counts its starts in its data. `gate` also has a job that has finished, and `idle` has no data.
const COUNTING: &str = r#"tar --create /bin/busybox --dereference 2>/dev/null | docker import - site:1
docker network create edge
project() {
    mkdir -p /opt/$1; cd /opt/$1
    echo "{services: {$1: {image: 'site:1', container_name: $1, restart: always, stop_signal: SIGKILL, networks: [$2], volumes: [$3],
        command: [/bin/busybox, sh, -c, 'echo start >>/data/starts; exec /bin/busybox sleep 1d']}$4}, volumes: {state: {}}, networks: {edge: {external: true}}}" >compose.yaml
    docker compose up -d
}
project notes edge 'state:/data'
project gate 'edge, default' 'state:/data' ", job: {image: 'site:1', volumes: ['state:/data'], command: [/bin/busybox, sh, -c, 'echo ran >>/data/job']}"
project idle default ''
printf '[Service]\nExecStart=sleep 1d\nStateDirectory=clock\n' >/etc/systemd/system/clock.service; install -D /dev/null /var/lib/clock/state; systemctl start clock"#;

#[test]
#[ignore = "needs a lab"]
fn projects_are_added_to_a_running_module() {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose busybox-static";
    let pair = Pair::prepared(Image::Engines, [docker, docker]);
    pair.run("s1", COUNTING);
    pair.form_cluster();
    pair.run("s1", "skcli protect clock --address 10.77.1.100 --yes");
    pair.fails(
        "s1",
        "skcli module add clock --compose nothing --yes",
        "no Compose project \"nothing\" runs",
    );
    pair.run("s1", "skcli module add clock --compose notes --yes");
    pair.follow_advice("s1", "gate is in the network edge too");
    pair.wait_healthy();
    let add = "skcli module add clock --compose idle --compose gate --yes";
    pair.run("s1", add);
    assert!(pair.run("s1", add).contains("nothing to do"));
    pair.wait_healthy();
    let state = "for name in notes gate; do docker exec $name /bin/busybox sh -c 'echo order >>/data/orders; /bin/busybox sync /data/orders'; done
        docker ps --format '{{.Names}}' | sort | xargs; cd /var/lib/docker/volumes; cat gate_state/_data/job; cat {gate,notes}_state/_data/orders | wc -l";
    assert_eq!(pair.run("s1", state), "gate idle notes\nran\n2");

    pair.cut("s1");
    pair.until(
        "s2",
        "[ $(docker ps -q | wc -l) = 3 ] && systemctl is-active clock",
    );
    assert_eq!(pair.run("s2", state), "gate idle notes\nran\n4");
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run("s1", "[ -z \"$(docker ps -q)\" ]");
}

/// A project in the home of a user who logs in through a forced command, has a cron job, and runs a service of the host. The container
/// asks itself at the server's address, and its health check is due only after an hour.
const FORGE: &str = r#"tar --create /bin/busybox --dereference 2>/dev/null | docker import - site:1
useradd --create-home --groups docker forge; cd /home/forge; mkdir -p .ssh app/data; echo page >app/data/index.html; echo 10.77.1.1 >app/data/peer
ssh-keygen -qN '' -f /mnt/nas/key; echo "command=\"/opt/shim\" $(cat /mnt/nas/key.pub)" >.ssh/authorized_keys
printf '#!/bin/sh\nexec docker exec web /bin/busybox cat /data/index.html\n' >/opt/shim; chmod +x /opt/shim
cd app; echo "{name: forge, services: {web: {image: 'site:1', container_name: web, restart: always, stop_signal: SIGKILL, volumes: ['./data:/data'], ports: ['8080:80'],
    healthcheck: {test: [CMD, /bin/busybox, 'true'], interval: 1h},
    command: [/bin/busybox, sh, -c, '/bin/busybox httpd -h /data; while /bin/busybox sleep 2; do /bin/busybox wget -qO- \$\$(/bin/busybox cat /data/peer):8080; done']}}}" >compose.yaml
docker compose up -d; chown -R forge: /home/forge
echo '0 3 * * * cd ~/app && docker compose ps' | crontab -u forge -
printf '[Service]\nUser=forge\nExecStart=sleep 1d\n' >/etc/systemd/system/intake.service; systemctl start intake"#;

#[test]
#[ignore = "needs a lab"]
fn regression_the_user_of_a_project_and_the_address_of_its_server_count() {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose iptables busybox-static openssh-server";
    let pair = Pair::prepared(Image::Whole, [docker, docker]);
    pair.run(
        "s2",
        "rm /etc/ssh/ssh_host_*; ssh-keygen -A; systemctl restart ssh",
    );
    pair.run("s1", FORGE);
    pair.form_cluster();
    pair.run(
        "s1",
        "skcli protect --compose forge --address 10.77.1.100 --yes",
    );

    pair.wait_reported("s1", "at 10.77.1.1:8080, which a failover does not move");
    pair.wait_reported("s1", "/var/spool/cron/crontabs/forge");
    pair.run("s1", "crontab -r -u forge; cd /home/forge/app; echo 10.77.1.100 >data/peer; docker compose up -d --force-recreate");
    pair.follow_advice("s1", "/home/forge/.ssh");
    pair.follow_advice("s1", "the groups of forge");
    pair.follow_advice("s1", "intake.service, which works with its data");
    pair.wait_healthy();
    pair.run("s1", "skcli module drill forge");

    let login = "ssh -i /mnt/nas/key -o UserKnownHostsFile=/mnt/nas/known forge@10.77.1.100";
    pair.run(
        "s2",
        &format!("{login} -o StrictHostKeyChecking=accept-new | grep page"),
    );
    pair.cut("s1");
    pair.until(
        "s2",
        &format!("{login} -o StrictHostKeyChecking=yes | grep page && systemctl is-active intake"),
    );
}
