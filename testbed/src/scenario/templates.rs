//! The templates of `skcli module new`, with the applications that they start.
//!
//! `service` has no story here. It needs systemd, so `testbed guests run boots_alone` plays it.

use super::arena::{Arena, ms_since};
use super::figures::Figures;
use crate::lab::topology;
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The name of the module and of its directory.
const NAME: &str = "made";
/// What the client reads back.
const KEPT: &str = "kept";
/// A command of a client ends within this time.
const SOON: Duration = Duration::from_secs(30);
/// Where Debian has its programs, and those of PostgreSQL.
const PATH: &str =
    "PATH=/usr/sbin:/usr/bin:/sbin:/bin:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)";

/// As after a boot, `/run` lacks the directories that the installation of a package created.
const EMPTY_RUN: &str = "mount -t tmpfs -o mode=755 none /run";

/// Gives a server an `/etc` of its own.
const OWN_ETC: &str = "E=$DIR.etc; mkdir -p $E && mount -t tmpfs none $E && mkdir $E/upper $E/work && mount -t overlay -o lowerdir=/etc,upperdir=$E/upper,workdir=$E/work none /etc";

/// The accounts and paths of RHEL 9, by its spec files. PostgreSQL is in `/usr/bin` on s1, and where postgresql.org's rpms put it on s2.
const RHEL_LAYOUT: &str = r#"set -e
    [ -e /etc/debian_version ] || exit 0
    U=$DIR.usr; mkdir -p $U; mount -t tmpfs none $U
    for top in etc usr; do mkdir $U/$top{,.work}; mount -t overlay -o lowerdir=/$top,upperdir=$U/$top,workdir=$U/$top.work none /$top; done
    rm /etc/debian_version
    sed -i 's/^www-data:/nginx:/; s/^nogroup:/nobody:/' /etc/passwd /etc/group
    debian=$(ls -dv /usr/lib/postgresql/* | tail -n 1)
    rhel=/usr/pgsql-${debian##*/}
    [ $HOSTNAME != s1 ] || { rhel=/usr/libexec/pgsql; ln -s $rhel/bin/{postgres,pg_ctl,initdb} /usr/bin; }
    mkdir -p $rhel/bin; ln -s $debian/lib $rhel; mv $debian/bin/{postgres,pg_ctl,initdb} $rhel/bin
    rm -f /usr/lib/postgresql/*/bin/postgres"#;

/// Gives a server a Podman of its own, with an image of BusyBox. Its containers outlast a power cut, as on a real disk.
const OWN_PODMAN: &str = r#"set -e
    for run in /run/{containers,libpod,netns,runc} /var/lib/cni; do mkdir -p $run; mount -t tmpfs none $run; done
    mkdir -p $DIR.podman /var/lib/containers; mount --bind $DIR.podman /var/lib/containers
    # Control groups of version 1 would outlast the lab.
    U=/sys/fs/cgroup/unified
    [ ! -d $U ] || { mkdir -p $U/unified; mount --bind $U /sys/fs/cgroup; mount --bind /sys/fs/cgroup $U; }
    # crun and the default limits need a machine on which root may raise its limits.
    printf '[containers]\npids_limit = 0\ndefault_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]\n[engine]\nruntime = "runc"\n' >/etc/containers/containers.conf
    podman image exists busybox || tar -chC / bin/busybox $(ldd /bin/busybox | grep -o '/[^ ]*') | podman import - localhost/busybox"#;

/// How somebody uses the application. The commands see `$ADDRESS`, `$DIR` and `$PASSWORD`.
#[derive(Clone, Copy)]
struct Story {
    template: &'static str,
    among: Applications,
    /// Its words beside the address and the directory, for which `$DIR` stands in them.
    words: &'static [&'static str],
    /// The programs that it needs.
    program: &'static str,
    /// These run on each server whenever it has started.
    boot: &'static [&'static str],
    /// Runs on the first primary before the module is installed.
    files: &'static str,
    /// Stands in `start_prim` below what the template has there.
    start: &'static str,
    /// Runs on the primary.
    write: &'static str,
    /// Runs on the client; prints what was written.
    read: &'static str,
}

/// Which templates a scenario plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applications {
    /// Those whose application `tools/setup` installs.
    Small,
    /// Those whose application only `tools/setup templates` installs.
    Large,
    /// Firebird, resource agents and Podman, which it installs too.
    Further,
    /// PostgreSQL, nginx and Samba, with the accounts and paths of RHEL.
    Rhel,
}

impl Applications {
    fn stories(self) -> impl Iterator<Item = Story> {
        STORIES.iter().filter_map(move |&story| {
            if self == Applications::Rhel {
                let differs = ["postgresql", "nginx", "samba"].contains(&story.template);
                differs.then_some(Story {
                    boot: &[RHEL_LAYOUT],
                    ..story
                })
            } else {
                (story.among == self).then_some(story)
            }
        })
    }

    /// Why this machine cannot play them all.
    pub(super) fn missing(self) -> Option<String> {
        let mut programs = self.stories().flat_map(|story| story.program.split(' '));
        programs.find_map(missing)
    }
}

/// Why this machine cannot run the program of a template.
pub(super) fn missing(program: &str) -> Option<String> {
    let script = format!("{PATH}; type {program}");
    let found = Command::new("bash").args(["-c", &script]).output();
    let is_missing = !found.is_ok_and(|found| found.status.success());
    is_missing.then(|| format!("the program {program} is missing: tools/setup templates"))
}

const STORIES: &[Story] = &[
    Story {
        template: "mirror",
        among: Applications::Small,
        words: &[],
        program: "python3",
        boot: &[],
        files: "",
        // The first module of README.md.
        start: "cd \"$SK_DIRECTORY\" && python3 -m http.server 8000 &",
        write: "echo kept >$DIR/kept",
        read: "python3 -c \"import urllib.request as r; print(r.urlopen('http://$ADDRESS:8000/kept').read().decode())\"",
    },
    Story {
        template: "postgresql",
        among: Applications::Small,
        words: &[],
        program: "postgres",
        boot: &[],
        files: "",
        start: "",
        write: "PGPASSWORD=$PASSWORD psql -h $ADDRESS -U postgres -c \"CREATE TABLE t AS SELECT 'kept' AS a\"",
        read: "PGPASSWORD=$PASSWORD psql -h $ADDRESS -U postgres -Atc 'SELECT a FROM t'",
    },
    Story {
        template: "mariadb",
        among: Applications::Large,
        words: &[],
        program: "mariadbd",
        boot: &[],
        files: "",
        start: "",
        write: "mariadb --no-defaults -h$ADDRESS -uadmin -p$PASSWORD -e \"CREATE DATABASE d; CREATE TABLE d.t AS SELECT 'kept' AS a\"",
        read: "mariadb --no-defaults -h$ADDRESS -uadmin -p$PASSWORD -Ne \"SELECT a FROM d.t WHERE @@character_set_server = 'utf8mb4'\"",
    },
    Story {
        template: "redis",
        among: Applications::Small,
        words: &[],
        program: "redis-server",
        boot: &[],
        files: "",
        start: "",
        write: "REDISCLI_AUTH=$PASSWORD redis-cli -h $ADDRESS SET a kept",
        read: "REDISCLI_AUTH=$PASSWORD redis-cli -h $ADDRESS GET a",
    },
    Story {
        template: "samba",
        among: Applications::Large,
        words: &[],
        program: "smbd smbclient",
        // The template adds a user.
        boot: &[OWN_ETC],
        files: "",
        start: "",
        write: "echo kept | smbclient //$ADDRESS/files -U share%$PASSWORD -c 'put - kept'",
        read: "smbclient //$ADDRESS/files -U share%$PASSWORD -E -c 'get kept -'",
    },
    Story {
        template: "nginx",
        among: Applications::Small,
        words: &[],
        program: "nginx",
        boot: &[],
        files: "",
        start: "",
        write: "echo kept >$DIR/www/kept",
        read: "curl -fsS http://$ADDRESS/kept",
    },
    Story {
        template: "nfs",
        among: Applications::Large,
        words: &["CLIENTS=10.77.0.0/16", "SIZE=32M", "GRACE=2"],
        program: "ganesha.nfsd nfs-cp",
        boot: &[],
        files: "",
        start: "",
        write: "echo kept >$DIR/kept && nfs-cp $DIR/kept \"nfs://$ADDRESS/files/kept?version=4\"",
        read: "nfs-cat \"nfs://$ADDRESS/files/kept?version=4\"",
    },
    Story {
        template: "firebird",
        among: Applications::Further,
        words: &[],
        program: "firebird isql-fb",
        boot: &[],
        files: "",
        start: "",
        write: "echo \"CREATE DATABASE '$ADDRESS:d.fdb'; CREATE TABLE t (a CHAR(4)); COMMIT; INSERT INTO t VALUES ('kept'); COMMIT;\" | ISC_USER=SYSDBA ISC_PASSWORD=$PASSWORD isql-fb -q -b",
        read: "echo 'SET HEADING OFF; SELECT a FROM t;' | ISC_USER=SYSDBA ISC_PASSWORD=$PASSWORD isql-fb -q -b $ADDRESS:d.fdb",
    },
    // Each server of a lab has its own `/dev/shm`.
    Story {
        template: "ocf",
        among: Applications::Further,
        words: &[
            "AGENT=ocf:heartbeat:anything",
            "PARAMS=binfile=/usr/bin/python3 pidfile=/dev/shm/anything.pid cmdline_options='-m http.server 8000 -d $DIR'",
        ],
        program: "/usr/lib/ocf/resource.d/heartbeat/anything /usr/bin/python3",
        boot: &[],
        files: "",
        start: "",
        write: "echo kept >$DIR/kept",
        read: "curl -fsS -m 2 http://$ADDRESS:8000/kept",
    },
    Story {
        template: "ocf",
        among: Applications::Further,
        words: &[
            "AGENT=ocf:heartbeat:nginx",
            "PARAMS=configfile=$DIR/nginx.conf",
        ],
        program: "/usr/lib/ocf/resource.d/heartbeat/nginx nginx",
        boot: &[],
        files: r"printf 'pid /dev/shm/nginx.pid;\nerror_log /dev/shm/nginx.log;\nevents {}\nhttp {\naccess_log off;\nserver {\nlisten 8000;\nroot %s;\n}\n}\n' $DIR >$DIR/nginx.conf",
        start: "",
        write: "echo kept >$DIR/kept",
        read: "curl -fsS -m 2 http://$ADDRESS:8000/kept",
    },
    Story {
        template: "compose",
        among: Applications::Further,
        words: &["ENGINE=podman", "PORT=8000"],
        program: "podman podman-compose runc /bin/busybox",
        boot: &[OWN_ETC, OWN_PODMAN],
        files: r#"mkdir $DIR/www; echo 'services: {web: {image: localhost/busybox, command: "/bin/busybox httpd -f -h /www", init: true, ports: ["${PORT}:80"], volumes: ["./www:/www"]}}' >$DIR/compose.yaml"#,
        start: "",
        write: "podman exec made_web_1 /bin/busybox sh -c 'echo kept >/www/kept'",
        read: "curl -fsS -m 2 http://$ADDRESS:8000/kept",
    },
];

/// Goal: somebody who types what `skcli module new` says has an application that fails over. Method: for each template,
/// make the module, write through the application, freeze it until it is restarted, cut the power of the primary, and read it back. Then exchange the roles, and read it again.
pub(super) fn templates(arena: &mut Arena, applications: Applications) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let mut played = 0.0;
    for story in applications.stories() {
        for server in arena.cluster().server_names() {
            boot(arena, &story, &server)?;
        }
        play(arena, &story, &mut figures)
            .with_context(|| format!("template {}", story.template))?;
        played += 1.0;
    }
    figures.set("templates", played);
    Ok(figures)
}

fn boot(arena: &Arena, story: &Story, server: &str) -> anyhow::Result<()> {
    for script in [EMPTY_RUN].iter().chain(story.boot) {
        let (is_done, said) = shell(arena, server, "", script)?;
        ensure!(
            is_done,
            "{server} is not ready for {}: {said}",
            story.template
        );
    }
    Ok(())
}

fn play(arena: &mut Arena, story: &Story, figures: &mut Figures) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli("s2")?;
    let package = make(arena, story)?;
    let (is_made, said) = shell(arena, "s1", "", story.files)?;
    ensure!(is_made, "its files were not made: {said}");
    skcli.run(&[
        "module",
        "install",
        &package,
        "-m",
        NAME,
        "--servers",
        "s1,s2",
    ])?;
    skcli.run(&["module", "prim", NAME, "--server", "s1", "--wait", "50"])?;
    skcli.run(&["module", "second", NAME, "--server", "s2", "--wait", "50"])?;
    // Only databases have one.
    let (_, password) = shell(
        arena,
        "s1",
        "",
        "[ ! -e $DIR/password ] || cat $DIR/password",
    )?;
    let (is_written, said) = shell(arena, "s1", &password, story.write)?;
    ensure!(is_written, "not written: {said}");
    let check = || {
        skcli
            .run(&["cluster", "check"])
            .map_err(|error| format!("{error:#}"))
    };
    wait::until("a healthy module", SOON, check)?;
    // The other two name no port.
    if !["mirror", "ocf"].contains(&story.template) {
        recovers_from_a_hang(arena, "s1", figures)?;
        read_back(arena, story, &password).context("after the hang")?;
    }
    let cut = arena.lab_mut().power_cut("s1")?.done_ns;
    read_back(arena, story, &password).context("after the power cut")?;
    figures.set("served_ms", ms_since(cut));
    bring_back(arena, story)?;
    let begun = wait::boot_ns();
    skcli.run(&["module", "swap", NAME, "--wait", "50"])?;
    figures.set("swap_ms", ms_since(begun));
    read_back(arena, story, &password).context("after the switchover")?;
    skcli.run(&["module", "stop", NAME, "--all", "--wait", "50"])?;
    skcli.run(&["module", "uninstall", NAME])?;
    for server in arena.cluster().server_names() {
        fs::remove_dir_all(arena.lab().data_below(&server).join(NAME))?;
    }
    Ok(())
}

/// Freezes the processes of the module and of its containers on `server`. The lab must have no other module.
pub(super) fn recovers_from_a_hang(
    arena: &Arena,
    server: &str,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let skcli = arena.cluster().skcli("s2")?;
    let freeze =
        "kill -STOP $(grep -lsE '/start_(prim|both)|libpod-' /proc/[0-9]*/cgroup | cut -d/ -f3)";
    let (frozen, (_, output)) = (wait::boot_ns(), shell(arena, server, "", freeze)?);
    for (state, figure, limit_ms) in [
        ("failed", "hang_reported_ms", 30_000.0),
        ("confirmed", "hang_recovered_ms", 90_000.0),
    ] {
        let left = Duration::from_millis((limit_ms - ms_since(frozen)) as u64);
        wait::until(figure, left, || {
            let status = skcli
                .json(&["status"])
                .map_err(|error| format!("{error:#}"))?;
            let evidence = &status["modules"][0]["evidence"][0];
            (evidence["state"] == state)
                .then_some(())
                .ok_or_else(|| format!("{evidence} {output}"))
        })?;
        figures.set(figure, ms_since(frozen));
    }
    Ok(())
}

