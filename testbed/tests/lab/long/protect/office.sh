#!/bin/bash
# Adds what no list of units and directories would find: an alias, a cron job, a kernel setting, a firewall rule, a time zone and a service
# that was started manually.
set -euo pipefail
sed -i "s/^dc_eximconfig_configtype=.*/dc_eximconfig_configtype='internet'/; s/^dc_other_hostnames=.*/dc_other_hostnames='shop.test'/
    s/^dc_local_interfaces=.*/dc_local_interfaces=''/" /etc/exim4/update-exim4.conf.conf
useradd --create-home marie
echo 'sales: marie' >>/etc/aliases
systemctl restart exim4

echo '@reboot marie echo booted >>/home/marie/boots' >/etc/cron.d/boots
echo net.ipv4.ip_forward=1 >/etc/sysctl.d/forward.conf
echo 'table ip office { chain in { type nat hook prerouting priority dstnat; tcp dport 81 redirect to 8080; }; }' >/etc/nftables.conf
systemctl --quiet enable --now nftables
ln -sf /usr/share/zoneinfo/Europe/Paris /etc/localtime

mkdir /srv/archive
echo kept >/srv/archive/page
# It is large enough to be renamed, not copied.
fallocate --length 520M /srv/archive/tape
printf '[Service]\nExecStart=python3 -m http.server -d /srv/archive 8081\n' >/etc/systemd/system/archive.service
systemctl start archive

# A vendor's script, whose daemon leaves its unit for a session, and a link that only the system resolves correctly.
install /dev/stdin /etc/init.d/vendor <<'SCRIPT'
#!/bin/sh
### BEGIN INIT INFO
# Provides: vendor
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
[ "$1" != start ] || su - marie -c 'nohup python3 -m http.server 8082 >/dev/null 2>&1 &'
[ "$1" != stop ] || pkill -u marie python3
exit 0
SCRIPT
echo sold >~marie/page
ln -s ~marie/page /opt/page
update-rc.d vendor defaults
systemctl daemon-reload
systemctl start vendor
