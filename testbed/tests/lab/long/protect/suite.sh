# shellcheck shell=bash
# Four applications whose parts no plan of a single service finds. `store NAME` adds data to each, and `verify NAME` reads it back at $AT.

setup() {
    pg_dropcluster --stop 17 main
    pg_createcluster --start --datadir /srv/database 17 main >/dev/null
    runuser -u postgres -- psql -qc "create user zabbix password 'word'" -c 'create database zabbix owner zabbix'
    zcat /usr/share/zabbix-server-pgsql/{schema,images,data}.sql.gz | PGPASSWORD=word psql -qh localhost zabbix zabbix >/dev/null
    echo DBPassword=word >>/etc/zabbix/zabbix_server.conf
    # shellcheck disable=SC2016 # PHP
    echo '<?php $DB = ["TYPE" => "POSTGRESQL", "SERVER" => "localhost", "PORT" => 0, "DATABASE" => "zabbix", "USER" => "zabbix", "PASSWORD" => "word"];' \
        >/etc/zabbix/zabbix.conf.php
    a2enconf -q zabbix-frontend-php

    printf '%s\n' SIP_DOMAIN=pbx.test DBENGINE=MYSQL DBROOTPWSKIP=yes DBRWPW=kamailiorw CHARSET=latin1 INSTALL_{EXTRA,PRESENCE,DBUID}_TABLES=no >>/etc/kamailio/kamctlrc
    kamdbctl create >/dev/null
    sed -i -e '1a #!define WITH_MYSQL\n#!define WITH_AUTH' -e 's/^# *listen=udp:10.0.0.10:5060/alias=pbx.test/' /etc/kamailio/kamailio.cfg

    openssl req -quiet -x509 -newkey ed25519 -noenc -subj /CN=office -keyout /etc/openvpn/key -out /etc/openvpn/certificate
    mkdir /etc/openvpn/users
    printf '%s\n' 'dev tun' 'topology subnet' 'server 10.8.0.0 255.255.255.0' multihome 'dh none' 'key /etc/openvpn/key' {ca,cert}' /etc/openvpn/certificate' \
        'client-config-dir /etc/openvpn/users' ccd-exclusive 'push "route 10.77.1.200"' >/etc/openvpn/server/office.conf
    echo net.ipv4.ip_forward=1 >/etc/sysctl.d/forward.conf
    echo 'table ip vpn { chain out { type nat hook postrouting priority srcnat; ip saddr 10.8.0.0/24 masquerade; }; }' >/etc/nftables.conf
    systemctl restart systemd-sysctl apache2 zabbix-server kamailio
    systemctl --quiet enable --now nftables openvpn-server@office

    useradd --create-home git
    install -d -o git ~git/.ssh
    echo '* * * * * git touch ~/cron' >/etc/cron.d/git
}

request() { # METHOD PARAMETERS [TOKEN]
    curl -fsm 20 "$AT/zabbix/api_jsonrpc.php" --json "{\"jsonrpc\": \"2.0\", \"id\": 1, \"method\": \"$1\", \"params\": $2}" ${3:+-H "Authorization: Bearer $3"} | jq -cre .result
}

zabbix() { request "$1" "$2" "$(request user.login '{"username": "Admin", "password": "zabbix"}')"; }

git_as() { GIT_SSH_COMMAND="ssh -i /root/$1.ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new" git "${@:2}"; }

# Reaches the lab's client through the tunnel, from a network that has no other route to it.
connect_laptop() { # NAME
    unshare --net bash -ec "ip link add laptop type veth peer office netns 1; ip address add 10.9.0.2/30 dev laptop; ip link set laptop up
        nsenter --net --target 1 sh -c 'ip address add 10.9.0.1/30 dev office; ip link set office up'; ip route add $AT via 10.9.0.1
        openvpn --client --dev tun --remote $AT --nobind --ca /etc/openvpn/certificate --cert /root/$1.crt --key /root/$1.key >/dev/null &
        trap 'kill %1; ip link delete laptop' EXIT
        for _ in {1..40}; do ping -qc 1 -W 1 10.77.1.200 2>&1 && exit; sleep 0.5; done; false"
}

store() {
    zabbix host.create "{\"host\": \"$1\", \"groups\": [{\"groupid\": 2}]}"
    kamctl add "$1" word
    openssl req -quiet -x509 -newkey ed25519 -noenc -subj "/CN=$1" -CA /etc/openvpn/certificate -CAkey /etc/openvpn/key -keyout "/root/$1.key" -out "/root/$1.crt"
    touch "/etc/openvpn/users/$1"
    ssh-keygen -qt ed25519 -N '' -f "/root/$1.ssh"
    cat "/root/$1.ssh.pub" >>~git/.ssh/authorized_keys
    runuser -u git -- git -C ~git init --quiet --bare "$1"
    git init --quiet "/root/$1"
    git -C "/root/$1" -c user.name=a -c user.email=a@shop.test commit --quiet --allow-empty -m text
    git_as "$1" -C "/root/$1" push --quiet "git@$AT:$1" HEAD:refs/heads/work
}

verify() {
    zabbix host.get '{}' | grep -q "\"$1\""
    zabbix_sender -z "$AT" -s "$1" -k unknown -o 1 >/tmp/sent || grep 'total: 1' /tmp/sent
    sipsak -U -H 127.0.0.1 -p 127.0.0.1 -s "sip:$1@pbx.test" -u "$1" -a word
    connect_laptop "$1"
    git_as "$1" ls-remote "git@$AT:$1" | grep work
}
