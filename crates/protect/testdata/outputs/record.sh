#!/bin/bash
# Prints one of the outputs in this directory, on a server of a booted lab. They are from systemd 257, Docker 26.1, Podman 5.4 and libvirt 11.3:
#   record.sh systemctl PROPERTIES    after testbed/tests/lab/long/protect/shop.sh, with PROPERTIES of crates/systemd/src/unit.rs
#   record.sh docker|podman           in the image `engines`, with that engine and busybox-static
#   record.sh virsh                   in the image `vm`, after `vm prepare` of testbed/guest and a reboot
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

guest() {
    cd /var/lib/libvirt/images
    {
        vm disk base.raw
        qemu-img create -f qcow2 -F raw -b base.raw erp.qcow2
        vm create erp 50 "$PWD/erp.qcow2" uefi
    } >/dev/null
    virsh dumpxml erp
}

case $1 in
virsh) guest ;;
systemctl) systemctl show "$2" -- 'postgresql*' shop.service nightly.timer nightly.service systemd-journald.socket systemd-journald.service ;;
docker | podman) containers "$1" ;;
esac
