//! Volumes join and leave a running module.

use testbed::guest::Image;

use super::Pair;

/// `project NAME VOLUMES DECLARATIONS` starts a container that counts its starts in `/data`.
const PROJECT: &str = r#"project() {
    mkdir -p /opt/$1; cd /opt/$1
    echo "{services: {$1: {image: 'site:1', container_name: $1, restart: always, stop_signal: SIGKILL, volumes: ['state:/data', $2],
        command: [/bin/busybox, sh, -c, 'echo start >>/data/starts; exec /bin/busybox sleep 1d']}}, volumes: {state: {}, $3}}" >compose.yaml
    docker compose up -d 2>/dev/null
}
"#;
const STARTS: &str =
    "cd /var/lib/docker/volumes; for name in *_state; do wc -l <$name/_data/starts; done | xargs";

fn boot(projects: &str) -> Pair {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose busybox-static";
    let pair = Pair::prepared(Image::Engines, [docker, docker]);
    let image = "tar --create /bin/busybox --dereference 2>/dev/null | docker import - site:1";
    pair.run("s1", &format!("{image}\n{PROJECT}{projects}"));
    pair.form_cluster();
    pair
}

/// Writes to each volume of `container` on s1, and finds as many files on s2 after a power cut.
fn survives(pair: &Pair, container: &str, volumes: &str, count: usize) {
    let shell = format!("docker exec {container} /bin/busybox sh -c");
    pair.run(
        "s1",
        &format!("{shell} 'for volume in {volumes}; do echo order >$volume/order; done'"),
    );
    pair.cut("s1");
    let found = format!("{shell} '/bin/busybox find {volumes} -name order' | wc -l");
    pair.until("s2", &format!("{found} | grep -x {count}"));
    pair.power_on("s1");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_new_volume_restarts_only_its_project() {
    let pair = boot("project app; project blog; project chat");
    pair.run(
        "s1",
        "skcli protect --compose app --compose blog --compose chat --name sites --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    assert_eq!(pair.run("s1", STARTS), "2 2 2");

    // The operator has stopped chat, which must stay so.
    pair.run(
        "s1",
        &format!("docker stop chat; {PROJECT}project blog 'queue:/queue' 'queue: {{}}'; echo early >/var/lib/docker/volumes/blog_queue/_data/early"),
    );
    let plan = pair.run(
        "s1",
        "skcli module add sites --dir /var/lib/docker/volumes/blog_queue/_data --yes",
    );
    assert!(plan.contains("the projects that use these"), "{plan}");
    assert_eq!(
        pair.run("s1", "docker ps --format '{{.Names}}' | sort | xargs"),
        "app blog"
    );
    pair.until("s1", &format!("{STARTS} | grep -x '2 4 2'"));
    pair.run("s1", "docker start chat");

    // Its anonymous volume is abandoned by `down`, and the printed command drops it.
    let fill = "docker exec docs /bin/busybox sh -c 'echo kept >/scratch/log'";
    pair.run("s1", &format!("{PROJECT}project docs /scratch; {fill}"));
    pair.until("s1", "skcli module status sites | grep 'SECOND (Ready)'");
    pair.run("s1", "skcli module add sites --compose docs --yes");
    let abandoned = pair.run(
        "s1",
        r#"docker inspect -f '{{range .Mounts}}{{if eq .Destination "/scratch"}}{{.Source}}{{end}}{{end}}' docs"#,
    );
    pair.run(
        "s1",
        &format!("chattr +a {abandoned}/log; cd /opt/docs; docker compose down; docker compose up -d; {fill}"),
    );
    pair.until("s1", "skcli module status sites | grep 'SECOND (Ready)'");
    pair.follow_advice("s1", "is only on this server");
    pair.run("s1", "skcli module match sites --yes");
    pair.wait_healthy();
    assert_eq!(pair.run("s1", STARTS), "2 4 3 4");
    pair.on_both(&format!(
        "! findmnt {abandoned} && lsattr {abandoned}/log | grep '^-*a' && chattr -a {abandoned}/log"
    ));
    let again = format!("skcli module add sites --drop {abandoned} --yes");
    assert!(pair.run("s1", &again).contains("nothing to do"));
    pair.run("s1", "skcli module verify sites");

    survives(&pair, "blog", "/data /queue", 2);
    pair.run(
        "s2",
        "docker exec blog /bin/busybox grep early /queue/early",
    );
    pair.run("s2", "docker exec docs /bin/busybox grep kept /scratch/log");
    pair.run("s2", "skcli module switchover sites --wait 120");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn a_crash_during_the_addition_of_a_volume_loses_nothing() {
    let pair = boot("project app; project blog");
    pair.run(
        "s1",
        "skcli protect --compose app --compose blog --name sites --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    // This container ignores the request to stop, so the primary prepares the change for 10 s.
    pair.run(
        "s1",
        &format!("{PROJECT}project blog 'queue:/queue' 'queue: {{}}'; sed -i 's/stop_signal: SIGKILL,//' compose.yaml; docker compose up -d
        echo early >/var/lib/docker/volumes/blog_queue/_data/early; sync
        systemd-run skcli module add sites --dir /var/lib/docker/volumes/blog_queue/_data --yes"),
    );
    pair.until(
        "s1",
        "skcli module status sites | grep 'changing its directories'",
    );
    pair.run(
        "s1",
        "systemctl kill --signal KILL --kill-whom main sidekick",
    );
    pair.until("s1", "findmnt --types fuse,fuse.sidekick /var/lib/docker/volumes/blog_queue/_data && skcli module match sites --yes");
    pair.wait_healthy();
    survives(&pair, "blog", "/data /queue", 2);
    pair.run(
        "s2",
        "docker exec blog /bin/busybox grep early /queue/early",
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_module_holds_256_volumes() {
    let pair = boot(
        r#"project hoard "$(seq 255 | sed 's|.*|v&:/v/&,|' | xargs)" "$(seq -f 'v%g: {},' 255 | xargs)""#,
    );
    pair.run(
        "s1",
        "skcli protect --compose hoard --address 10.77.1.100 --yes | tail -n 1",
    );
    pair.wait_healthy();
    pair.run(
        "s1",
        &format!("{PROJECT}project late; skcli module add hoard --compose late --yes"),
    );
    pair.wait_healthy();
    assert_eq!(pair.run("s1", STARTS), "2 2");
    for _ in 0..2 {
        pair.run("s1", "skcli module switchover hoard --wait 120");
        pair.run("s1", "skcli module status hoard | grep 'SECOND (Ready)'");
    }
    survives(&pair, "hoard", "/data /v/*", 256);
}
