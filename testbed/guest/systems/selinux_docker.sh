# shellcheck shell=bash
# A container that Debian's SELinux policy confines. Its volume has the option `z`, as most compose files for SELinux do.

prepare() {
    restorecon /srv
    echo '{"selinux-enabled": true}' >/etc/docker/daemon.json
    install -d /var/lib/docker
    chcon -R -t container_file_t /var/lib/docker
    prepare_docker
}

install_module() {
    install_container z
}

maintain() {
    systemctl restart docker
}

verify_primary() {
    [[ "$(getenforce)" = Enforcing ]]
    has_label postgres :container_t:
}
