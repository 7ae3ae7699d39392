//! Docker and Podman inside a system.

use super::{INSIDE, PROTECT, Pair};

const IMAGE: &str = "mkdir -p /tmp/image/bin; cp /bin/busybox /tmp/image/bin; chroot /tmp/image /bin/busybox --install -s /bin; echo text >/tmp/image/motto
    tar -cC /tmp/image . | docker import - web";

fn start(name: &str, port: u16, policy: &str) -> String {
    format!(
        "docker run --detach --restart {policy} --name {name} --publish {port}:80 --volume {name}:/www web httpd -f -h /www
        docker exec {name} sh -c 'echo {name} >/www/page; mv /motto /renamed; sync /www/page /www /'"
    )
}

#[test]
#[ignore = "needs a lab"]
fn docker_runs_inside() {
    let setup = [
        IMAGE,
        &start("early", 8001, "no"),
        "docker run --detach --name worker web sleep 1d",
        "docker run --detach --restart always --name cycle web sleep 11",
    ];
    let pair = Pair::of_office(
        "docker.io docker-cli iptables busybox-static",
        &setup.join("\n"),
    );
    pair.run("s1", "mknod /dev/scale c 1 3; docker run --detach --name scale --device /dev/scale web sh -c 'exec sleep 1d </dev/scale'");
    pair.fails(
        "s1",
        &format!("{PROTECT} --address 10.77.1.100 --yes"),
        "--without docker.service",
    );
    pair.run("s1", "docker rm --force scale");
    pair.convert("10.77.1.100");
    pair.inside("s1", &start("late", 8002, "always"));
    pair.inside("s1", &start("retired", 8003, "always"));
    let record = "/sidekick-systems/office/units.json";
    pair.until("s1", &format!("grep 'container retired' {record}"));
    pair.inside(
        "s1",
        "docker update --restart no retired; docker kill retired",
    );
    pair.until("s1", &format!("! grep 'container retired' {record}"));
    pair.wait_healthy();

    let crash = |name| format!("kill -KILL $(docker inspect --format '{{{{.State.Pid}}}}' {name})");
    pair.inside("s1", &crash("worker"));
    pair.wait_reported("s1", "container worker does not run");
    pair.inside("s1", &format!("{}; docker start worker", crash("early")));
    pair.until_client("curl -fsm 2 10.77.1.100:8001/page");
    pair.wait_healthy();
    pair.inside("s1", "systemctl restart docker");
    pair.until_client("curl -fsm 2 10.77.1.100:8001/page");
    pair.wait_healthy();
    let boot = pair.inside("s1", "cat /proc/sys/kernel/random/boot_id");
    pair.inside("s1", "systemd-run --on-active=1 systemctl reboot");
    pair.until(
        "s1",
        &format!("{INSIDE} grep -v {boot} /proc/sys/kernel/random/boot_id"),
    );
    pair.until_client("curl -fsm 2 10.77.1.100:8001/page");
    pair.wait_healthy();
    pair.until(
        "s1",
        &format!("[ $({INSIDE} docker inspect --format '{{{{.RestartCount}}}}' cycle) -gt 3 ]"),
    );
    pair.wait_healthy();
    // Docker takes this reload for a request to stop.
    pair.inside("s1", "docker kill --signal HUP early");
    pair.run(
        "s1",
        "skcli module verify office; skcli module restart office --wait 60",
    );
    pair.until_client("curl -fsm 2 10.77.1.100:8001/page");
    pair.wait_healthy();

    pair.cut("s1");
    pair.until_client("curl -fsm 2 10.77.1.100:8001/page | grep early && curl -fsm 2 10.77.1.100:8002/page | grep late");
    pair.until("s2", &format!("{INSIDE} docker ps --format '{{{{.Names}}}}' | grep -v cycle | sort | xargs | grep -x 'early late worker'"));
    pair.inside("s2", "docker info | grep 'Storage Driver: overlay'; for name in early late; do docker exec $name sh -ec 'grep text /renamed; [ ! -e /motto ]'; done");
}

#[test]
#[ignore = "needs a lab"]
fn regression_containers_of_podman_need_no_unit() {
    let marie = "chroot --userspec=1500 / setpriv --reset-env env XDG_RUNTIME_DIR=/run/user/1500";
    // `lab exec` kills what its command leaves in its unit, and Podman stays there if it knows of one.
    let podman = "env -u INVOCATION_ID podman";
    let setup = [
        // A lab may lack the controller for this limit.
        r"printf '[containers]\npids_limit = 0\n' >/etc/containers/containers.conf".to_owned(),
        IMAGE.replace("docker", podman),
        start("early", 8001, "no").replace("docker", podman),
        format!(
            "{podman} run --detach --name worker --stop-signal KILL web sleep 1d
            {podman} run --detach --restart always --name cycle --stop-signal KILL web sleep 3
            useradd --uid 1500 --gid users --create-home marie; loginctl enable-linger marie; systemctl start user@1500
            tar -cC /tmp/image . | {marie} {podman} import - web
            {marie} {podman} run --detach --name own --network host --stop-signal KILL web httpd -f -p 8002"
        ),
    ];
    let pair = Pair::of_office(
        "podman runc netavark aardvark-dns catatonit nftables busybox-static uidmap dbus-user-session",
        &setup.join("\n"),
    );
    let serves =
        "curl -fsm 2 10.77.1.100:8001/page | grep early && curl -fsm 2 10.77.1.100:8002/motto";
    pair.convert("10.77.1.100");
    pair.until_client(serves);
    pair.inside(
        "s1",
        "kill -KILL $(podman inspect --format '{{.State.Pid}}' worker early)",
    );
    pair.wait_reported("s1", "container worker of Podman does not run");
    pair.run("s1", "sed -n 's/^ *next: //p' /tmp/status | head -n 1 | sh");
    pair.until_client(serves);
    pair.inside("s1", "systemd-run --scope podman start worker");
    pair.wait_healthy();

    pair.run("s1", "skcli module switchover office --wait 120");
    pair.until_client(serves);
    pair.wait_healthy();
    pair.cut("s2");
    pair.until_client(serves);
    pair.power_on("s2");
    pair.wait_healthy();
    pair.inside("s1", "podman top worker; podman stop worker");
    pair.until("s1", "! grep worker /sidekick-systems/office/units.json");
    pair.wait_healthy();

    // Within a minute, the boot might have started it.
    pair.until("s1", &format!("[ $({INSIDE} ps -o etimes= 1) -gt 75 ]"));
    pair.inside("s1", "systemd-run --scope podman run --detach --rm --name trial --stop-signal KILL --publish 8003:80 web httpd -f");
    pair.wait_reported("s1", "no service starts the program on port 8003");
    pair.inside("s1", "podman stop trial");
    pair.wait_healthy();
    pair.run("s1", "skcli unprotect office --yes");
    pair.until_client(serves);
}
