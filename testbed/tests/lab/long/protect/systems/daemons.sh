#!/bin/bash
# Adds daemons that have no port, and whose ends systemd calls successful.
set -euo pipefail
unit() { # NAME SETTING...
    printf '%s\n' '[Service]' "${@:2}" '[Install]' WantedBy=multi-user.target >"/etc/systemd/system/$1.service"
}
unit mailer 'ExecStart=sleep 1001d'
unit pool Type=forking GuessMainPID=no 'ExecStart=sh -c "sleep 1002d & sleep 1002d &"'
unit script Type=oneshot RemainAfterExit=yes 'ExecStart=sh -c "sleep 1003d &"'
# su moves this one into a session.
useradd --create-home clerk
unit ledger Type=oneshot RemainAfterExit=yes "ExecStart=su - clerk -c 'sleep 1004d >/dev/null 2>&1 &'"
# At each boot of the system, its first start is too early for what it needs.
unit eager 'ExecStart=sh -c "[ ! -e /etc/sidekick-boot ] || [ -e /run/eager ] && exec sleep 1d; touch /run/eager"'
unit greeting Type=forking 'ExecStart=sh -c "echo sent >>/root/greetings; sleep 3 &"'
systemctl daemon-reload
systemctl --quiet enable --now mailer pool script ledger eager
