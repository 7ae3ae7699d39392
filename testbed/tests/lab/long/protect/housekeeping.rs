//! Log rotation, package updates, a major upgrade and forgotten units.

use testbed::guest::{Fault, Image};

use super::Pair;

const PERSISTENT_REDIS: &str = "redis-cli config set appendonly yes; redis-cli config rewrite";
const PROTECT_REDIS: &str =
    "skcli protect redis-server --name db --address 10.77.1.100 --yes; redis-cli set order kept";

const LOGGER: &str = r"mkdir -p /srv/logger
printf '#!/bin/sh\nexec 3>>/srv/logger/audit; exec sleep infinity\n' | install /dev/stdin /usr/local/bin/logger-app
printf '[Service]\nExecStart=/usr/local/bin/logger-app\n' >/etc/systemd/system/logger.service
printf '/srv/logger/audit {\nrotate 3\ncopytruncate\n}\n' >/etc/logrotate.d/logger
systemctl start logger; pg_conftool set listen_addresses '*'; systemctl restart postgresql";
const STATUS_IS_WELL: &str = "skcli status | grep 'all is well'";

#[test]
#[ignore = "needs a lab"]
fn rotation_updates_and_a_new_database_instance() {
    let pair = Pair::boot(Image::Debian13, "postgresql", LOGGER);
    pair.run("s1", "skcli protect logger --address 10.77.1.101 --yes");
    pair.run("s1", "skcli protect postgresql --address 10.77.1.100 --yes");
    pair.wait_healthy();
    pair.run("s2", "skcli module swap logger --wait 60; logrotate -f /etc/logrotate.d/logger; ls /srv/logger/audit.1");

    // Only `skcli status` is used, because `cluster check` would start a survey.
    pair.wait_healthy();
    let update = "apt-get install --reinstall ssl-cert";
    pair.run(
        "s2",
        &format!("echo '#' >>/usr/local/bin/logger-app; {update}"),
    );
    pair.run("s1", "timeout 15 sh -c 'until skcli status | grep logger-app; do sleep 0.2; done'; skcli module match logger --from s1 --yes");
    pair.wait_healthy();

    // The survey that follows the update cannot reach systemd.
    pair.run(
        "s1",
        &format!(
            "{update}; mount --bind /bin/false /usr/bin/systemctl
        for _ in $(seq 20); do {STATUS_IS_WELL}; sleep 0.2; done; umount /usr/bin/systemctl"
        ),
    );

    // As after pg_upgradecluster, the new instance has another unit and directory, and the same port.
    pair.run("s1", "skcli unprotect postgresql --yes; pg_dropcluster --stop 17 main
        pg_createcluster 17 next --port 5432 -o listen_addresses='*'; systemctl daemon-reload; systemctl start postgresql@17-next
        skcli protect postgresql --address 10.77.1.100 --yes");
    pair.guest("s2").reboot().unwrap();
    pair.wait_healthy();
    pair.run(
        "s2",
        "skcli unprotect former-postgresql --force --dry-run; ! pgrep -a postgres",
    );
}

#[test]
#[ignore = "needs a lab"]
fn units_that_compete_with_a_template() {
    let pair = Pair::boot(Image::Debian13, "nginx-light", "true");
    for server in ["s1", "s2"] {
        pair.run(server, "systemctl stop nginx; mkdir /srv/web");
    }
    pair.run(
        "s1",
        "cd /root; skcli module new web --template nginx-farm --set ADDRESS=10.77.1.101
        skcli module install web; skcli module start web --all --wait 60",
    );
    for server in ["s1", "s2"] {
        let advice = format!("systemctl disable nginx.service    # on {server}");
        pair.fails("s1", "skcli cluster check", &advice);
        pair.run(server, &advice);
    }
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn what_would_fail_later_is_reported() {
    let setup = "cd /; pg_conftool set listen_addresses '*'; pg_conftool set max_connections 10
        echo 'host all postgres samenet trust\nhost all all samenet scram-sha-256' >>/etc/postgresql/17/main/pg_hba.conf; systemctl restart postgresql";
    let pair = Pair::boot(Image::Debian13, "postgresql", setup);
    pair.run("s1", "skcli protect postgresql --address 10.77.1.100 --yes");
    pair.wait_healthy();
    let is_reported = |text: &str| {
        pair.until(
            "s1",
            &format!("(skcli cluster check 2>&1 || true) | grep -F '{text}'"),
        )
    };

    pair.run("s2", "systemctl disable sidekick");
    is_reported("systemctl enable sidekick    # on s2");
    pair.run("s2", "systemctl enable sidekick");

    let install = "cd /usr/lib/postgresql/17/lib; cp auto_explain.so extra.so; localedef -i de_DE -f UTF-8 de_DE.UTF-8";
    pair.run("s1", &format!("{install}; cd /; sudo -u postgres psql -c 'alter system set shared_preload_libraries = extra'
        localedef -i fr_FR -f UTF-8 fr_FR.UTF-8; systemctl restart postgresql@17-main
        sudo -u postgres createdb --template template0 --locale de_DE.UTF-8 german; sudo -u postgres psql -c checkpoint"));
    is_reported(
        "s2 lacks what postgresql may need after a failover: /usr/lib/postgresql/17/lib/extra.so, locale de_DE.utf8",
    );
    pair.run("s2", install);
    pair.wait_healthy();

    pair.run(
        "s1",
        "! grep -E 'sidekick_probe.*(authentication|exist|pg_hba)' /var/log/postgresql/*.log",
    );
    pair.run("s2", "systemd-run -u clients bash -c 'for _ in {1..12}; do psql -h 10.77.1.100 -U postgres -c \"select pg_sleep(999)\" & done; wait'");
    is_reported("its connection limit is reached");
    pair.run(
        "s1",
        "skcli module failures postgresql | grep ': 0;'; pkill -u postgres -f SELECT",
    );
    pair.wait_healthy();
}

/// The unit has no port, so `port_taken` does not reveal it. The module begins without `<systemd>`, as before 0.4.
#[test]
#[ignore = "needs a lab"]
fn a_unit_on_the_standby_is_reported_and_after_apply_prevented() {
    let pair = Pair::boot(Image::Debian13, "", "true");
    for server in ["s1", "s2"] {
        pair.run(server, r"mkdir /srv/worker; printf '[Service]\nExecStart=sleep infinity\n' >/etc/systemd/system/worker.service");
    }
    pair.run(
        "s1",
        "cd /root; skcli module new worker --template service --unit docker --set ADDRESS=10.77.1.101; sed -i s/docker/worker/ worker/conf/userconfig.xml
        skcli module install worker --servers s1,s2; skcli module prim worker --server s1 --wait 60; skcli module second worker --server s2",
    );
    for standby in ["s2", "s1"] {
        pair.wait_healthy();
        pair.run(standby, "systemctl start worker");
        pair.until(
            "s1",
            &format!("(skcli status || true) | grep -F 'on the standby {standby}: worker.service'"),
        );
        let advice = "systemctl disable --now worker.service";
        pair.run(
            "s1",
            &format!("(skcli status || true) | grep -F '{advice}'"),
        );
        pair.run(standby, advice);
        pair.run(
            "s1",
            "skcli cluster check; skcli module swap worker --wait 60",
        );
    }
    let process = pair.run("s1", "systemctl show -P MainPID worker");
    pair.run("s1", "echo 'modules: [{name: worker, template: service, set: {UNIT: worker, ADDRESS: 10.77.1.101}}]' >>/root/cluster.yaml; skcli apply /root/cluster.yaml");
    pair.wait_healthy();
    assert_eq!(pair.run("s1", "systemctl show -P MainPID worker"), process);
    for (primary, standby) in [("s1", "s2"), ("s2", "s1")] {
        pair.run(
            standby,
            "systemctl start worker || true; ! systemctl is-active worker",
        );
        pair.run(
            primary,
            "systemctl is-active worker; skcli module swap worker --wait 60",
        );
        pair.wait_healthy();
    }
    pair.run(
        "s1",
        "skcli unprotect worker --yes; systemctl is-active worker",
    );
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_defaults_of_a_replacement_do_not_overwrite_the_settings() {
    const MATCH: &str = "skcli module match postgresql --from s1";
    let pair = Pair::boot(Image::Debian13, "postgresql", LOGGER);
    pair.run(
        "s1",
        "pg_conftool set work_mem 12MB; skcli protect postgresql --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    // With this lease, the new server has no quorum for the first 10 s.
    pair.run("s1", "skcli cluster lease wide --settle 1");
    pair.until(
        "s1",
        "skcli module state postgresql | grep 's1.*PRIM' || skcli module swap postgresql --wait 60",
    );
    pair.run("s2", "systemctl stop sidekick; sknode --uncover; rm -r /var/lib/sidekick/*; pg_conftool remove work_mem; systemctl start sidekick");
    pair.until("s1", "(skcli cluster state || true) | grep 's2.*DOWN'");
    let token = pair.run("s1", "skcli cluster token");
    let token = token.lines().next().unwrap();
    let joined = pair.run(
        "s2",
        &format!(
            "skcli cluster join 10.77.1.1 {token} --replaces s2 --server s2 &
            sleep 4; skcli cluster state 2>&1 || true; wait $!"
        ),
    );
    assert!(joined.contains("postgresql.conf is replaced"), "{joined}");
    assert!(!joined.contains("cluster takeover"), "{joined}");
    // As after a join that could not match, and after another module has pushed that join out of the events.
    pair.run(
        "s2",
        "pg_conftool show work_mem | grep 12MB; pg_conftool remove work_mem; rm /var/lib/sidekick/modules/postgresql/agreed-settings.json",
    );
    pair.run("s1", "skcli module new busy --template mirror --set ADDRESS=none DIR=none; skcli module install busy --servers s1,s2
        for _ in $(seq 500); do skcli module start busy --server s1; skcli module stop busy --server s1; done >/dev/null");
    pair.until(
        "s1",
        "skcli module swap postgresql --dry-run | grep 'risk: .*postgresql.conf'",
    );
    let switched = pair.run("s1", "skcli module swap postgresql --wait 60");

    pair.fails("s2", "skcli module match postgresql --yes", MATCH);
    assert!(switched.contains("postgresql.conf"), "{switched}");
    let matched = pair.run(
        "s2",
        &format!("{MATCH} --yes; pg_conftool show work_mem | grep 12MB"),
    );
    assert!(matched.contains("neither server can start"), "{matched}");

    // Only the first edit of a file on the replacement needs --from.
    for (size, from) in [("16MB", "--from s2"), ("20MB", "")] {
        pair.run(
            "s2",
            &format!("pg_conftool set work_mem {size}; skcli module match postgresql --yes {from}"),
        );
        pair.run("s1", &format!("pg_conftool show work_mem | grep {size}"));
    }
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_last_server_leaves_and_runs_its_application_without_sidekick() {
    let pair = Pair::boot(Image::Debian13, "redis-server", PERSISTENT_REDIS);
    pair.run("s1", PROTECT_REDIS);
    pair.cut("s2");
    pair.leave_and_unblock("s1", "db");
    pair.run(
        "s1",
        "systemctl start redis-server; redis-cli get order | grep kept",
    );
    pair.guest("s1").suffer(Fault::Reboot).unwrap();
    pair.guest("s1").wait_booted().unwrap();
    pair.until("s1", "redis-cli get order | grep kept");
}

#[test]
#[ignore = "needs a lab"]
fn the_last_server_releases_its_application_and_then_leaves() {
    let pair = Pair::boot(Image::Debian13, "redis-server", PERSISTENT_REDIS);
    pair.run("s1", PROTECT_REDIS);
    pair.cut("s1");
    pair.until("s2", "redis-cli get order | grep kept");
    pair.run(
        "s2",
        "skcli unprotect db --yes; skcli cluster leave --alone --yes; redis-cli get order | grep kept",
    );
    pair.guest("s2").suffer(Fault::Reboot).unwrap();
    pair.guest("s2").wait_booted().unwrap();
    pair.until("s2", "redis-cli get order | grep kept");
}

#[test]
#[ignore = "needs a lab"]
fn a_new_cluster_takes_a_protected_application_from_its_kept_package() {
    let pair = Pair::boot(Image::Debian13, "redis-server", PERSISTENT_REDIS);
    pair.run("s1", PROTECT_REDIS);
    pair.on_both("skcli cluster leave --alone --yes");
    pair.run(
        "s1",
        "skcli cluster init new --server s1 --address 10.77.1.1",
    );
    let token = pair.run("s1", "skcli cluster token | grep -om 1 'sk1-[^ ]*'");
    let token = token.trim();
    pair.run(
        "s2",
        &format!("skcli cluster join 10.77.1.1 {token} --server s2 --address 10.77.1.2"),
    );
    pair.run("s1", "package=$(echo /var/lib/sidekick/left/*/packages/*.safe); skcli module check $package | grep /var/lib/redis
        skcli module install $package -m db; skcli module promote db --wait 60; skcli module second db --server s2 --wait 60
        skcli module switchover db --wait 60");
    pair.until("s2", "redis-cli get order | grep kept");
}

#[test]
#[ignore = "needs a lab"]
fn regression_an_open_file_is_refused_only_in_a_directory_that_others_use() {
    let setup = r"useradd -m notes; printf '[Service]\nUser=notes\nExecStart=sh -c \42exec 3>>~/notes.db 4>>/srv/queue.db; echo 1 >&3; echo 1 >&4; sleep inf\42\n' >/etc/systemd/system/notes.service
        install -o notes /dev/null /srv/queue.db; systemctl start notes";
    let pair = Pair::boot(Image::Debian13, "nginx-light", setup);
    let protect = "skcli protect notes --address 10.77.1.100 --dry-run";
    pair.fails("s1", protect, "writes /srv/queue.db, and only a directory");
    let plan = pair.run("s1", &format!("{protect} --local /srv/queue.db"));
    assert!(plan.contains("replicated: /home/notes"), "{plan}");
}
