# shellcheck shell=bash
# `skcli protect` for the distribution's PostgreSQL, which Debian's SELinux policy confines.

prepare() {
    restorecon /srv
}

# Only s1 has a rule for the label, so `skcli protect` must give the label to the directory that it creates on s2.
install_module() {
    local version
    version="$(ls /usr/lib/postgresql)"
    copy_database
    pg_createcluster -d /srv/ledger/data "$version" main
    pg_conftool set listen_addresses '*'
    # As `semanage fcontext -a -e` does, which takes minutes under emulation.
    echo '/srv/ledger /var/lib/postgresql' >/etc/selinux/default/contexts/files/file_contexts.subs
    restorecon -R /srv /etc/postgresql /var/log/postgresql
    systemctl enable --now "postgresql@$version-main"
    verify_primary
    [[ "$(skcli protect --whole-server --address "${address:?}" --dry-run 2>&1)" = *'SELinux is enforcing'* ]]
    skcli protect "postgresql@$version-main" --name ledger --address "$address" --yes
}

# A wrong mode, or a wrong label below the mount, is a finding, until it is corrected.
maintain() {
    restorecon -R /srv /var/lib/sidekick
    [[ "$(findings_with_label var_t)" = *labels_differ:ledger* ]]
    reports_without labels_differ "$(findings_with_label postgresql_db_t)"
    setenforce 0
    [[ "$(skcli --json cluster check)" = *selinux_differs:ledger* ]]
    setenforce 1
    reports_without selinux_differs "$(skcli --json cluster check)"
}

reports_without() { # KIND STATUS
    [[ "$2" = *'"troubles"'* && "$2" != *"$1"* ]]
}

findings_with_label() { # TYPE
    unshare --mount sh -ec "mount --bind /srv /mnt; chcon -t $1 /mnt/ledger/data"
    skcli --json cluster check
}

verify_primary() {
    [[ "$(getenforce)" = Enforcing ]]
    has_label postgres :postgresql_t:
}
