//! Applications of Debian that keep their state in unexpected places. They are protected with printed commands only.

use testbed::guest::Image;

use super::Pair;

struct Application {
    units: &'static str,
    setup: &'static str,
    /// Runs on the primary, and stores data and a user named after `$1`.
    write: &'static str,
    /// Succeeds if the service at `$AT` has both.
    read: &'static str,
}

const PACKAGES: &str = "samba smbclient vsftpd rabbitmq-server amqp-tools cups-daemon cups-client dokuwiki nginx-light php-fpm php-xml";
const FUNCTIONS: &str = r#"wiki() { curl -fsS -u $1:test-word -H 'Content-Type: application/json' $AT:8081/lib/exe/jsonrpc.php/$2 -d "$3"; }"#;
/// Runs the first `module add` that the status advises, and succeeds once there is nothing to do.
const FOLLOW_ADVICE: &str = r"skcli cluster check >/tmp/status || { sed -n 's/^ *next: \(skcli module add .*\)    #.*/\1 --yes/p' /tmp/status | head -n 1 | tee -a /tmp/advice | sh; cat /tmp/status; false; }";

const APPLICATIONS: [Application; 5] = [
    Application {
        units: "smbd nmbd",
        setup: "",
        write: r"install -d -g users -m 2775 /srv/samba/$1; printf '[%s]\npath = /srv/samba/%s\nread only = no\n' $1 $1 >>/etc/samba/smb.conf; systemctl reload smbd
            useradd -M -G users s$1; printf 'test-word\ntest-word\n' | smbpasswd -s -a s$1; smbclient //$AT/$1 -U s$1%test-word -c 'put /etc/debian_version page'",
        read: "smbclient //$AT/$1 -U s$1%test-word -c 'ls page'",
    },
    Application {
        units: "vsftpd",
        setup: "echo write_enable=YES >>/etc/vsftpd.conf",
        write: "useradd -m f$1; echo f$1:test-word | chpasswd; curl -fsS -u f$1:test-word -T /etc/debian_version ftp://$AT/page",
        read: "curl -fsS -u f$1:test-word ftp://$AT/page",
    },
    Application {
        units: "cups",
        setup: "cupsctl --share-printers DirtyCleanInterval=0",
        write: "lpadmin -p $1 -E -v file:///dev/null -o printer-is-shared=true; lp -h $AT -d $1 -H hold /etc/debian_version",
        read: "lpstat -h $AT -o | grep $1-",
    },
    Application {
        units: "nginx php8.4-fpm",
        setup: r#"echo 'server { listen 8081; root /usr/share/dokuwiki; index doku.php;
            location ~ \.php(/|$) { include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php8.4-fpm.sock; } }' >/etc/nginx/sites-enabled/wiki
            echo '<?php $conf = ["useacl" => 1, "superuser" => "@admin", "remote" => 1, "remoteuser" => "", "updatecheck" => 0, "dnslookups" => 0] + $conf;' >/etc/dokuwiki/local.php
            echo "boss:$(openssl passwd -1 test-word):Boss:boss@wiki.test:admin,user" >>/etc/dokuwiki/users.auth.php; chown www-data /etc/dokuwiki/users.auth.php"#,
        write: r#"wiki boss core.savePage '{"page": "'$1'", "text": "kept"}'
            wiki boss plugin.usermanager.createUser '{"user": "'$1'", "name": "U", "mail": "u@wiki.test", "groups": ["admin"], "password": "test-word"}'"#,
        read: r#"wiki $1 core.whoAmI {} | grep $1; wiki $1 core.getPage '{"page": "'$1'"}' | grep kept"#,
    },
    Application {
        units: "rabbitmq-server",
        setup: "",
        write: "rabbitmqctl -q add_user $1 test-word; rabbitmqctl -q set_permissions $1 '.*' '.*' '.*'
            amqp-declare-queue -u amqp://$1:test-word@$AT -d -q $1; seq 20 | amqp-publish -u amqp://$1:test-word@$AT -p -l -r $1",
        read: "amqp-get -u amqp://$1:test-word@$AT -q $1",
    },
];

#[test]
#[ignore = "needs a lab"]
fn release_applications_keep_their_data_and_their_users() {
    let setup = String::from_iter(
        APPLICATIONS.map(|it| format!("{}\nsystemctl restart {}\n", it.setup, it.units)),
    );
    let pair = Pair::boot(Image::Services, PACKAGES, &setup);
    let script =
        |host: u8, value, text| format!("{FUNCTIONS}; AT=10.77.1.{host}; set -- {value}; {text}");
    for application in &APPLICATIONS {
        pair.run("s1", &script(1, "old", application.write));
    }
    for (application, host) in APPLICATIONS.iter().zip(100..) {
        pair.run(
            "s1",
            &format!(
                "skcli protect {} --address 10.77.1.{host} --yes",
                application.units
            ),
        );
        pair.run("s1", &script(host, "new", application.write));
    }
    pair.run("s1", "skcli cluster accept left_behind:nginx --reason 'both servers have the cleanup job of the wiki'");
    pair.until("s1", FOLLOW_ADVICE);
    pair.run("s1", "cat /tmp/advice; skcli module coverage smbd");
    pair.cut("s1");
    for (application, host) in APPLICATIONS.iter().zip(100..) {
        for value in ["old", "new"] {
            pair.until("s2", &script(host, value, application.read));
        }
    }
    pair.run(
        "s2",
        "skcli module exec rabbitmq-server -- rabbitmqctl list_users | grep new",
    );
    pair.power_on("s1");
    pair.wait_healthy();
    for server in ["s1", "s2"] {
        pair.run(
            server,
            "apt-get install --reinstall vsftpd cups-daemon samba",
        );
    }
    pair.run("s2", "logrotate -f /etc/logrotate.conf");
    pair.wait_healthy();
    pair.run(
        "s1",
        "for module in smbd vsftpd cups nginx rabbitmq-server; do skcli module drill $module; done",
    );
    pair.wait_healthy();
}
