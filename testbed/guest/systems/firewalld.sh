# shellcheck shell=bash
# The network of the RHEL family: NetworkManager owns the interfaces, and firewalld has the rules of docs/guide/requirements.md.

# Each reload parses about 200 service definitions. A loaded, emulated guest cannot do that within the 25 s that firewall-cmd waits.
# Keeps ours, those that a zone or policy names, and netbios-ns, which samba-client includes.
remove_unused_services() {
    local used
    used="$(grep -rhoP '<service name=.\K[\w-]+' /usr/lib/firewalld/{zones,policies} | paste -sd '|')"
    find /usr/lib/firewalld/services -regextype posix-extended -type f ! -regex ".*/(sidekick.*|netbios-ns|$used)\.xml" -delete
}

prepare() {
    local card own
    remove_unused_services
    for card in eth0 eth1; do
        own="$(sed -n 's/^Address=//p' "/etc/systemd/network/$card.network")"
        nmcli --offline connection add type ethernet con-name "$card" ifname "$card" ip4 "$own" ipv6.method disabled |
            install -m 600 /dev/stdin "/etc/NetworkManager/system-connections/$card.nmconnection"
    done
    systemctl mask --now systemd-networkd{.socket,,-wait-online}
    # 7000 is the testbed's port, and 8112 the farm's.
    firewall-offline-cmd --add-service sidekick
    firewall-offline-cmd --add-port={5432,7000,8112}/tcp
    systemctl enable --now firewalld NetworkManager
    nmcli connection up eth0
    nmcli connection up eth1
    mkdir -p /srv/ledger
}

# The last two remove all addresses that the profile does not have.
maintain() {
    firewall-cmd --reload
    systemctl restart NetworkManager
    nm-online --wait-for-startup --quiet
    nmcli device reapply eth0
    nmcli connection up eth0
}

verify_primary() {
    [[ "$(firewall-cmd --get-zone-of-interface eth0)" = public ]]
    [[ "$(nmcli --get-values GENERAL.STATE device show eth0)" = '100 (connected)' ]]
}
