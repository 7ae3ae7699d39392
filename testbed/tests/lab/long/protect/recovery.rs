//! Failures that systemd hides lead to a restart, and then to a failover.

use testbed::guest::Image;

use super::Pair;

/// `/run/fault` replaces the web server. `worker` exits on purpose all the time.
const SETUP: &str = r#"cd /etc/systemd/system; cat >shop.service <<'END'
[Service]
ExecStart=/bin/sh -c '[ ! -e /run/fault ] || . /run/fault; exec python3 -m http.server -d /var/lib/shop 8080'
StateDirectory=shop
Restart=always
END
printf '[Service]\nExecStart=sleep 5\nRestart=always\n' >worker.service; systemctl start shop worker"#;
const READY: &str = "curl -fs 127.0.0.1:9010/var/modules/shop/ready.txt";

fn fails_over_after(fault: &str, reason: &str) {
    let pair = Pair::boot(Image::Debian13, "", SETUP);
    pair.run(
        "s1",
        "skcli protect shop worker --name shop --address 10.77.1.100 --yes",
    );
    pair.until(
        "s1",
        "[ $(systemctl show --value -p NRestarts worker) -ge 6 ]",
    );
    pair.wait_healthy();
    pair.run("s1", &format!("{READY}; skcli module failures shop | grep ': 0;'; echo '{fault}' >/run/fault; systemctl kill -s KILL shop"));
    pair.until("s1", &format!("! {READY}"));
    for number in 1..=3 {
        pair.until(
            "s1",
            &format!("skcli module log shop | grep '{reason}.*failure {number} of 3'"),
        );
    }
    pair.until("s2", &format!("{READY}; curl -fsm 3 10.77.1.100:8080"));
    pair.wait_reported("s2", reason);
    pair.run("s1", "rm /run/fault");
    pair.until("s2", "skcli module drill shop");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_slow_crash_loop_fails_over() {
    // It has its port in between, so only its crashes can move it.
    fails_over_after(
        "sleep 12; timeout 13 python3 -m http.server -d /var/lib/shop 8080; exit 1",
        "shop.service keeps failing",
    );
}

#[test]
#[ignore = "needs a lab"]
fn regression_an_application_without_its_ports_fails_over() {
    fails_over_after("sleep infinity", "port 8080 is closed");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_hung_web_server_is_restarted_but_not_one_that_has_moved_its_port() {
    let pair = Pair::boot(Image::Debian13, "", SETUP);
    let plan = pair.run("s1", "skcli protect shop --address 10.77.1.100 --yes");
    assert!(plan.contains("http at 127.0.0.1:8080"), "{plan}");
    pair.wait_healthy();
    // A client that was served within a minute excuses a missing response, and `protect` itself was one.
    let requests = "journalctl -u shop | grep -c OPTIONS";
    let before = pair.run("s1", requests);
    pair.until("s1", &format!("[ $({requests}) -gt {before} ]"));
    pair.run("s1", "systemctl kill -s STOP shop");
    pair.wait_reported("s1", "port 8080 does not respond");
    pair.until("s2", "curl -fsm 3 10.77.1.100:8080");
    pair.run(
        "s1",
        "echo 'exec python3 -m http.server 8081' >/run/fault; skcli module restart shop",
    );
    pair.until(
        "s1",
        "skcli module resources shop | grep -F 'port 8081 responds'",
    );
    pair.run("s1", "skcli module failures shop | grep ': 0;'; skcli module log shop | grep 'journalctl -u shop.service'");
}
