# shellcheck shell=sh disable=SC2154,SC2034 # the lines above set and use the variables
# The system has the MAC address of its host, so it needs nothing from a switch or a hypervisor. Filters on the host's interface pass it
# the frames for its address.
set -eu
PATH=/usr/sbin:/usr/bin:/sbin:/bin

disconnect() {
    for side in ingress egress; do
        for each in "$priority" $((priority + 1)); do
            tc filter delete dev "$lan" "$side" priority "$each" 2>/dev/null || true
        done
    done
    ip link delete "$link" 2>/dev/null || true
    ip netns delete "$space" 2>/dev/null || true
}

filter_ip() { # DEVICE SIDE RULE...
    device=$1 side=$2 && shift 2
    tc filter add dev "$device" "$side" priority "$priority" protocol ip u32 match "$@"
}

filter_arp() { # DEVICE SIDE RULE...
    device=$1 side=$2 && shift 2
    tc filter add dev "$device" "$side" priority $((priority + 1)) protocol arp u32 match "$@"
}

connect() {
    mtu=$(cat "/sys/class/net/$lan/mtu")
    ip netns add "$space"
    ip link add "$link" mtu "$mtu" type veth peer name "$interface" mtu "$mtu" address "$(cat "/sys/class/net/$lan/address")" netns "$space"
    tc qdisc add dev "$link" clsact
    filter_ip "$link" ingress u32 0 0 action mirred egress redirect dev "$lan"
    filter_arp "$link" ingress u32 0 0 action mirred egress redirect dev "$lan"
    # IPv6 would have the same link-local address on both sides.
    ip link set "$link" addrgenmode none 2>/dev/null || true
    ip -netns "$space" link set "$interface" addrgenmode none 2>/dev/null || true
    ip -netns "$space" link set lo up
    # Without any such address, getaddrinfo(3) refuses "::" to a server that could listen there before.
    ip -netns "$space" address add fe80::1/128 dev lo 2>/dev/null || true
    ip -netns "$space" address add "$address/$prefix_length" broadcast + dev "$interface"
    ip -netns "$space" link set "$interface" up

    tc qdisc replace dev "$lan" clsact
    # A primary responds to ARP for the system, and only while it has its lease.
    if [ -e "$permit" ]; then
        filter_arp "$lan" ingress u16 1 0xffff at 6 match u32 "$address_word" 0xffffffff at 24 classid 1:1
        systemd-run --quiet --collect --unit "$space-link-$$" /bin/sh "$0" follow
    else
        ip link set "$link" up
    fi
    # Frames that leave the host may come from another system on it.
    for side in ingress egress; do
        filter_arp "$lan" "$side" u32 0 0 action mirred egress mirror dev "$link" continue
        filter_ip "$lan" "$side" ip dst "$address" action mirred egress redirect dev "$link"
    done
    for group in "$broadcast" 255.255.255.255 224.0.0.0/4; do
        filter_ip "$lan" ingress ip dst "$group" action mirred egress mirror dev "$link" continue
    done
}

# The link is up only while the host renews the address. The kernel removes that even if the daemon hangs.
follow() {
    state=down
    ip -oneline monitor address link | while read -r event; do
        case $event in
        Deleted*" $link"[@:]*) kill $$ ;;
        Deleted*" inet $address/"*) state=down && ip link set "$link" down ;;
        *" inet $address/"*) [ $state = up ] || { state=up && ip link set "$link" up; } ;;
        esac
    done
}

# Signal 37 halts systemd. It is repeated, because the first process ignores it early in the boot.
# A systemd that has not run at all for 30 s is hung, and would only delay the restart. Its successor, systemd-shutdown, sleeps while the last
# processes end.
shut_down() {
    tenths=0
    while [ -n "${MAINPID:-}" ] && children=$(cat "/proc/$MAINPID/task/$MAINPID/children" 2>/dev/null); do
        # shellcheck disable=SC2086 # a list of numbers
        [ $((tenths % 10)) != 0 ] || kill -37 $children 2>/dev/null || true
        if [ $((tenths % 300)) = 0 ] && grep -qsx systemd "/proc/${children%% *}/comm"; then
            earlier=${switches:-} switches=$(grep -s ctxt_switches "/proc/${children%% *}/status") || true
            [ -z "$switches" ] || [ "$switches" != "$earlier" ] || return 0
        fi
        tenths=$((tenths + 1))
        sleep 0.1
    done
}

case $1 in follow | shut_down) "$1"; exit ;; esac
# While a system of a module is off, the services of its host must not respond at its address.
if [ "$1" = stop ]; then
    [ -e "$permit" ] || disconnect
    exit
fi
disconnect
connect
# shellcheck disable=SC2086 # a list of names
[ -z "$modules" ] || modprobe --all $modules || true
kernel=read-only
[ ! -w /proc/sys/vm/swappiness ] || kernel=writable
export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_NSPAWN_LOCK=0 SYSTEMD_NSPAWN_TMPFS_TMP=0
# In a mount namespace of its own, a killed systemd-nspawn leaves no mounts that would block the next one.
launch unshare --mount --propagation slave systemd-nspawn --keep-unit --register=no --settings=no --console=read-only \
    --link-journal=no --resolv-conf=off --timezone=off --kill-signal=SIGRTMIN+3 --network-namespace-path="/run/netns/$space" \
    --capability=all --system-call-filter='@keyring bpf fanotify_init fanotify_mark open_by_handle_at perf_event_open' --bind=/dev/fuse
