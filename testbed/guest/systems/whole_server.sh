# shellcheck shell=bash
# `skcli protect --whole-server` for a server with a kernel package, GRUB, AppArmor, and a database on LVM.

inside() { skcli module exec ledger -- "$@"; }

# Starts the command once, and requests another call until it has ended.
at_length() { # NAME COMMAND...
    systemctl --quiet is-failed "$1" || systemctl --quiet is-active "$1" || systemd-run --unit "$1" --remain-after-exit "${@:2}"
    local end=$((SECONDS + 140))
    while [ "$(systemctl show --value --property SubState "$1")" = running ]; do
        ((SECONDS < end)) || exit "${again:?}"
        sleep 20
    done
    journalctl --unit "$1" --output cat
    systemctl is-active "$1"
}

prepare() {
    umount /srv
    vgcreate --force data /dev/vdb
    lvcreate --yes --extents 100%FREE --name srv data
    mkfs.ext4 -q /dev/data/srv
    sed -i s,/dev/vdb,/dev/data/srv, /etc/fstab
    systemctl daemon-reload
    mount /srv
    grub-install /dev/vda
    update-grub
    # This boot still used the menu of the image.
    touch /run/first-boot
    # The scenario compares the copies there.
    ln -s sidekick-systems/ledger /srv/ledger
}

create_application() {
    local version
    version="$(ls /usr/lib/postgresql)"
    cp -a /var/lib/postgresql/ledger /srv/database
    pg_createcluster -d /srv/database "$version" main
    pg_conftool set listen_addresses '*'
    systemctl enable --now postgresql
}

install_module() {
    at_length conversion skcli protect --whole-server --name ledger --address "${address:?}" --without lab-command --local /vagrant --yes
}

upgrade() {
    # shellcheck disable=SC2016 # the shell inside expands it
    inside test ! -e /var/cache/upgrade || at_length upgrade skcli module exec ledger -- sh -ec 'cd /var/cache/upgrade
        DEBIAN_FRONTEND=noninteractive apt -c apt.conf --yes --no-download --no-install-recommends full-upgrade $(cat packages); rm -r "$PWD"; sync /var/cache'
}

verify_primary() {
    systemctl is-active apparmor
    inside pgrep -x postgres
    [ -z "$(inside dpkg --audit)" ]
    [ -e /run/first-boot ] || grep BOOT_IMAGE=/boot/vmlinuz /proc/cmdline
}
