//! What cannot run in a container, and the remedy of each refusal.

use super::{ARCHIVE, INSIDE, PROTECT, Pair, SERVES};

/// The tunnel carries nothing; the cluster merely uses its address.
const SERVICES: &str = r#"unit() { printf '%s\n' '[Service]' "${@:2}" >/etc/systemd/system/$1.service; systemctl start $1; }
    mknod /dev/scale c 1 3; unit scale 'ExecStart=sh -c "exec sleep 1d </dev/scale"'
    unit snap.notes.server 'ExecStart=sleep 1d'
    unit tunnel@lan1 'ExecStart=sleep 1d'
    echo 'table ip office { chain in { type filter hook input priority 0; tcp dport 5432 drop; }
        chain out { type nat hook postrouting priority srcnat; ip saddr 10.8.0.0/24 masquerade; }; }' >/etc/nftables.conf; nft -f /etc/nftables.conf"#;

#[test]
#[ignore = "needs a lab"]
fn regression_refused_units_stay_with_the_host_and_the_firewall_is_still_proved() {
    let pair = Pair::of_office(
        "nftables",
        &format!("{}; {SERVICES}", ARCHIVE.replace("520M", "1M")),
    );
    let mut command = format!("{PROTECT} --address 10.77.1.100");
    for why in ["is a snap", "uses the device /dev/scale", "provides lan1"] {
        let remedy = pair.run(
            "s1",
            &format!("if {command} --yes 2>/tmp/refusal; then exit 1; fi; grep -q '{why}' /tmp/refusal; grep -o -e '--without [^,]*' /tmp/refusal"),
        );
        command = format!("{command} {remedy}");
    }
    pair.run(
        "s1",
        &format!("{command} --dry-run | grep 'may lack the firewall rules that translate'"),
    );
    pair.run(
        "s1",
        &format!(
            "systemd-run --unit=attempt --property=StandardError=file:/root/refusal {command} --yes"
        ),
    );
    pair.until("s1", &format!("{INSIDE} true"));
    pair.until("s1", "grep 'the firewall blocks no port' /root/refusal");
    pair.run("s1", &format!("systemctl enable nftables; {command} --yes"));
    pair.wait_healthy();
    pair.until_client(SERVES);
    for unit in ["scale", "snap.notes.server", "tunnel@lan1"] {
        pair.run(
            "s1",
            &format!("systemctl is-active {unit}; ! {INSIDE} systemctl is-active {unit}"),
        );
    }
}
