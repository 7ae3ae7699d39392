#!/bin/bash
# Adds scripts that start several daemons, of which some have no port, and waits until these count as daemons.
set -euo pipefail
unit() { # NAME SETTING...
    printf '%s\n' '[Service]' "${@:2}" '[Install]' WantedBy=multi-user.target >"/etc/systemd/system/$1.service"
}
for name in mailer indexer printer; do
    cp /usr/bin/sleep "/opt/$name"
done
useradd --create-home clerk
unit erp Type=oneshot RemainAfterExit=yes 'ExecStart=sh -c "python3 -m http.server 8083 & /opt/mailer 1d &"'
unit wiki 'ExecStart=sh -c "python3 -m http.server 8084 & /opt/indexer 1d & wait"'
# The unit does not name the user, so the origin of this session is a guess.
echo 'su - clerk -c "/opt/printer 1d >/dev/null 2>&1 &"' >/opt/start-spooler
unit spooler Type=oneshot RemainAfterExit=yes 'ExecStart=sh /opt/start-spooler' 'ExecStop=-pkill printer'
systemctl daemon-reload
for name in erp wiki spooler; do
    systemctl --quiet enable --now "$name"
done
sleep 61