fn read_back(arena: &Arena, story: &Story, password: &str) -> anyhow::Result<()> {
    let read = || match shell(arena, "client", password, story.read) {
        Ok((true, said)) if said == KEPT => Ok(()),
        Ok((_, said)) => Err(said),
        Err(error) => Err(format!("{error:#}")),
    };
    wait::until("what was written, from the other server", SOON, read)?;
    Ok(())
}

/// Returns when s1 is the secondary.
fn bring_back(arena: &mut Arena, story: &Story) -> anyhow::Result<()> {
    arena.lab_mut().power_on("s1")?;
    boot(arena, story, "s1")?;
    arena.lab_mut().start_daemon("s1")?;
    let skcli = arena.cluster().skcli("s2")?;
    skcli.run(&["module", "start", NAME, "--server", "s1", "--wait", "50"])?;
    Ok(())
}

/// Makes the module as a person does, and its replicated directory on both servers.
fn make(arena: &Arena, story: &Story) -> anyhow::Result<String> {
    for server in arena.cluster().server_names() {
        fs::create_dir_all(arena.lab().data_below(&server).join(NAME))?;
    }
    let package = arena
        .lab()
        .site()
        .directory()
        .join(format!("new-{}", story.template));
    if package.exists() {
        fs::remove_dir_all(&package)?;
    }
    let package = package.display().to_string();
    let address = format!("ADDRESS={}", topology::virtual_v4());
    let place = format!("DIR={}", directory(arena));
    let new = [
        "module",
        "new",
        NAME,
        "--template",
        story.template,
        "-o",
        &package,
        "--set",
        &address,
        &place,
    ];
    let words = story.words.iter();
    let words: Vec<String> = words
        .map(|word| word.replace("$DIR", &directory(arena)))
        .collect();
    let mut command = new.to_vec();
    command.extend(words.iter().map(String::as_str));
    arena.cluster().skcli("s1")?.run(&command)?;
    let script = Path::new(&package).join("bin/start_prim");
    let mut script = fs::OpenOptions::new().append(true).open(script)?;
    writeln!(script, "{}", story.start)?;
    Ok(package)
}

/// The replicated directory, as the servers see it.
fn directory(arena: &Arena) -> String {
    arena.lab().data_path().join(NAME).display().to_string()
}

/// Runs a command on a server or the client; returns whether it succeeded, and what it said.
fn shell(
    arena: &Arena,
    place: &str,
    password: &str,
    command: &str,
) -> anyhow::Result<(bool, String)> {
    let (address, directory) = (topology::virtual_v4(), directory(arena));
    let script =
        format!("{PATH}; ADDRESS={address} DIR={directory} PASSWORD={password}\n{command}");
    let finished = arena.lab().exec(place, &["bash", "-c", &script], SOON)?;
    let said = if finished.is_success() {
        &finished.stdout
    } else {
        &finished.stderr
    };
    Ok((finished.is_success(), said.trim().to_owned()))
}
