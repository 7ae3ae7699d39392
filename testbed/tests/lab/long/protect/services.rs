//! Services for which Sidekick has no special code.

use testbed::guest::Image;

use super::Pair;

struct Service {
    unit: &'static str,
    /// As an administrator has set it up, with some data.
    setup: &'static str,
    /// Runs on the primary, and stores `$1`.
    write: &'static str,
    /// Succeeds if the service at `$ADDRESS` has `$1`.
    read: &'static str,
}

const SERVICES: [Service; 5] = [
    Service {
        unit: "mosquitto",
        setup: "printf 'listener 1883\nallow_anonymous true\nautosave_interval 1\nautosave_on_changes true\n' >/etc/mosquitto/conf.d/lan.conf",
        write: "mosquitto_pub -q 1 -r -t $1 -m $1; grep $1 /var/lib/mosquitto/mosquitto.db",
        read: "mosquitto_sub -h $ADDRESS -t $1 -C 1 -W 2",
    },
    Service {
        unit: "slapd",
        setup: "printf 'dn: olcDatabase={1}mdb,cn=config\nreplace: olcRootPW\nolcRootPW: secret\n' | ldapmodify -Y EXTERNAL -H ldapi://",
        write: "printf 'dn: ou=%s,dc=nodomain\nobjectClass: organizationalUnit\n' $1 | ldapadd -x -D cn=admin,dc=nodomain -w secret",
        read: "ldapsearch -x -H ldap://$ADDRESS -b ou=$1,dc=nodomain",
    },
    Service {
        unit: "named",
        setup: r#"printf '@ 60 SOA ns root 1 60 60 60 60\n@ NS ns\nns A 10.77.1.1\n' | install -o bind -m 644 /dev/stdin /var/lib/bind/shop.zone
            echo 'zone "shop.test" { type primary; file "/var/lib/bind/shop.zone"; update-policy local; };' >>/etc/bind/named.conf.local"#,
        write: "printf 'add %s.shop.test 60 TXT kept\nsend\n' $1 | nsupdate -l",
        read: "dig @$ADDRESS +short $1.shop.test TXT | grep kept",
    },
    Service {
        unit: "postfix",
        setup: "postconf -e inet_interfaces=all defer_transports=smtp",
        write: "echo kept | sendmail $1@shop.test; mailq | grep $1",
        read: "mailq | grep $1; head -n 1 </dev/tcp/$ADDRESS/25 | grep ESMTP",
    },
    Service {
        unit: "prometheus",
        setup: "sed -i 's/\\(scrape_[a-z]*\\): *[0-9]*s/\\1: 1s/' /etc/prometheus/prometheus.yml",
        write: "[ -e /mnt/nas/$1 ] || date +%s >/mnt/nas/$1
            curl -fs localhost:9090/api/v1/query -d \"query=timestamp(up)>$(</mnt/nas/$1)\" | grep value",
        read: "curl -fs $ADDRESS:9090/api/v1/query -d query=up -d time=$(</mnt/nas/$1.done) -d lookback_delta=3s | grep value",
    },
];

#[test]
#[ignore = "needs a lab"]
fn five_more_services_keep_their_data() {
    let setup = String::from_iter(
        SERVICES.map(|it| format!("{}\nsystemctl restart {}\n", it.setup, it.unit)),
    );
    let pair = Pair::boot(
        Image::Services,
        "mosquitto mosquitto-clients slapd ldap-utils bind9 bind9-dnsutils postfix prometheus",
        &setup,
    );
    let write = |service: &Service, value| {
        pair.until(
            "s1",
            &format!(
                "set -- {value}{}; {}; date +%s.%3N >/mnt/nas/$1.done",
                service.unit, service.write
            ),
        )
    };
    pair.run("s1", "skcli protect");
    for (service, host) in SERVICES.iter().zip(100..) {
        write(service, "before");
        pair.run(
            "s1",
            &format!(
                "skcli protect {} --address 10.77.1.{host} --yes",
                service.unit
            ),
        );
        write(service, "after");
    }
    pair.wait_healthy();
    pair.cut("s1");
    for (service, host) in SERVICES.iter().zip(100..) {
        for value in ["before", "after"] {
            pair.until(
                "s2",
                &format!(
                    "set -- {value}{}; ADDRESS=10.77.1.{host}; {}",
                    service.unit, service.read
                ),
            );
        }
    }
    pair.power_on("s1");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_mosquitto_that_keeps_messages_in_memory_is_reported() {
    let setup = "printf 'listener 1883\\nallow_anonymous true' >/etc/mosquitto/conf.d/lan.conf; systemctl restart mosquitto";
    let pair = Pair::boot(Image::Services, "mosquitto mosquitto-clients", setup);
    let plan = pair.run("s1", "skcli protect mosquitto --address 10.77.1.100 --yes");
    assert!(plan.contains("risk: Mosquitto does not save"), "{plan}");
    pair.wait_reported("s1", "only in memory: Mosquitto");
    // As release 0.3 has protected it.
    let without_following = r#"skcli module config mosquitto --export /tmp/module; sed -i 's/ follow="on"//' /tmp/module/conf/userconfig.xml
        skcli module config mosquitto /tmp/module; skcli module restart mosquitto --wait 60"#;
    pair.run("s1", without_following);
    pair.wait_reported("s1", "only in memory: Mosquitto");
    pair.run("s1", "grep -o 'printf .*' /tmp/status | sh -e");
    pair.run("s1", "skcli module match mosquitto --yes");
    pair.wait_healthy();
    pair.run("s1", "mosquitto_pub -q 1 -r -t order -m kept");
    pair.until("s1", "grep kept /var/lib/mosquitto/mosquitto.db");
    pair.cut("s1");
    pair.until(
        "s2",
        "mosquitto_sub -h 10.77.1.100 -t order -C 1 -W 2 | grep kept",
    );
}
