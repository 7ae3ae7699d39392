# shellcheck shell=bash
# The template `postgresql`, confined by Debian's SELinux policy, with the rules of docs/guide/requirements.md.

prepare() {
    restorecon /srv
    mkdir /srv/ledger
    semanage fcontext -a -t postgresql_db_t '/srv/ledger(/.*)?'
    semanage fcontext -a -t postgresql_db_t '/var/lib/sidekick/modules/ledger/scripts(/.*)?'
    restorecon -RF /srv/ledger
}

install_module() {
    copy_database
    start_template postgresql "ADDRESS=${address:?}"
}

# `config` stands for the administrator who types this on each server after the installation.
edit_module() {
    printf '#!/bin/sh\nrestorecon -RF /var/lib/sidekick\n' | install /dev/stdin ledger/bin/config
}

maintain() {
    restorecon -R /var/lib/sidekick
}

verify_primary() {
    [[ "$(getenforce)" = Enforcing ]]
    has_label postgres :postgresql_t:
}
