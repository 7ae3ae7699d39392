//! How long the failover of many projects takes.

use std::time::{Duration, Instant};

use testbed::guest::Image;

use super::Pair;

/// Ten projects, each with two containers and six volumes, and a proxy in their common network.
const PROJECTS: &str = r#"tar --create /bin/busybox --dereference 2>/dev/null | docker import - site:1
docker network create edge
service() { # NAME NETWORKS VOLUMES PORTS
    echo "$1: {image: 'site:1', container_name: $1, restart: always, stop_signal: SIGKILL, networks: [$2], volumes: [$3], ports: [$4],
        command: [/bin/busybox, httpd, -f, -h, /a]},"
}
project() { # NAME SERVICES
    mkdir -p /opt/$1; cd /opt/$1
    echo "{services: {$2}, volumes: {va: {}, vb: {}, vc: {}, vd: {}, ve: {}, vf: {}}, networks: {edge: {external: true}}}" >compose.yaml
    docker compose up -d 2>/dev/null
}
for name in site{1..10}; do
    project $name "$(service $name 'edge, default' 'va:/a, vb:/b, vc:/c'; service $name-db default 'vd:/a, ve:/b, vf:/c')"
done
project proxy "$(service proxy edge va:/a 80:80)""#;
const EXCESS_MAX: Duration = Duration::from_secs(5);

#[test]
#[ignore = "needs a lab"]
fn release_optimized_ten_projects_fail_over_about_as_fast_as_they_start() {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose busybox-static";
    let pair = Pair::prepared(Image::Engines, [docker, docker]);
    pair.run("s1", PROJECTS);
    let start = "docker ps -aq | xargs -P 0 -n 1 docker start >/dev/null";
    pair.run("s1", "docker stop $(docker ps -q) >/dev/null");
    let began = Instant::now();
    pair.run("s1", start);
    let plain = began.elapsed();

    pair.form_cluster();
    let plan = pair.run(
        "s1",
        "skcli protect $(printf -- '--compose %s ' proxy site{1..10}) --name sites --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    pair.run(
        "s1",
        "for volume in /var/lib/docker/volumes/*/_data; do echo order >$volume/order; done",
    );
    let all_run = "timeout 80 sh -c 'until [ $(pgrep -cf \"^/bin/busybox httpd\") = 21 ]; do sleep 0.2; done'";
    let began = Instant::now();
    pair.cut("s1");
    pair.run("s2", all_run);
    let failover = began.elapsed();
    pair.run("s2", "skcli module log sites | tail -n 60; [ $(cat /var/lib/docker/volumes/*/_data/order | wc -l) = 61 ]");
    eprintln!(
        "start: {plain:.1?}; failover: {failover:.1?}; {} lines",
        plan.lines().count()
    );
    assert!(failover <= plain + EXCESS_MAX);
}
