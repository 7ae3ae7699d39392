//! `skcli protect --compose`, with Docker and Podman.

mod cost;
mod images;
mod processors;
mod settings;
mod sidecars;
mod standby;
mod stops;
mod surroundings;
mod volumes;

use testbed::guest::{Fault, Image};

use super::Pair;

/// The packages, the engine, the command for Compose, and the commands that configure the engine.
type Engine = [&'static str; 4];

const DOCKER: Engine = [
    "docker.io docker-cli docker-compose",
    "docker",
    "docker compose",
    "",
];
/// The default from Docker 29.
const DOCKER_WITH_CONTAINERD: Engine = [
    DOCKER[0],
    DOCKER[1],
    DOCKER[2],
    r#"echo '{"features": {"containerd-snapshotter": true}}' >/etc/docker/daemon.json; systemctl restart docker"#,
];
const PODMAN: Engine = [
    "podman podman-compose docker-compose runc netavark aardvark-dns catatonit nftables",
    "podman",
    "podman-compose",
    "systemctl enable --now podman.socket podman-restart",
];
const PODMAN_WITH_COMPOSE: Engine = [
    PODMAN[0],
    "podman",
    "env DOCKER_HOST=unix:///run/podman/podman.sock DOCKER_BUILDKIT=0 docker-compose",
    PODMAN[3],
];
const PROTECT: &str = "skcli protect --compose shop --address 10.77.1.100 --yes";
const UP: &str = "cd /srv/shop; TOKEN=swordfish compose up -d";
const RUNNING: &str = "engine ps -q --filter label=com.docker.compose.project=shop";

fn boot([packages, engine, compose, settings]: Engine) -> Pair {
    // The control groups of a guest may have no controllers.
    let installation = format!(
        "apt-get install --no-install-recommends {packages} busybox-static
        mkdir -p /etc/containers; printf '[containers]\\npids_limit = 0\\n' >/etc/containers/containers.conf"
    );
    let source = format!(
        "{installation}\n\napt-get install --no-install-recommends postgresql; pg_dropcluster --stop $(ls /etc/postgresql) main"
    );
    let pair = Pair::prepared(Image::Engines, [&source, &installation]);
    pair.on_both(&format!(
        r#"echo nameserver 127.0.0.1 >/etc/resolv.conf; cd /usr/local/bin; ln -s /usr/bin/{engine} engine
        printf '#!/bin/sh\nexec env -u INVOCATION_ID {compose} "$@"\n' >compose
        printf '#!/bin/sh\nexec engine ps -aq --no-trunc --filter "name=shop.$1.1"\n' >id-of
        chmod +x compose id-of; {settings}"#
    ));
    pair.run("s1", include_str!("compose.sh"));
    pair.form_cluster();
    pair
}

/// A client that knows which rows were acknowledged.
struct Orders<'a>(&'a Pair, Vec<String>);

impl Orders<'_> {
    /// Adds a row through `address`, and finds all rows in the database on `server`.
    #[track_caller]
    fn add(&mut self, server: &str, address: &str) {
        let Orders(pair, rows) = self;
        rows.push(pair.until(
            server,
            &format!("curl -fsm 5 {address}:8080/cgi-bin/order | grep -x '[0-9]\\+'"),
        ));
        let stored = pair.run(
            server,
            "engine exec $(id-of db) psql -U postgres -Atc 'TABLE orders'",
        );
        assert!(
            rows.iter().all(|row| stored.lines().any(|it| it == row)),
            "{rows:?}: {stored}"
        );
        assert!(
            rows.is_sorted_by(|a, b| (a.len(), a) < (b.len(), b)),
            "{rows:?}"
        );
    }
}

