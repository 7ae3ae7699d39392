# shellcheck shell=bash
# Docker Engine with a local image and `restart: always`, confined by AppArmor.

prepare() {
    prepare_docker
}

install_module() {
    install_container rw
}

maintain() {
    systemctl restart docker
}

verify_primary() {
    has_label postgres 'docker-default .enforce'
}

verify_secondary() {
    containers="$(docker ps --all --quiet)"
    [[ -z "$containers" ]]
}
