//! Failures inside a system that leave its units active.

use super::{ARCHIVE, INSIDE, PROTECT, Pair, SERVES};

impl Pair {
    /// A port may be silent for a minute, and is probed every 30 s, which is longer than one wait lasts.
    #[track_caller]
    fn wait_reported_late(&self, texts: &[&str]) {
        let all = Vec::from_iter(
            texts
                .iter()
                .map(|text| format!("grep -F '{text}' /tmp/status")),
        );
        let script = format!("! skcli cluster check >/tmp/status && {}", all.join(" && "));
        let attempt = || {
            self.guest("s1")
                .run(&script)
                .map_err(|error| format!("{error:#}"))
        };
        testbed::wait::until(&script, 3 * super::DEADLINE, attempt).unwrap();
    }
}

#[test]
#[ignore = "needs a lab"]
fn hung_databases_are_reported() {
    let pair = Pair::of_office("postgresql mariadb-server redis-server", "");
    pair.run("s1", &format!("{PROTECT} --address 10.77.1.100 --yes"));
    pair.wait_reported("s1", "Redis has no append-only file");
    pair.run("s1", "sed -n 's/^ *next: //p' /tmp/status | sh");
    pair.wait_healthy();
    pair.run("s1", "pkill -STOP -x 'postgres|mariadbd|redis-server'");
    pair.wait_reported_late(&[
        "respond on port 3306",
        "respond on port 5432",
        "respond on port 6379",
    ]);
    pair.run("s1", "pkill -CONT -x 'postgres|mariadbd|redis-server'");
    pair.wait_healthy();
    pair.inside(
        "s1",
        "! grep -ri -e 'startup packet' -e attack /var/log/postgresql /var/log/redis",
    );
}