fn a_project_survives(engine: Engine) {
    let pair = boot(engine);
    let mut orders = Orders(&pair, Vec::new());
    orders.add("s1", "10.77.1.1");
    let original = pair.run(
        "s1",
        "engine exec $(id-of web) sh -c 'echo cart >/sessions/1'; id-of db",
    );
    // The image passes the label of its project on to this container.
    pair.run("s1", "env -u INVOCATION_ID engine run -d --init --name bystander --restart always $(engine inspect -f '{{.Image}}' $(id-of web)) sleep 9999");
    let plan = pair.run("s1", &format!("cd /srv/shop; {PROTECT}"));
    assert!(
        !plan.contains("swordfish") && !plan.contains("not opened"),
        "{plan}"
    );
    assert!(pair.run("s1", PROTECT).contains("already protected"));
    assert_eq!(pair.run("s1", "id-of db"), original);
    pair.wait_healthy();
    orders.add("s1", "10.77.1.100");

    pair.run("s1", &format!("cd /srv/shop; compose logs db 2>&1 | grep 'ready to accept'; echo 2 >web/version; compose build; {UP} --force-recreate"));
    orders.add("s1", "10.77.1.100");
    let state = "engine inspect -f '{{.Image}} {{.HostConfig.RestartPolicy.Name}}' $(id-of web); engine exec $(id-of web) sh -c 'echo $TOKEN; cat /www/version /www/uploads/job'";
    let updated = pair.run("s1", state);
    assert!(updated.contains("always\nswordfish\n2\nran"), "{updated}");
    // podman-compose gives a new container a new anonymous volume.
    pair.run("s1", "engine exec $(id-of web) sh -c 'echo cart >/sessions/1'; skcli cluster check || $(skcli cluster check | grep -o 'skcli module add [^#]*') --yes || skcli status");
    pair.run("s1", "skcli module match shop --yes");
    pair.wait_healthy();

    pair.cut("s1");
    orders.add("s2", "10.77.1.100");
    assert_eq!(pair.run("s2", state), updated);
    pair.run("s2", "engine exec $(id-of web) grep cart /sessions/1");
    let created = pair.run("s2", "id-of db; id-of web");
    pair.run("s2", UP);
    assert_eq!(pair.run("s2", "id-of db; id-of web"), created);
    let boot = pair.run("s2", "date +%s");
    pair.power_on("s1");
    pair.wait_healthy();
    // Not even for a moment.
    pair.run("s1", &format!("test $(date +%s -d $(engine inspect -f '{{{{json .State.StartedAt}}}}' $(id-of worker) | tr -d '\"')) -lt {boot}"));
    pair.run("s1", "engine exec bystander true; engine rm -f bystander");

    for (rebooted, other) in [("s2", "s1"), ("s1", "s2")] {
        pair.guest(rebooted).suffer(Fault::Reboot).unwrap();
        pair.until(other, "engine exec $(id-of web) true");
        orders.add(other, "10.77.1.100");
        pair.guest(rebooted).wait_booted().unwrap();
        pair.wait_healthy();
        assert_eq!(pair.run(rebooted, RUNNING), "");
    }

    pair.run("s1", "skcli unprotect shop --yes");
    orders.add("s2", "10.77.1.2");
    pair.cut("s2");
    pair.power_on("s2");
    orders.add("s2", "10.77.1.2");
    pair.run("s1", "skcli unprotect shop --force --yes");
    pair.on_both("! ls /etc/systemd/system/*/zz.sidekick-*");
}

