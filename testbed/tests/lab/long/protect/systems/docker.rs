//! Docker inside a system.

use super::{INSIDE, Pair};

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
