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

/// One container with 61 named volumes and two anonymous ones. With the record, these are as many directories as a module can have.
const HOARD: &str = r#"tar --create /bin/busybox --dereference 2>/dev/null | docker import - site:1
mkdir /opt/hoard; cd /opt/hoard
echo "{services: {hoard: {image: 'site:1', container_name: hoard, restart: always, stop_signal: SIGKILL,
    command: [/bin/busybox, sh, -c, 'echo start >>/scratch/starts; echo start >/v/0/starts; exec /bin/busybox sleep 1d'], volumes: [/v/0, $(seq 61 | sed 's|.*|v&:/v/&,|' | xargs) /scratch]}},
    volumes: {$(seq -f 'v%g: {},' 61)}}" >compose.yaml
docker compose up -d 2>/dev/null"#;

#[test]
#[ignore = "needs a lab"]
fn regression_an_abandoned_volume_makes_room_in_a_full_module() {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose busybox-static";
    let pair = Pair::prepared(Image::Engines, [docker, docker]);
    pair.run("s1", HOARD);
    pair.form_cluster();
    pair.run(
        "s1",
        "skcli protect --compose hoard --address 10.77.1.100 --yes | tail -n 1",
    );
    let scratch = r#"docker inspect -f '{{range .Mounts}}{{if eq .Destination "/scratch"}}{{.Source}}{{end}}{{end}}' hoard"#;
    let abandoned = pair.run("s1", scratch);
    pair.run(
        "s1",
        &format!(
            "chattr +a {abandoned}/starts; cd /opt/hoard; docker compose down; docker compose up -d"
        ),
    );
    pair.follow_advice("s1", "is only on this server");
    pair.wait_healthy();
    let is_plain = format!(
        "! findmnt {abandoned} && lsattr {abandoned}/starts | grep '^-*a' && chattr -a {abandoned}/starts"
    );
    pair.on_both(&is_plain);
    let again = pair.run(
        "s1",
        &format!("skcli module add hoard --drop {abandoned} --yes"),
    );
    assert!(again.contains("nothing to do"), "{again}");

    for _ in 0..2 {
        pair.run("s1", "skcli module switchover hoard --wait 60");
        pair.run("s1", "skcli module status hoard | grep 'SECOND (Ready)'");
    }
    pair.run("s1", "docker exec hoard /bin/busybox sh -c 'for v in /v/* /scratch; do echo order >$v/order; done'; ps -o nlwp,rss -C sknode");
    pair.cut("s1");
    pair.until("s2", "docker exec hoard /bin/busybox sh -c '/bin/busybox cat /v/*/order /scratch/order' | grep -c order | grep -x 63");
    pair.power_on("s1");
    pair.wait_healthy();
}
