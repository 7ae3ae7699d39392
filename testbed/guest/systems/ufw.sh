# shellcheck shell=bash
# The protections of Ubuntu: ufw with the rules of docs/guide/requirements.md, and a database that AppArmor confines.

prepare() {
    ufw allow from 10.77.0.0/16 to any app sidekick
    ufw allow proto tcp to "${address:?}" port 5432
    # The testbed's port, and the farm's.
    ufw allow 7000,8112/tcp
    ufw --force enable
    # Debian has no profile for a database.
    cat >/etc/apparmor.d/postgres <<'PROFILE'
include <tunables/global>
profile postgres /usr/lib/postgresql/*/bin/postgres {
  include <abstractions/base>
  include <abstractions/nameservice>
  /usr/{lib,share}/postgresql/** mr,
  /dev/shm/PostgreSQL.* rw,
  /srv/ledger/data/{,**} rwlk,
  /var/lib/sidekick/**/run/{,*} rw,
}
PROFILE
    systemctl enable --now ufw apparmor
    mkdir -p /srv/ledger
}

maintain() {
    ufw reload
    systemctl reload apparmor
}

verify_primary() {
    [[ "$(ufw status verbose)" = *'deny (incoming)'* ]]
    has_label postgres 'postgres .enforce'
}
