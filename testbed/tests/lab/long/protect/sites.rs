//! `ansible-playbook` builds two sites with the role of the package. s1 is the controller too.

use testbed::guest::Image;
use testbed::wait;

use super::{DEADLINE, Pair};

const SSH: &str = "apt-get install --no-install-recommends openssh-server python3-apt";
const CONTROLLER: &str = r#"mkdir -p /root/site /root/.ssh; cd /root/site
ssh-keygen -qt ed25519 -N '' -f /root/.ssh/id_ed25519; cp /root/.ssh/id_ed25519.pub /mnt/nas/key
dpkg-deb --fsys-tarfile /vagrant/sidekick.deb | tar x --strip-components=5 ./usr/share/sidekick/ansible/roles
printf '[defaults]\ninventory=hosts\nhost_key_checking=no\ninterpreter_python=/usr/bin/python3\n[connection]\npipelining=yes\n' >ansible.cfg
cat >site.yml <<END
- hosts: all
  gather_facts: false
  roles: [sidekick]
  vars:
    sidekick_package: /vagrant/sidekick.deb
    sidekick_cluster: cluster.yaml
    sidekick_secret: 6d1f0c9be2a44785a3c0f17d5e8b92c4
    sidekick_secrets: {admin: correct-horse-battery, night: 'staple \$HOME staple', chat: 'http://127.0.0.1:9/hook'}
    sidekick_upgrade_options: [--settle, 1s]
END"#;
const SHOP: &str = "cluster: shop
servers: [{name: s1, address: 10.77.1.1}, {name: s2, address: 10.77.1.2}]
witness: {name: w, address: 10.77.1.3}
modules:
  - name: shop
    protect: {units: [shop, postgresql], address: 10.77.1.100}
    drill: 0 3 * * 0
    backup: {schedule: 0 2 * * *, command: [/bin/true]}
users:
  - {name: admin, role: administrator, password_file: secrets/admin}
  - {name: night, role: operator, modules: [shop], password_file: secrets/night}";
const WEB: &str = "cluster: web
servers:
{% for name in ansible_play_hosts_all %}
  - {name: {{ name }}, address: {{ hostvars[name].ansible_host }} }
{% endfor %}
modules:
  - {name: web, protect: {units: [nginx], address: 10.77.1.100, farm: true} }
channels:
  - {name: chat, kind: webhook, format: slack, to_file: secrets/chat, least: critical}";

/// `packages` are those of the servers.
fn site(topology: &str, third: &str, packages: &str, description: &str) -> Pair {
    let server = format!("{SSH} {packages}");
    let last = if third == "w" { SSH } else { &server };
    let site = Pair::in_topology(
        topology,
        Image::Services,
        &[&format!("{server} ansible-core"), &server, last],
    );
    site.run("s1", CONTROLLER);
    site.run(
        "s1",
        &format!(
            "cd /root/site; cat >cluster.yaml <<'END'\n{description}\nEND
        printf '%s ansible_host=10.77.1.%s\\n' s1 1 s2 2 {third} 3 >hosts"
        ),
    );
    site.on_both("install -D -m 600 /mnt/nas/key /root/.ssh/authorized_keys");
    site
}

/// Returns whether a host has reported a change.
fn play(site: &Pair, options: &str) -> bool {
    // A play takes longer than one command may.
    let play =
        format!("LC_ALL=C.UTF-8 ansible-playbook site.yml {options} >output 2>&1; echo $? >status");
    site.run("s1", &format!("cd /root/site; rm -f status; echo '{play}' >play; systemd-run --same-dir --uid=root sh play"));
    let status = wait::until("the end of the play", 4 * DEADLINE, || {
        site.attempt("s1", "timeout 5 sh -c 'until [ -s /root/site/status ]; do sleep 0.5; done'; cat /root/site/status")
    });
    let output = site.run("s1", "cat /root/site/output");
    assert_eq!(status.unwrap().trim(), "0");
    assert!(!output.contains("correct-horse") && !output.contains("6d1f0c9b"));
    output.matches(" changed=0 ").count() < 3
}

fn assert_export_changes_nothing(site: &Pair) -> String {
    site.run("s2", "skcli export | tee /root/cluster.yaml; skcli apply /root/cluster.yaml | grep 'nothing was changed'")
}

#[test]
#[ignore = "needs a lab"]
fn ansible_builds_a_mirror_with_users_and_a_restricted_witness() {
    let site = site("mirror", "w", "postgresql", SHOP);
    site.run("s1", include_str!("shop.sh"));
    site.run("s1", "tar cf /mnt/nas/shop.tar /opt/shop");
    site.run("s2", "tar xf /mnt/nas/shop.tar");
    site.until("s1", "curl -fsX POST localhost:8080");
    assert!(play(&site, "--check"));
    site.on_both("! command -v skcli");
    assert!(play(&site, "-v"));
    site.wait_healthy();
    assert!(!play(&site, ""));
    site.on_both("! ls /run/sidekick-ansible.*");
    site.fails("w", "skcli cluster token", "can only vote");
    let exported = assert_export_changes_nothing(&site);
    for text in ["restricted: true", "0 3 * * 0", "0 2 * * *", "name: night"] {
        assert!(exported.contains(text), "{exported}");
    }

    site.run("s1", "cd /root/site; dpkg-deb -R /vagrant/sidekick.deb new; sed -i '/^Version/s/$/+1/' new/DEBIAN/control; dpkg-deb -Znone -b new; rm -r new");
    assert!(play(&site, "-e sidekick_package=new.deb"));
    site.on_both("test /proc/$(systemctl show -P MainPID sidekick)/exe -ef /usr/bin/sknode");
    site.until("s1", "curl -fs 10.77.1.100:8080 | grep -x 1");
}

#[test]
#[ignore = "needs a lab"]
fn ansible_builds_a_farm_with_a_channel() {
    let site = site("farm", "s3", "nginx-light", WEB);
    site.run("s1", include_str!("web.sh"));
    assert!(play(&site, ""));
    site.run(
        "s3",
        "curl -ks --resolve b.test:443:127.0.0.1 https://b.test/ | grep b.test",
    );
    assert!(!play(&site, ""));
    assert!(assert_export_changes_nothing(&site).contains("farm: true"));

    site.run("s1", "sed -i s/critical/warning/ /root/site/cluster.yaml");
    assert!(play(&site, "--check"));
    site.run("s1", "skcli export | grep 'least: critical'");
}
