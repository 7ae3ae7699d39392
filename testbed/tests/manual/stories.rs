//! Goal: each transcript of the README and the guide is real. Method: type the sections in a plausible order on booted systems. Between them, a story
//! does what the text only describes, such as losing a server.

use crate::pair::{DEADLINE, Pair};
use crate::reader::{Machines, Reader};
use crate::transcript::{section, sections, transcript};
use crate::walkthrough::{OWN_MODULE, TUTORIAL};
use Part::{Cut, Healthy, PowerOn, Section, Until, Work};
use std::time::Duration;
use testbed::guest::Image;
use testbed::lab::CLIENT;

enum Part {
    /// A page of the guide without `.md`, or `README`, and a heading there.
    Section(&'static str, &'static str),
    /// A server and a script.
    Work(&'static str, &'static str),
    /// The same, repeated until it succeeds.
    Until(&'static str, &'static str),
    Healthy,
    Cut(&'static str),
    PowerOn(&'static str),
}

const IN_PRODUCTION: &str = r#"runuser -u postgres -- psql -c 'create table orders (item text)' -c "insert into orders values ('apples')"
    pg_conftool set listen_addresses '*'; echo 'host all all samenet trust' >>/etc/postgresql/17/main/pg_hba.conf
    systemctl restart postgresql@17-main; mkdir /srv/manuals; echo text >/srv/manuals/shop"#;
const BACK_TO_S1: Part = Work("s1", "skcli module switchover db --wait 60");
const RESTIC_KEY: &str = "echo secret >/root/restic.key";
const INSTALL: &str = "dpkg -i /vagrant/sidekick.deb";
const WIPE: &str = "systemctl stop sidekick; sknode --uncover; rm -r /var/lib/sidekick/* /var/lib/postgresql/17/main/*
    sed -i /^work_mem/d /etc/postgresql/17/main/postgresql.conf; systemctl start sidekick";
const CLUSTER_FILE: &str = "cd ~root; (umask 077; echo 6d1f0c9be2a44785a3c0f17d5e8b92c4 >secret)
    echo '{cluster: shop, servers: [{name: s1, address: 10.77.1.1}, {name: s2, address: 10.77.1.2}], tiebreaker: {store: /mnt/nas}}' >cluster.yaml";

const DATABASE: &[Part] = &[
    Work("s1", IN_PRODUCTION),
    Section("install", "Create the cluster"),
    Section("two-servers", "Two servers and a tie-breaker"),
    Section("protect", "Prepare"),
    Section("protect", "Read the plan"),
    Section("protect", "Protect it"),
    Section("monitoring", "Health"),
    Section("clouds", "The health check"),
    Section("console", "Log in"),
    Section("console", "The certificate"),
    Work("s1", "rm /root/console.pem"),
    Section("coming-from-safekit", "Keep your commands"),
    Section("monitoring", "Run a drill"),
    Section("monitoring", "Nagios, Icinga and Zabbix"),
    Healthy,
    Section("README", "Sidekick"),
    Section("troubleshooting", "After a failover"),
    Section("operations", "Switch over"),
    Healthy,
    Section("operations", "Start and stop"),
    Section("operations", "Change the configuration"),
    Section("operations", "Verify the copies"),
    Section("protect", "Change a configuration file"),
    Healthy,
    Section("maintenance", "Work on the application"),
    Healthy,
    Section("maintenance", "Take a server out of service"),
    Healthy,
    BACK_TO_S1,
    Work("s1", RESTIC_KEY),
    Work("s2", RESTIC_KEY),
    Healthy,
    Section("maintenance", "Back up"),
    Healthy,
    Work("s1", "runuser -u postgres -- psql -c 'drop table orders'"),
    Section("maintenance", "Restore in place"),
    Work("s1", INSTALL),
    Work("s2", INSTALL),
    Healthy,
    Section("upgrading", "Upgrade Sidekick"),
    Work("s2", WIPE),
    Section("troubleshooting", "Replace a lost server"),
    Work("s1", "skcli cluster tiebreaker unset"),
    Cut("s1"),
    Section("troubleshooting", "Take over manually"),
    PowerOn("s1"),
    Until("s2", "skcli cluster tiebreaker set /mnt/nas/sidekick"),
    Healthy,
    BACK_TO_S1,
    Healthy,
    Work("s2", "skcli module stop db --wait 60"),
    Work(
        "s1",
        r#"runuser -u postgres -- psql -c "insert into orders values ('pears')""#,
    ),
    Cut("s1"),
    Until("s2", "skcli module start db"),
    Section("troubleshooting", "Force a promotion"),
    PowerOn("s1"),
    Section("troubleshooting", "Recover diverged writes"),
    Work("s1", "rm -r /srv/recovered"),
    Healthy,
    BACK_TO_S1,
    Healthy,
    Work(
        "s1",
        r#"install -d -o postgres /srv/reports; runuser -u postgres -- psql -c "copy orders to '/srv/reports/orders.csv'""#,
    ),
    Until("s1", "! skcli cluster check"),
    Section("protect", "Add a path"),
    Healthy,
    Section("protect", "Undo it"),
];
const CONTAINERS: &[Part] = &[
    Section("containers", "Protect a project"),
    Healthy,
    Work("s1", "echo kept >/srv/shop/uploads/page"),
    Section("containers", "Back up and restore"),
    Healthy,
    Work("s1", "grep kept /srv/shop/uploads/page"),
    Section("containers", "When a server fails"),
];
const GUEST: &[Part] = &[
    Work("s1", "vm create erp 50 /var/lib/libvirt/images/erp.raw"),
    Until("s1", "exec 3<>/dev/tcp/10.77.1.50/23"),
    Section("virtual-machines", "Protect a guest"),
    Healthy,
    Section("virtual-machines", "Back up and restore"),
    Until("s1", "exec 3<>/dev/tcp/10.77.1.50/23"),
    Healthy,
    Section("virtual-machines", "Move it"),
    Healthy,
    Section("virtual-machines", "When a server fails"),
];
const FARM: &[Part] = &[
    Work("s1", CLUSTER_FILE),
    Work("s2", CLUSTER_FILE),
    Section("install", "A cluster from one file"),
    Section("farms", "Protect an existing web server"),
    Section("farms", "Drain a server"),
];
const SERVER: &[Part] = &[
    Section("whole-server", "Keep the address"),
    Section("whole-server", "Convert the server"),
    Healthy,
    Section("whole-server", "Work on it"),
];
const TEMPLATE: &[Part] = &[Section("applications", "Use a template"), Healthy];

#[test]
fn every_transcript_is_typed_by_a_test() {
    let parts = [DATABASE, CONTAINERS, GUEST, FARM, SERVER, TEMPLATE]
        .into_iter()
        .flatten();
    let typed = Vec::from_iter(parts.filter_map(|part| match part {
        Section(page, heading) => Some((path(page), *heading)),
        Work(..) | Until(..) | Healthy | Cut(_) | PowerOn(_) => None,
    }));
    let pages = crate::guide_pages().into_iter().chain([path("README")]);
    for page in pages.filter(|it| it != TUTORIAL) {
        for (heading, text) in sections(&crate::read(&page)) {
            let is_typed =
                typed.contains(&(page.clone(), heading)) || (&page[..], heading) == OWN_MODULE;
            assert_eq!(!transcript(text).is_empty(), is_typed, "{page}: {heading}");
        }
    }
}

#[test]
#[ignore = "needs a lab"]
fn the_guide_to_a_database_is_true_on_booted_systems() {
    needs::programs(&["psql"]);
    let packages = "apt-get install --no-install-recommends postgresql restic rsync";
    let pair = Pair::prepared(Image::Services, [packages; 2]);
    pair.on_both(INSTALL);
    play(pair, DATABASE);
}

#[test]
#[ignore = "needs a lab"]
fn the_guide_to_containers_is_true_on_booted_systems() {
    let docker = "apt-get install --no-install-recommends docker.io docker-cli docker-compose busybox-static";
    let source = format!(
        "{docker}\n\napt-get install --no-install-recommends postgresql; pg_dropcluster --stop $(ls /etc/postgresql) main"
    );
    let pair = Pair::prepared(Image::Engines, [&source, docker]);
    pair.on_both("echo nameserver 127.0.0.1 >/etc/resolv.conf");
    let commands = r#"engine() { docker "$@"; }; compose() { docker compose "$@"; }"#;
    pair.run(
        "s1",
        &format!(
            "{commands}\n{}",
            include_str!("../lab/long/protect/compose.sh")
        ),
    );
    pair.form_cluster();
    play(pair, CONTAINERS);
}

#[test]
#[ignore = "needs a lab"]
fn the_guide_to_guests_is_true_on_booted_systems() {
    let script = include_str!("../../guest/vm").replace("\n\n", "\n");
    let prepare =
        format!("install /dev/stdin /usr/local/bin/vm <<'SCRIPT'\n{script}SCRIPT\nvm prepare");
    let pair = Pair::prepared(Image::Vm, [&prepare[..]; 2]);
    pair.form_cluster();
    play(pair, GUEST);
}

#[test]
#[ignore = "needs a lab"]
fn the_guide_to_farms_is_true_on_booted_systems() {
    let pair = Pair::with_packages(Image::Debian13, "nginx-light");
    pair.on_both(INSTALL);
    play(pair, FARM);
}

#[test]
#[ignore = "needs a lab"]
fn the_guide_to_whole_servers_is_true_on_booted_systems() {
    let install = "apt-get install --no-install-recommends systemd-container";
    let source = format!("{install} rsync nginx-light openssh-server");
    let pair = Pair::prepared(Image::Whole, [&source, install]);
    pair.form_cluster();
    play(pair, SERVER);
}

#[test]
#[ignore = "needs a lab"]
fn the_guide_to_templates_is_true_on_booted_systems() {
    let pair = Pair::with_packages(Image::Debian13, "nginx-light");
    pair.form_cluster();
    play(pair, TEMPLATE);
}

fn path(page: &str) -> String {
    match page {
        "README" => "README.md".to_owned(),
        page => format!("docs/guide/{page}.md"),
    }
}

fn play(pair: Pair, story: &[Part]) {
    let mut reader = Reader::new(pair, Vec::new());
    for part in story {
        match part {
            Section(page, heading) => {
                reader.follow(transcript(section(&crate::read(&path(page)), heading)))
            }
            Work(server, script) => drop(reader.machines.run(server, script)),
            Until(server, script) => drop(reader.machines.until(server, script)),
            Healthy => reader.machines.wait_healthy(),
            Cut(server) => reader.machines.cut(server),
            PowerOn(server) => Pair::power_on(&reader.machines, server),
        }
    }
    reader.finish();
}

impl Machines for Pair {
    const SETTLED_DEADLINE: Duration = Duration::from_secs(45);

    fn execute(&self, place: &str, command: &str) -> (String, i32) {
        let script = format!("set +e; cd ~root; exec 2>&1\n{command}\nprintf '%4d' $?");
        let output = match place {
            CLIENT => self.lab.shell_within(CLIENT, &script, DEADLINE).unwrap(),
            server => self
                .guest(server)
                .run(&format!("echo .; {script}"))
                .unwrap()[2..]
                .to_owned(),
        };
        let (text, status) = output.split_at(output.len() - 4);
        eprintln!("{place}# {command}\n{text}");
        (text.to_owned(), status.trim().parse().unwrap())
    }

    fn power_cut(&mut self, server: &str) {
        self.cut(server);
    }

    fn power_on(&mut self, server: &str) {
        Pair::power_on(self, server);
    }
}
