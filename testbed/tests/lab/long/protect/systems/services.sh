#!/bin/bash
# Adds services whose failures systemd does not call failures.
set -euo pipefail
useradd --create-home marie
useradd --create-home paul
install /dev/stdin /etc/init.d/vendor <<'SCRIPT'
#!/bin/sh
### BEGIN INIT INFO
# Provides: vendor
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
[ "$1" != start ] || su - marie -c 'for port in 8082 8083; do nohup python3 -m http.server $port >/dev/null 2>&1 & done'
[ "$1" != stop ] || pkill -u marie python3
exit 0
SCRIPT
update-rc.d vendor defaults

unit() { # NAME SETTING...
    printf '%s\n' '[Service]' "${@:2}" >"/etc/systemd/system/$1.service"
}
# Its protocol is unknown, so it gets no probes.
cat >/opt/opaque <<'PROGRAM'
import socket, sys
server = socket.create_server(("", int(sys.argv[1])))
while True:
    server.accept()[0].close()
PROGRAM
unit opaque 'ExecStart=python3 /opt/opaque 7100'
unit wrapper 'ExecStart=sh -c "python3 -m http.server 8084; true"' '[Install]' WantedBy=multi-user.target
unit attended "ExecStart=su - paul -c 'python3 /opt/opaque 7101'"
unit spare 'ExecStart=python3 -m http.server 8087'
unit worker 'ExecStart=sh -c "while [ ! -e /run/poison ]; do sleep 1; done; sleep 5; exit 1"' Restart=always
unit cycle 'ExecStart=sleep 3' Restart=always '[Install]' WantedBy=multi-user.target
unit invoices 'ExecStart=sh -c "echo sent >>/root/invoices; sleep 15; exit 1"'
printf '[Timer]\nOnActiveSec=1\nAccuracySec=1\n' >/etc/systemd/system/invoices.timer
systemctl daemon-reload
systemctl --quiet enable wrapper cycle
systemctl start vendor attended opaque wrapper spare worker cycle
