//! Volumes, package updates and owners of protected applications.

use testbed::guest::Image;

use super::Pair;

const WAL: &str = "/var/lib/postgresql/17/main/pg_wal";
/// Version 2 brings a file, and converts the orders.
const SHOP: &str = r#"cd /root; for v in 1 2; do
    mkdir -p $v/DEBIAN $v/var/lib/shop $v/usr/lib/systemd/system
    printf '%s\n' 'Package: shop' "Version: $v" 'Architecture: all' 'Maintainer: nobody' 'Description: a shop' >$v/DEBIAN/control
    printf '%s\n' '[Service]' 'StateDirectory=shop' 'ExecStart=/bin/sleep infinity' '[Install]' 'WantedBy=multi-user.target' >$v/usr/lib/systemd/system/shop.service
    echo $v >$v/var/lib/shop/plugin
    printf '%s\n' '#!/bin/sh -e' '[ "$2" != 1 ] || mv /var/lib/shop/orders.v1 /var/lib/shop/orders.v2' 'systemctl try-restart shop' >$v/DEBIAN/postinst
    chmod 755 $v/DEBIAN/postinst; dpkg-deb -b $v shop-$v.deb
done; dpkg -i shop-1.deb; systemctl enable shop"#;

#[test]
#[ignore = "needs a lab"]
fn a_log_volume_is_protected_with_its_database() {
    // A container has no block devices, so a bind mount stands in for the volume.
    let setup = format!("systemctl stop postgresql@17-main; mv {WAL} /var/wal; mkdir {WAL}; echo '/var/wal {WAL} none bind' >>/etc/fstab; mount {WAL}
        pg_conftool set listen_addresses '*'; systemctl start postgresql@17-main");
    let pair = Pair::boot(Image::Debian13, "postgresql", &setup);
    pair.run(
        "s1",
        "skcli protect postgresql --name db --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    pair.run("s2", "apt-get install --reinstall postgresql-17");
    pair.run(
        "s1",
        "sudo -u postgres psql -c 'create table orders as select generate_series(1, 1000)'",
    );
    pair.cut("s1");
    let count = "sudo -u postgres psql -Atc 'select count(*) from orders' | grep -x 1000";
    pair.until("s2", count);
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run(
        "s1",
        "skcli module switchover db --wait 60; skcli module verify db",
    );
    pair.until("s1", count);
    pair.run(
        "s1",
        &format!("skcli unprotect db --yes; findmnt {WAL} | grep /var/wal"),
    );
    pair.until("s1", count);
}

#[test]
#[ignore = "needs a lab"]
fn a_rolling_update_and_a_match_keep_data_and_owners() {
    let pair = Pair::boot(Image::Services, "acl", "true");
    for server in ["s1", "s2"] {
        pair.run(server, SHOP);
    }
    pair.run("s2", "useradd -u 1500 guest; useradd -u 1501 auditor");
    pair.run("s1", "useradd -u 1500 auditor; systemctl start shop; cd /var/lib/shop; install -m 600 /etc/hostname orders.v1; setfacl -m u:auditor:r orders.v1");
    pair.run(
        "s1",
        "skcli protect shop.service --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    pair.run(
        "s2",
        "cd /var/lib/shop; runuser -u auditor cat orders.v1 && ! runuser -u guest cat orders.v1",
    );

    pair.run(
        "s2",
        "dpkg -i /root/shop-2.deb; skcli module switchover shop --wait 60",
    );
    pair.until(
        "s1",
        "grep SECOND <(skcli module state -q shop --server s1)",
    );
    pair.run("s1", "apt-get install /root/shop-2.deb");
    pair.until(
        "s2",
        "grep 'next: skcli module finish-update shop' <(skcli status)",
    );
    pair.run("s2", "skcli status || true; skcli module finish-update shop; grep 2 /var/lib/shop/plugin; grep s1 /var/lib/shop/orders.v2");
    pair.wait_healthy();

    pair.run("s2", r#"cd /root; mkdir /srv/log /var/lib/shop/log; mount --bind /srv/log /var/lib/shop/log; echo new >/srv/log/row
        skcli module config shop --export shop; sed -i 's|</rfs>|<replicated dir="/var/lib/shop/log"/>&|' shop/conf/userconfig.xml
        skcli module config shop shop"#);
    pair.wait_healthy();
    pair.run("s1", "grep new /var/lib/shop/log/row");

    pair.run("s1", "useradd -u 3001 sales; useradd -u 3002 payroll");
    pair.run("s2", "useradd -u 3001 payroll; useradd -u 3002 sales
        for it in payroll sales; do install -o $it -g $it -m 600 /etc/hostname /var/lib/shop/$it; done; systemctl restart sidekick");
    pair.until(
        "s2",
        "grep SECOND <(skcli module state -q shop --server s2)",
    );
    pair.run("s1", "skcli module match shop --yes");
    pair.wait_healthy();
    for server in ["s1", "s2"] {
        pair.run(
            server,
            "stat -c %U:%G /var/lib/shop/payroll | grep -x payroll:payroll",
        );
    }
}