#[test]
#[ignore = "needs a lab"]
fn a_project_of_docker_survives() {
    a_project_survives(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn a_project_of_docker_with_containerd_images_survives() {
    a_project_survives(DOCKER_WITH_CONTAINERD);
}

#[test]
#[ignore = "needs a lab"]
fn a_project_of_podman_survives() {
    a_project_survives(PODMAN);
}

#[test]
#[ignore = "needs a lab"]
fn a_project_of_podman_with_docker_compose_survives() {
    a_project_survives(PODMAN_WITH_COMPOSE);
}

#[test]
#[ignore = "needs a lab"]
fn what_a_failover_would_lose_follows_or_is_reported() {
    needs::programs(&["node", "chromium"]);
    let pair = boot(DOCKER);
    pair.fails("s1", &PROTECT.replace("shop", "shoq"), "no Compose project");
    pair.run("s1", "printf '[Service]\\nWorkingDirectory=/srv/shop\\nExecStart=docker compose up -d\\n[Install]\\nWantedBy=multi-user.target\\n' >/etc/systemd/system/shop.service; systemctl enable shop");
    pair.fails("s1", PROTECT, "systemctl disable shop.service");
    pair.run("s1", "systemctl disable shop.service");
    pair.browse("protect-compose.js");
    pair.wait_healthy();
    pair.run("s1", "cd /root; skcli export >site.yaml; grep -A1 compose: site.yaml; skcli apply site.yaml | grep -i 'nothing'");
    pair.run(
        "s1",
        "engine exec $(id-of web) sh -c 'mkdir -p /app/invoices; echo 1 >/app/invoices/1'",
    );
    pair.wait_reported("s1", "shop-web-1 keeps /app/invoices in its own layer");
    pair.run(
        "s1",
        "skcli module add shop --local /in-container/app/invoices --yes",
    );
    pair.wait_healthy();

    pair.run("s1", &format!("cat >/srv/shop/docker-compose.override.yml <<END
services:
  worker: {{volumes: ['queue:/queue'], configs: [motto], networks: {{default: , back: {{ipv4_address: 172.30.0.9}}}}}}
  sidecar: {{image: 'localhost/postgres:17', init: true, command: sleep 9999, network_mode: 'service:web'}}
  proxy: {{image: 'localhost/postgres:17', init: true, command: sleep 9999, networks: [front]}}
volumes: {{queue: }}
configs: {{motto: {{content: hello}}}}
networks: {{front: {{external: true}}, back: {{ipam: {{config: [subnet: 172.30.0.0/24]}}}}}}
END
docker network create front; {UP}; compose exec -T worker sh -c 'echo task >/queue/1'"));
    let addition = "skcli module add shop --dir /var/lib/docker/volumes/shop_queue/_data";
    pair.wait_reported("s1", addition);
    pair.run(
        "s1",
        &format!("{addition} --yes; skcli module match shop --yes"),
    );
    pair.wait_healthy();
    pair.run(
        "s2",
        "docker system prune --all --force; skcli module swap shop --wait 120",
    );
    pair.run("s2", "engine exec $(id-of worker) sh -ec 'grep task /queue/1; grep hello /motto; ip a | grep 172.30.0.9'; engine exec $(id-of sidecar) wget -O- 127.0.0.1/version; engine exec $(id-of proxy) true");
    pair.wait_healthy();

    pair.run("s2", &format!("export PORT=10.77.1.2:8080; {UP}"));
    pair.fails(
        "s2",
        "skcli module swap shop",
        "publishes port 8080 at 10.77.1.2",
    );
    pair.run("s2", &format!("{UP}; mv docker-compose.yml /root"));
    pair.wait_reported("s2", "docker-compose.yml was moved or removed");
    pair.run("s2", "mv /root/docker-compose.yml /srv/shop");
    let plan = pair.run(
        "s2",
        "skcli module backup shop --dry-run -- /usr/local/bin/missing",
    );
    assert!(plan.contains("s1 does not have the program"), "{plan}");
}

fn containers_are_supervised(engine: Engine) {
    let pair = boot(engine);
    let mut orders = Orders(&pair, Vec::new());
    pair.until("s1", "engine inspect $(id-of db) | grep '\"healthy'");
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    orders.add("s1", "10.77.1.100");
    pair.run("s1", "pkill -STOP -x postgres");
    pair.wait_reported("s1", "fails its health check");
    orders.add("s1", "10.77.1.100");
    pair.run("s1", "cd /srv/shop; compose stop worker");
    pair.wait_reported("s1", "1 was stopped");
    pair.run("s1", "cd /srv/shop; compose down");
    pair.wait_reported("s1", "1 was removed");
    pair.run("s1", "skcli module restart shop");
    orders.add("s1", "10.77.1.100");
    pair.wait_healthy();

    pair.run("s1", "engine pause $(id-of db)");
    pair.wait_reported("s1", "1 is paused");
    pair.run("s1", "skcli module restart shop");
    orders.add("s1", "10.77.1.100");
    pair.wait_healthy();
    let log = pair.run("s1", "engine logs $(id-of db) 2>&1");
    assert!(
        log.contains("was shut down") && !log.contains("not properly shut down"),
        "{log}"
    );

    pair.run("s1", "skcli module drill shop");
    pair.run("s2", "env -u INVOCATION_ID engine start $(id-of worker)");
    pair.until("s2", &format!("test -z \"$({RUNNING})\""));
    pair.wait_healthy();

    let frozen = "grep -sx 'frozen 1' $group/cgroup.events";
    pair.run("s1", &format!("group=$(find /sys/fs/cgroup -name *-$(id-of worker).scope ! -name *conmon*); echo $group; mount -t tmpfs none /mnt/nas; nft 'table inet cut {{ chain in {{ type filter hook input priority 0; iifname lan1 drop; }}; chain out {{ type filter hook output priority 0; oifname lan1 drop; }}; }}'
        for _ in $(seq 1000); do {frozen} && exit; sleep 0.02; done; exit 1"));
    orders.add("s2", "10.77.1.100");
    pair.run("s1", "nft delete table inet cut; umount /mnt/nas");
    pair.wait_healthy();
    assert_eq!(pair.run("s1", RUNNING), "");

    // Its restart policy must not bring back what fencing has killed.
    pair.run("s2", "mkdir /run/systemd/system/sidekick.service.d; printf '[Service]\\nRestart=no\\n' >$_/once.conf; systemctl daemon-reload; systemctl kill --kill-whom=main -s KILL sidekick");
    pair.until("s1", "engine exec $(id-of web) true");
    orders.add("s1", "10.77.1.100");
    assert_eq!(pair.run("s2", RUNNING), "");
}

#[test]
#[ignore = "needs a lab"]
fn containers_of_docker_are_restarted_and_fenced() {
    containers_are_supervised(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn containers_of_podman_are_restarted_and_fenced() {
    containers_are_supervised(PODMAN);
}

fn a_maintenance_ends(engine: Engine) {
    let pair = boot(engine);
    let mut orders = Orders(&pair, Vec::new());
    pair.run("s1", &format!("echo \"services: {{sidecar: {{image: 'localhost/postgres:17', init: true, command: [sleep, '99999'], network_mode: 'service:worker'}}}}\" >/srv/shop/docker-compose.override.yml
        {UP}; {PROTECT}"));
    pair.wait_healthy();
    let start_times = "engine inspect -f '{{.State.StartedAt}}' $(id-of db) $(id-of web) $(engine ps -q --filter 'name=shop.worker.(run|tmp)')";
    pair.run("s1", "skcli module maintenance on shop --reason test; cd /srv/shop; compose run -d --no-deps worker
        engine stop $(id-of worker); engine pause $(id-of web)");
    let before = pair.run("s1", start_times);
    assert_eq!(before.lines().count(), 3, "{before}");
    pair.run("s1", "skcli module maintenance off shop");
    orders.add("s1", "10.77.1.100");
    pair.wait_healthy();
    assert_eq!(pair.run("s1", start_times), before);
    let network = |name| {
        let script = format!("engine exec $(id-of {name}) readlink /proc/self/ns/net");
        pair.run("s1", &script)
    };
    assert_eq!(network("sidecar"), network("worker"));
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_end_of_a_maintenance_leaves_running_containers_of_docker_alone() {
    a_maintenance_ends(DOCKER);
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_end_of_a_maintenance_leaves_running_containers_of_podman_alone() {
    a_maintenance_ends(PODMAN);
}

#[test]
#[ignore = "needs a lab"]
fn regression_an_outdated_health_status_restarts_no_container() {
    let pair = boot(DOCKER);
    let wait_for = |name: &str, health: &str| {
        let script = format!("engine inspect $(id-of {name}) | grep '\"{health}\"'");
        pair.until("s1", &script);
    };
    pair.run("s1", &format!("cat >/srv/shop/docker-compose.override.yml <<END
services:
  db: {{healthcheck: {{interval: 30s}}}}
  worker: {{depends_on: {{db: {{condition: service_healthy}}}}, healthcheck: {{test: [CMD, pg_isready, -h, db], interval: 30s, retries: 1, start_period: 10s}}}}
END
{UP}; {PROTECT}"));
    pair.wait_healthy();
    wait_for("worker", "healthy");
    let start_times = "engine inspect -f '{{.State.StartedAt}}' $(id-of web) $(id-of worker)";
    let before = pair.run("s1", start_times);
    for (verb, affected) in [("stop", "worker"), ("pause", "db")] {
        pair.run(
            "s1",
            &format!("skcli module maintenance on shop --reason test; engine {verb} $(id-of db)"),
        );
        wait_for(affected, "unhealthy");
        pair.run("s1", "skcli module maintenance off shop");
        wait_for(affected, "healthy");
        assert_eq!(pair.run("s1", start_times), before, "{verb}");
    }
    pair.wait_healthy();
}

/// The standby lacks a mounted directory and its parents (<https://github.com/x1wins/CW-OVP/issues/32>), and has an old volume of the same
/// name (<https://github.com/swarmpit/swarmpit/issues/559>). Both happen before `protect`, and again afterwards.
#[test]
#[ignore = "needs a lab"]
fn a_missing_directory_and_an_old_volume_on_the_standby_are_replaced() {
    let pair = boot(DOCKER);
    let add = |names: &[&str]| {
        let mounts = names
            .iter()
            .map(|it| format!("'{it}:/volume/{it}', '/home/{it}/site:/home/{it}'"));
        let (name, mounts) = (names[names.len() - 1], Vec::from_iter(mounts).join(", "));
        pair.run("s2", &format!("docker volume create shop_{name}; echo old >/var/lib/docker/volumes/shop_{name}/_data/row"));
        pair.run("s1", &format!("install -d -o 1500 /home/{name}/site; echo current >/home/{name}/site/row
            echo \"{{services: {{worker: {{volumes: [{mounts}]}}}}, volumes: {{{}}}}}\" >/srv/shop/docker-compose.override.yml
            {UP}; engine exec $(id-of worker) cp /home/{name}/row /volume/{name}", names.join(", ")));
    };
    add(&["before"]);
    let plan = pair.run("s1", PROTECT);
    assert!(plan.contains("shop_before/_data is renamed"), "{plan}");
    pair.wait_healthy();

    add(&["before", "after"]);
    // The watcher may report the directory before the containers are read again.
    pair.wait_reported("s1", "shop_after/_data is only on this server");
    pair.run(
        "s1",
        "$(grep -om 1 'skcli module add [^#]*shop_after[^#]*' /tmp/status) --yes; skcli module match shop --yes",
    );
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", "[ $(engine exec $(id-of worker) cat /{home,volume}/{before,after}/row | grep -c current) = 4 ]");
    pair.run(
        "s2",
        "[ $(grep -rlx old /var/lib/docker/volumes --include row | wc -l) = 2 ]",
    );
}

/// Another program has a published port on the standby (<https://github.com/paunin/PostDock/issues/123>), and Docker is restarted while a
/// container has the policy `on-failure` (<https://github.com/moby/moby/issues/46465>). Both happen before `protect`, and again afterwards.
#[test]
#[ignore = "needs a lab"]
fn a_port_in_use_is_reported_and_a_restart_of_docker_leaves_no_container_stopped() {
    let pair = boot(DOCKER);
    let mut orders = Orders(&pair, Vec::new());
    let worker_runs = "engine exec $(id-of worker) true";
    pair.run("s1", &format!("echo 'services: {{worker: {{restart: on-failure}}}}' >/srv/shop/docker-compose.override.yml; {UP}; systemctl restart docker"));
    pair.run(
        "s2",
        "systemd-run --unit other --socket-property ListenStream=8080 sleep infinity",
    );
    pair.fails("s1", PROTECT, "8080");
    pair.run("s2", "systemctl stop other.socket");
    pair.run("s1", PROTECT);
    pair.until("s1", worker_runs);
    pair.wait_healthy();
    orders.add("s1", "10.77.1.100");

    pair.run("s1", "systemctl restart docker");
    pair.until("s1", worker_runs);
    orders.add("s1", "10.77.1.100");
    pair.wait_healthy();
    pair.run(
        "s2",
        "engine run -d --init --name other -p 8080:80 $(engine images -q | head -n 1) sleep 9999",
    );
    pair.wait_reported("s1", "8080");
    pair.run("s2", "engine rm -f other");
    pair.wait_healthy();
    pair.cut("s1");
    orders.add("s2", "10.77.1.100");
    pair.until("s2", worker_runs);
}

/// Only one server has an external network (<https://github.com/docker/compose/issues/4399>), and the servers reboot
/// (<https://github.com/docker/compose/issues/872>). Both happen before `protect`, and again afterwards.
#[test]
#[ignore = "needs a lab"]
fn a_project_with_external_networks_returns_after_reboots() {
    let pair = boot(DOCKER);
    let mut orders = Orders(&pair, Vec::new());
    let join = |network: &str| {
        pair.run("s1", &format!("docker network create {network}
            echo '{{services: {{worker: {{networks: [{network}]}}}}, networks: {{{network}: {{external: true}}}}}}' >/srv/shop/docker-compose.override.yml; {UP}"));
    };
    let is_joined = |network: &str| {
        format!(
            "engine exec $(id-of worker) true && engine network inspect {network} | grep worker"
        )
    };
    join("before");
    pair.guest("s1").reboot().unwrap();
    orders.add("s1", "10.77.1.1");
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    pair.run("s1", "skcli module drill shop");

    join("after");
    pair.run("s1", "skcli module match shop --yes");
    pair.wait_healthy();
    for (server, other) in [("s1", "s2"), ("s2", "s1")] {
        pair.guest(server).reboot().unwrap();
        orders.add(other, "10.77.1.100");
        pair.until(other, &is_joined("after"));
        pair.wait_healthy();
        assert_eq!(pair.run(server, RUNNING), "");
    }
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_last_server_leaves_and_runs_its_project_without_sidekick() {
    let pair = boot(DOCKER);
    let mut orders = Orders(&pair, Vec::new());
    pair.run("s1", PROTECT);
    pair.wait_healthy();
    orders.add("s1", "10.77.1.100");
    pair.cut("s1");
    orders.add("s2", "10.77.1.100");
    pair.leave_and_unblock("s2", "shop");
    pair.run("s2", &format!("{UP} --force-recreate"));
    orders.add("s2", "10.77.1.2");
    pair.cut("s2");
    pair.power_on("s2");
    orders.add("s2", "10.77.1.2");
}
