#!/bin/bash
# Installs a sandboxed application as its vendor would: a program, an account, a secret, a database, a state directory and a timer.
set -euo pipefail
cd /
useradd --system --user-group shop
sudo -u postgres createuser shop
sudo -u postgres createdb --owner shop shop
sudo -u shop psql -qc 'create table orders (number int)'
install -d /opt/shop /etc/shop
install -m 640 -g shop /dev/stdin /etc/shop/shop.env <<<$'PORT=8080\nTOKEN=swordfish-1'

install /dev/stdin /opt/shop/server <<'END'
#!/usr/bin/python3
"""POST adds an order and its receipt. Every request returns how many there are, if both counts agree."""
import http.server, os, subprocess

def sql(statement):
    return subprocess.check_output(["psql", "-qAtc", statement], text=True).strip()

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        sql("insert into orders values (1)")
        with open("/var/lib/shop/receipts", "a") as receipts:
            receipts.write("x")
        self.do_GET()

    def do_GET(self):
        counts = {sql("select count(*) from orders"), str(os.path.getsize("/var/lib/shop/receipts"))}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(" ".join(counts).encode())

open("/var/lib/shop/receipts", "a").close()
http.server.HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
END

cd /etc/systemd/system
cat >shop.service <<'END'
[Unit]
Description=Shop
Wants=postgresql.service
After=postgresql.service
[Service]
ExecStart=/opt/shop/server
EnvironmentFile=/etc/shop/shop.env
User=shop
StateDirectory=shop
StateDirectoryMode=0750
Restart=always
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
NoNewPrivileges=yes
SystemCallFilter=@system-service
[Install]
WantedBy=multi-user.target
END
# Each run leaves a trace on its own server.
cat >nightly.service <<'END'
[Unit]
StartLimitIntervalSec=0
[Service]
Type=oneshot
User=shop
ExecStart=touch /tmp/nightly
END
cat >nightly.timer <<'END'
[Timer]
OnCalendar=*:*:*
AccuracySec=100ms
[Install]
WantedBy=timers.target
END
systemctl -q enable --now shop.service nightly.timer
