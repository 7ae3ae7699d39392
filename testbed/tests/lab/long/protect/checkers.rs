//! The checkers that `protect` has written follow their module.

use testbed::guest::Image;

use crate::long::pair::Pair;

const SETUP: &str = "pg_conftool set listen_addresses '*'; systemctl restart postgresql
mkdir /srv/www; echo 8080 >/etc/www-port
printf '%s\\n' [Service] 'ExecStart=/bin/sh -c \"exec python3 -m http.server -d /srv/www $(cat /etc/www-port)\"' >/etc/systemd/system/www.service
systemctl daemon-reload; systemctl start www; until curl -fs localhost:8080; do sleep 0.2; done";
const STARTS: &str = "systemctl show -P InvocationID postgresql@17-main www";

#[track_caller]
fn wait_probed(pair: &Pair, server: &str, place: &str) {
    pair.until(
        server,
        &format!("skcli module resources db | grep -F '{place} responds'"),
    );
}

fn configure(edit: &str) -> String {
    format!(
        "rm -rf /root/db; skcli module config db --export /root/db; sed -i '{edit}' /root/db/conf/userconfig.xml; skcli module config db /root/db"
    )
}

#[test]
#[ignore = "needs a lab"]
fn regression_another_port_or_virtual_ip_restarts_nothing() {
    let pair = Pair::boot(Image::Debian13, "postgresql python3", SETUP);
    pair.run("s1", "skcli protect postgresql www --name db --address 10.77.1.100 --dir /srv/www --file /etc/www-port --yes");
    pair.wait_healthy();

    // The kernel assigns ports of this range too.
    pair.run("s1", "pg_conftool set port 54320; echo 8081 >/etc/www-port; systemctl restart postgresql@17-main www");
    let started = pair.run("s1", STARTS);
    wait_probed(&pair, "s1", "10.77.1.100 port 54320");
    wait_probed(&pair, "s1", "127.0.0.1 port 8081");
    pair.wait_healthy();

    let move_address = "/virtual_addr/s/10.77.1.100/10.77.1.101/";
    let own_checker = r#"s,<check>,&<ping ident="own"><to addr="10.77.1.100"/></ping>,"#;
    let with_own_checker = configure(&format!("{move_address}; {own_checker}"));
    pair.fails("s1", &with_own_checker, "ping.own of db tests 10.77.1.100");
    pair.run("s1", r#"mkdir -p /root/web/conf; echo '<safe><service mode="mirror"><check><tcp ident="db" when="pre"><to addr="10.77.1.100" port="54320"/></tcp></check></service></safe>' >/root/web/conf/userconfig.xml
        skcli module install /root/web -m web"#);
    pair.fails(
        "s1",
        &configure(move_address),
        "tcp.db of web tests 10.77.1.100",
    );
    pair.run("s1", "skcli module uninstall web");
    pair.run("s1", &configure(move_address));
    wait_probed(&pair, "s1", "10.77.1.101 port 54320");
    pair.wait_healthy();
    assert_eq!(pair.run("s1", STARTS), started);

    // The standby has never seen the old port open.
    pair.run("s1", "skcli module switchover db --wait 60");
    wait_probed(&pair, "s2", "10.77.1.101 port 54320");
    pair.wait_healthy();
}
