# shellcheck shell=bash
# Read before each other script here, which redefines what differs. testbed/src/guest/system.rs calls these functions:
#
#   prepare            on both servers, once; prepare_witness on the witness
#   create_application on s1: what exists before Sidekick protects it
#   install_module     on s1: starts the module `ledger`, with its data below /srv/ledger
#   upgrade            on s1: maintenance that would take too long while clients load an emulated processor
#   maintain           on the primary: what an administrator or a package upgrade does to this system
#   finish_maintenance on the same server, if that takes longer than one command may
#   verify_primary     after each fault: the system is active, and the application runs under it
#   verify_secondary   after each fault: the application does not run

address=10.77.1.100
# A function that exits with this status is called again.
# shellcheck disable=SC2034 # for the other scripts
again=75

prepare_witness() { :; }

create_application() { :; }

edit_module() { :; }

upgrade() { :; }

maintain() { :; }

finish_maintenance() { :; }

install_module() {
    copy_database
    start_template postgresql "ADDRESS=$address"
}

verify_secondary() {
    ! pgrep -ax 'postgres|qemu-system-x86'
}

copy_database() {
    mkdir -p /srv/ledger
    cp -r --preserve=mode,ownership /var/lib/postgresql/ledger /srv/ledger/data
    echo 'host all all all trust' >>/srv/ledger/data/pg_hba.conf
}

start_template() { # TEMPLATE SETTING...
    cd "$(mktemp -d)" || return
    skcli module new ledger --template "$1" --set "${@:2}"
    edit_module
    skcli module install ledger --servers s1,s2
    skcli module prim ledger --wait 170
    skcli module start ledger --all
}

# The oldest process of this name has a security label that matches.
has_label() { # PROCESS PATTERN
    [[ "$(tr -d '\0' <"/proc/$(pgrep -ox "$1")/attr/current")" =~ $2 ]]
}

prepare_docker() {
    systemctl enable --now docker
    local prefix
    prefix="$(echo /usr/lib/postgresql/*)"
    # `docker build` would hash the files several times, which takes minutes under emulation.
    docker import --change "WORKDIR $prefix/lib" /opt/postgres.tar ledger
    mkdir -p /srv/ledger
}

install_container() { # VOLUME_OPTIONS
    copy_database
    cat >/srv/ledger/compose.yaml <<YAML
services:
  database:
    image: ledger
    user: postgres
    command: ../bin/postgres -D /data -c listen_addresses=* -c unix_socket_directories=
    restart: always
    stop_signal: SIGINT
    ports: ["5432:5432"]
    volumes: ["./data:/data:$1"]
YAML
    start_template compose "ADDRESS=$address" PORT=5432
}