#[test]
#[ignore = "needs a lab"]
fn regression_failures_that_systemd_misses_are_reported() {
    let pair = Pair::of_office("", include_str!("services.sh"));
    pair.convert("10.77.1.100");
    pair.inside(
        "s1",
        "systemd-run --unit=manual python3 -m http.server 8086; systemctl start invoices.timer; touch /run/poison; pkill -f 'http.server 808[3]'; pkill -xf 'python3 -m http.server 808[47]'; pkill -STOP -xf 'python3 /opt/opaque 710.'",
    );
    pair.until_client("bash -c ': >/dev/tcp/10.77.1.100/7100 && : >/dev/tcp/10.77.1.100/7101'");
    pair.wait_reported_late(&[
        "attended.service does not respond on port 7101",
        "opaque.service does not respond on port 7100",
        "spare.service does not run",
        "vendor.service does not listen on port 8083",
        "no service starts the program on port 8086",
        "worker.service keeps restarting",
        "wrapper.service does not run",
    ]);
    pair.run(
        "s1",
        &format!(
            "[ $({INSIDE} systemctl show -P NRestarts cycle) -gt 3 ]; ! grep cycle /tmp/status"
        ),
    );
    pair.inside(
        "s1",
        "systemctl stop manual; [ $(wc -l </root/invoices) = 1 ]; rm /run/poison; pkill -CONT -f /opt/opaqu[e]; systemctl restart spare vendor worker wrapper",
    );
    pair.wait_healthy();
    pair.inside("s1", "systemctl stop spare vendor wrapper");
    pair.until(
        "s1",
        "! grep -e spare -e vendor -e wrapper /sidekick-systems/office/units.json",
    );
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_what_a_boot_would_not_start_is_reported() {
    let setup = r#"cd /etc/systemd/system; touch /etc/schema /etc/license
        install='[Install]\nWantedBy=multi-user.target\n'
        printf '[Service]\nType=oneshot\nExecStart=test -e /etc/schema\n' >migrate.service
        printf "[Unit]\nRequires=migrate.service\nAfter=migrate.service\n[Service]\nExecStart=python3 -m http.server 8081\n$install" >shop.service
        printf "[Unit]\nConditionPathExists=/etc/license\n[Service]\nExecStart=python3 -m http.server 8082\n$install" >ledger.service
        systemctl enable --now shop ledger"#;
    let pair = Pair::of_office("", setup);
    pair.convert("10.77.1.100");
    pair.inside(
        "s1",
        "setsid python3 -m http.server 8083 >/dev/null 2>&1 </dev/null &",
    );
    pair.wait_reported_late(&["no service starts the program on port 8083"]);
    pair.inside(
        "s1",
        "rm /etc/schema /etc/license; systemd-run --on-active=1 reboot",
    );
    pair.wait_reported_late(&["ledger.service does not run", "shop.service does not run"]);
    pair.inside("s1", "touch /etc/schema /etc/license");
    pair.until_client("curl -fsm 2 10.77.1.100:8081 && curl -fsm 2 10.77.1.100:8082");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_crash_loop_is_reported_without_a_journal() {
    let setup = r#"mkdir /etc/systemd/journald.conf.d; printf '[Journal]\nStorage=none\n' >/etc/systemd/journald.conf.d/none.conf
        printf '[Service]\nExecStart=sh -c "until [ -e /run/poison ]; do sleep 1; done; sleep 9; exit 1"\nRestart=always\n' >/etc/systemd/system/worker.service
        systemctl start worker"#;
    let pair = Pair::of_office("", setup);
    pair.convert("10.77.1.100");
    pair.inside("s1", "touch /run/poison");
    pair.wait_reported("s1", "worker.service keeps restarting");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_drill_fails_if_a_port_responds_differently() {
    // Its license is tied to the MAC address of s1.
    let setup = r#"printf '[Service]\nExecStart=sh -c "cd /srv; grep -qf /etc/license /sys/class/net/lan1/address || exec python3 -m http.server -d /absent 8081; exec python3 -m http.server 8081"\n' \
        >/etc/systemd/system/licensed.service; cat /sys/class/net/lan1/address >/etc/license; systemctl start licensed"#;
    let pair = Pair::of_office("", setup);
    pair.convert("10.77.1.100");
    pair.fails(
        "s1",
        "skcli module drill office",
        "port 8081 gives HTTP 404 instead of HTTP 200",
    );
    pair.until("s1", &format!("{INSIDE} curl -f localhost:8081"));
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_services_of_a_user_are_watched() {
    let user = "setpriv --reuid=1500 env XDG_RUNTIME_DIR=/run/user/1500 systemctl --user";
    let setup = format!(
        "useradd --uid 1500 --create-home marie; mkdir /srv/pages
        printf '[Service]\\nWorkingDirectory=/srv/pages\\nExecStart=python3 -m http.server 8085\\n[Install]\\nWantedBy=default.target\\n' >/etc/systemd/user/bot.service
        loginctl enable-linger marie; systemctl start user@1500; {user} enable --now bot
        printf '[Service]\\nExecStart=sleep 1d\\n' >/etc/systemd/user/manual.service; {user} start manual"
    );
    let pair = Pair::of_office("", &setup);
    pair.convert("10.77.1.100");
    pair.inside(
        "s1",
        &format!("{user} is-active manual; rmdir /srv/pages; {user} kill --signal KILL bot"),
    );
    pair.wait_reported("s1", "bot.service of user 1500 does not run");
    pair.run(
        "s1",
        "sed -n 's/^ *next: //p' /tmp/status | sh >/tmp/shown || true; grep 'Active: ' /tmp/shown",
    );
    pair.inside("s1", "mkdir /srv/pages");
    pair.until_client("curl -fsm 2 10.77.1.100:8085");
    pair.run("s1", "skcli module switchover office --wait 60");
    pair.until_client("curl -fsm 2 10.77.1.100:8085");
    pair.wait_healthy();
    pair.inside("s2", &format!("{user} stop bot"));
    pair.until("s2", "! grep bot /sidekick-systems/office/units.json");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_daemons_without_ports_are_reported_but_a_job_runs_once() {
    let pair = Pair::of_office("", include_str!("daemons.sh"));
    pair.convert("10.77.1.100");
    pair.inside(
        "s1",
        "systemctl enable greeting; sync /etc/systemd/system/multi-user.target.wants",
    );
    pair.cut("s1");
    pair.until("s2", &format!("{INSIDE} systemctl is-active eager"));
    pair.power_on("s1");
    pair.wait_healthy();
    pair.inside(
        "s2",
        "grep session /proc/$(pgrep -xf 'sleep 1004d')/cgroup && pkill -xf 'sleep 1001d' && pkill -KILL -xf 'sleep 100[234]d'",
    );
    pair.wait_reported_late(&[
        "ledger.service does not run",
        "mailer.service does not run",
        "pool.service does not run",
        "script.service does not run",
    ]);
    pair.inside("s2", "systemctl restart ledger mailer pool script");
    pair.wait_healthy();
    pair.inside("s2", "systemctl stop ledger mailer pool script");
    pair.until(
        "s2",
        "! grep -e ledger -e mailer -e pool -e script /sidekick-systems/office/units.json",
    );
    pair.wait_healthy();
    pair.inside("s2", "[ $(wc -l </root/greetings) = 1 ]");
}

#[test]
#[ignore = "needs a lab"]
fn regression_each_daemon_of_a_script_is_watched() {
    let pair = Pair::of_office("", include_str!("siblings.sh"));
    pair.convert("10.77.1.100");
    pair.inside(
        "s1",
        "pkill 'mailer|indexer|printer'; su - clerk -c 'python3 -m http.server 8085 >/dev/null 2>&1 </dev/null &'",
    );
    pair.wait_reported_late(&[
        "erp.service has lost its process mailer",
        "spooler.service has lost its process printer",
        "wiki.service has lost its process indexer",
        "no service starts the program on port 8085",
    ]);
    pair.inside(
        "s1",
        "pkill -u clerk python3; systemctl restart erp spooler; setsid /opt/indexer 1d >/dev/null 2>&1 </dev/null &",
    );
    pair.wait_healthy();
    pair.run("s1", "skcli module switchover office --wait 60");
    pair.wait_healthy();
    pair.inside("s2", "pkill mailer");
    pair.wait_reported_late(&["erp.service has lost its process mailer"]);

    // A stop for maintenance does not end the watch.
    let record = "/sidekick-systems/office/units.json";
    pair.inside("s2", "systemctl restart erp");
    pair.wait_healthy();
    pair.inside("s2", "systemctl stop erp");
    pair.until("s2", &format!("! grep mailer {record}"));
    pair.inside("s2", "systemctl start erp");
    pair.until("s2", &format!("grep mailer {record}"));
    pair.inside("s2", "pkill mailer");
    pair.wait_reported_late(&["erp.service has lost its process mailer"]);

    // An upgrade has removed that daemon, and the administrator follows the advice.
    pair.inside("s2", "rm /opt/mailer; systemctl stop erp");
    pair.wait_healthy();
    pair.inside("s2", "systemctl start erp");
    pair.until(
        "s2",
        &format!("grep 8083 {record} && ! grep mailer {record}"),
    );
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn a_daemon_that_is_missing_inside_undoes_the_conversion() {
    let pair = Pair::of_office("", include_str!("siblings.sh"));
    let command = format!("{PROTECT} --address 10.77.1.100 --local /opt/mailer");
    let plan = pair.run("s1", &format!("{command} --dry-run"));
    assert!(plan.contains("services: cron, erp"), "{plan}");
    pair.run(
        "s1",
        &format!(
            "systemd-run --unit=attempt --property=StandardError=file:/root/refusal {command} --yes"
        ),
    );
    let refusal = "grep 'erp.service lacks its process mailer' /root/refusal";
    testbed::wait::until(refusal, 4 * super::DEADLINE, || pair.attempt("s1", refusal)).unwrap();
    pair.until("s1", "pgrep mailer && ! pgrep -x systemd-nspawn");
    pair.until_client("curl -fsm 2 10.77.1.1:8083");
}

#[test]
#[ignore = "needs a lab"]
fn a_system_that_hangs_restarts_and_one_that_keeps_crashing_fails_over() {
    let pair = Pair::of_office("", &ARCHIVE.replace("520M", "1M"));
    pair.convert("10.77.1.100");
    let init = "$(pgrep -P $(pgrep -x systemd-nspawn))";
    let frozen = pair.run("s1", &format!("kill -STOP {init}; echo {init}"));
    let is_replaced = || pair.attempt("s1", &format!("! kill -0 {frozen}"));
    // It counts as hung after three minutes of queries that time out. Its stop must not wait for a shutdown.
    testbed::wait::until(
        "the end of the hung system",
        4 * super::DEADLINE,
        is_replaced,
    )
    .unwrap();
    pair.until_client(SERVES);
    pair.wait_healthy();
    pair.run(
        "s1",
        &format!("{INSIDE} true; skcli module log office | grep 'does not respond'"),
    );

    pair.run(
        "s1",
        "systemd-run --unit=fault sh -c 'while sleep 1; do pkill -KILL -P $(pgrep -x systemd-nspawn); done'",
    );
    pair.until("s2", &format!("{INSIDE} true"));
    pair.until_client(SERVES);
}
