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

#[test]
#[ignore = "needs a lab"]
fn regression_the_address_of_an_unprotected_system_is_not_taken() {
    let pair = Pair::of_office("", &ARCHIVE.replace("520M", "1M"));
    let at = |address: &str| format!("{PROTECT} --address {address} --yes");
    pair.fails("s1", &at("10.77.1.255"), "stands for its whole subnet");
    let with_typo = format!("{} --local /srv/archiv", at("10.77.1.100"));
    pair.fails("s1", &with_typo, "/srv/archiv does not exist");
    pair.convert("10.77.1.100");
    let repeated = pair.run("s1", &format!("{} --without archive", at("10.77.1.100")));
    assert!(repeated.contains("only when a server is converted"));

    pair.run("s1", "skcli module switchover office --wait 60");
    pair.wait_healthy();
    pair.run("s2", "skcli unprotect office --yes");
    pair.fails("s2", &at("10.77.1.200"), "is in use");
    pair.on_both("printf '[Service]\nStateDirectory=notes\nExecStart=python3 -m http.server 8090\n' >/etc/systemd/system/notes.service");
    pair.run("s2", "systemctl start notes");
    let as_service = "skcli protect notes --address 10.77.1.100 --yes";
    pair.fails("s2", as_service, "belongs to the system office");
    let unnamed = at("10.77.1.100").replace("--name office", "");
    pair.run(
        "s2",
        &format!("if {unnamed} 2>/tmp/refusal; then exit 1; fi; $(sed -n 's/^ *next: //p' /tmp/refusal) --yes"),
    );
    pair.wait_healthy();
    pair.until_client(SERVES);

    pair.fails("s2", &at("10.77.1.101"), "with the address 10.77.1.100");
    pair.run("s2", "skcli unprotect office --yes");
    let output = pair.run("s2", &at("10.77.1.101"));
    assert!(output.contains("that name 10.77.1.100 must name 10.77.1.101"));
    pair.wait_healthy();
    pair.cut("s2");
    let serves_anew = SERVES.replace("1.100", "1.101");
    pair.until_client(&format!("{serves_anew} && ! {SERVES}"));
}
