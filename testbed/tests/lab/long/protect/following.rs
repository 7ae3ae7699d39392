//! Settings, logins and the host name follow, and a drill notices what does not.

use testbed::guest::Image;

use super::Pair;

/// Serves the directory that is named after its host. Like most services, it reads its settings only at its start.
const SETUP: &str = r#"useradd --system notes; mkdir -p /etc/notes /srv/notes/at-s1 /etc/apparmor.d/local /opt/theme
echo kept >/srv/notes/at-s1/index.html; echo blue >/opt/theme/colour; echo '/srv/notes/** r,' >/etc/apparmor.d/local/notes
echo 'PORT=8080 TOP=/srv/notes' >/etc/notes/settings
install /dev/stdin /usr/local/bin/notes <<'END'
#!/bin/sh -e
. /etc/notes/settings
cd /etc; cat motto || true
cd /opt; [ -e theme ] || TOP=/nowhere
cd /; exec python3 -m http.server -d "$TOP/at-$(hostname)" "$PORT"
END
printf '[Service]\nUser=notes\nExecStart=/usr/local/bin/notes\n' >/etc/systemd/system/notes.service; systemctl start notes"#;
const SERVES: &str = "curl -fsm 3 10.77.1.100:8080 | grep kept";

#[test]
#[ignore = "needs a lab"]
fn a_faulty_edit_follows_and_costs_no_service() {
    let pair = Pair::boot(Image::Debian13, "", SETUP);
    let plan = pair.run("s1", "skcli protect notes --address 10.77.1.100 --yes");
    assert!(
        plan.contains("add --dir /opt/theme") && plan.contains("host name: s1"),
        "{plan}"
    );
    pair.wait_healthy();
    pair.run("s2", "ls /etc/apparmor.d/local/notes; skcli status | grep 'untested: s2'; skcli module coverage notes | grep /opt/theme");
    pair.fails(
        "s1",
        "skcli module drill notes",
        "port 8080 gives HTTP 404 instead of HTTP 200",
    );
    pair.run("s1", "echo hello >/etc/motto; systemctl restart notes");
    pair.wait_reported("s1", "skcli module add notes --file /etc/motto");
    pair.run(
        "s2",
        "skcli module add notes --file /etc/motto --file /opt/theme --yes; grep hello /etc/motto",
    );
    pair.until("s1", "skcli module drill notes");
    pair.wait_healthy();

    pair.run("s1", "echo typo >>/etc/notes/settings");
    pair.until("s2", "grep typo /etc/notes/settings");
    pair.cut("s1");
    pair.until("s2", SERVES);
    pair.wait_reported("s2", "runs with earlier ones");
    pair.run("s2", "grep -r typo /var/lib/sidekick/replaced; pgrep -u notes python3; [ $(hostname) = s2 ]; [ $(skcli module exec notes -- hostname) = s1 ]");
    pair.power_on("s1");
    pair.run("s2", "echo '# fixed' >>/etc/notes/settings");
    pair.until("s1", "grep fixed /etc/notes/settings");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn logins_follow_in_both_directions_and_spare_the_own_people_of_a_server() {
    const OWN: &str = "getent shadow root keeper twin | md5sum";
    let pair = Pair::boot(Image::Debian13, "", SETUP);
    let add = |server, names| {
        pair.run(
            server,
            &format!(
                "for name in {names}; do useradd -m $name; echo $name:test-word | chpasswd; done"
            ),
        )
    };
    add("s1", "twin boss clerk temp");
    add("s2", "twin keeper");
    pair.run("s1", "groupadd sales; usermod -aG sudo,sales boss; echo root:test-word | chpasswd; chown clerk /srv/notes/at-s1; usermod -aG adm clerk");
    let own = pair.run("s2", OWN);
    pair.run(
        "s1",
        "skcli protect notes --address 10.77.1.100 --file /opt/theme --logins on --yes",
    );
    pair.wait_reported("s1", "twin (its own account)");
    assert_eq!(pair.run("s2", OWN), own);
    assert_eq!(
        pair.run("s2", "id -Gn boss clerk; ls -d ~boss"),
        "boss sales\nclerk\n/home/boss"
    );
    pair.run("s2", "userdel twin");
    pair.wait_healthy();

    let follows = |source, target, change| {
        const LOGINS: &str = "grep -E '^(twin|boss|clerk|temp|late):' /etc/shadow | sort | md5sum";
        let changed = pair.run(source, &format!("{change}; {LOGINS}"));
        pair.until(target, &format!("{LOGINS} | grep -F '{changed}'"));
    };
    follows(
        "s1",
        "s2",
        "userdel temp; usermod --lock --expiredate 2030-01-01 clerk; useradd late",
    );
    pair.run(
        "s1",
        "skcli cluster check; skcli module swap notes --wait 60",
    );
    follows("s2", "s1", "echo late:other-word | chpasswd; userdel twin");
    pair.wait_healthy();
    pair.fails("s1", "id keeper", "no such user");
    pair.on_both(r#"hash=$(getent shadow late | cut -d: -f2); ! { journalctl | grep -F "$hash" || grep -rlF "$hash" /var/lib/sidekick; }"#);
}
