#!/bin/bash
# Prints one of the outputs in this directory, on a server of a booted lab. They are from systemd 257, Docker 26.1 and Podman 5.4:
#   record.sh systemctl PROPERTIES    after testbed/tests/lab/long/protect/shop.sh, with PROPERTIES of crates/systemd/src/unit.rs
#   record.sh docker|podman           in the image `engines`, with that engine and busybox-static
set -euo pipefail

containers() {
    local engine=$1
    start() {
        "$engine" run --detach --network=none --name="$1" "${@:2}" >/dev/null
    }
    tar -cC /usr/bin busybox | "$engine" import - localhost/box >/dev/null 2>&1
    local wait=(localhost/box /busybox sleep 999)
    start running "${wait[@]}"
    start paused "${wait[@]}"
    start finished localhost/box /busybox true
    start crashed localhost/box /busybox false
    start looping --restart=always localhost/box /busybox false
    "$engine" pause paused >/dev/null
    sleep 8
    "$engine" container inspect running paused finished crashed looping
}

case $1 in
systemctl) systemctl show "$2" -- 'postgresql*' shop.service nightly.timer nightly.service systemd-journald.socket systemd-journald.service ;;
docker | podman) containers "$1" ;;
esac
