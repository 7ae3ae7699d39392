//! Decides whether a module protects a path, and which option would add it. Pure. The plan, the comparison of the servers and the watcher
//! share these rules, so that a module is healthy with exactly what its plan has shown.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use module::{Configuration, Matching};
use serde::{Deserialize, Serialize};

use crate::discovery::is_shared;
use crate::paths::is_transient;
use crate::{files, paths, tree};

/// A file that is removed sooner is temporary.
pub const LASTING: Duration = Duration::from_secs(5);
/// Nothing in these outlasts a boot.
const VOLATILE: [&str; 6] = ["/dev", "/proc", "/sys", "/run", "/tmp", "/var/tmp"];
/// The identity, network, logins, packages and boot of a server, by directory. `*` ends a prefix.
const OF_SERVER: [(&str, &str); 11] = [
    ("/", "boot efi initrd.img* lost+found snap swap* vmlinuz*"),
    (
        "/etc",
        ".pwd.lock .updated NetworkManager X11 adjtime alternatives apt authselect ca-certificates* chrony* cloud console-setup crypto-policies crypttab dbus-1 \
        dhcp* dnf dpkg environment firewalld fonts fstab gai.conf group* grub* gshadow* host.conf hostid hostname hosts initramfs-tools iptables iscsi kernel \
        krb5.keytab ld.so.* locale.* localtime login.defs lvm machine-* mailcap mailname mdadm modprobe.d motd* mtab multipath* netplan network* nftables* nsswitch.conf \
        os-release passwd* rc0.d rc1.d rc2.d rc3.d rc4.d rc5.d rc6.d rcS.d resolv* selinux shadow* shells sidekick ssh sssd subgid* subuid* sudo* timezone udev ufw \
        vconsole.conf yum*",
    ),
    (
        "/etc/default",
        "console-setup grub* keyboard locale networking",
    ),
    (
        "/etc/pam.d",
        "common-* other password-auth postlogin runuser* su su-l sudo* system-auth",
    ),
    ("/etc/pki", "ca-trust"),
    ("/etc/systemd", "network"),
    ("/usr/lib", "firmware locale modules sysimage udev"),
    ("/var", ".updated backups crash"),
    (
        "/var/cache",
        "apparmor apt debconf dnf fontconfig ldconfig man private",
    ),
    (
        "/var/lib",
        "NetworkManager apt chrony cloud containerd containers dbus dhcp dhcpcd dnf docker dpkg logrotate nfs pam private rpm selinux sidekick* snapd sss sudo systemd ucf",
    ),
    (
        "/root",
        ".ansible .bash* .cache .profile .selected_editor .ssh .vim* .zsh*",
    ),
];
/// The files among those that should be equal on both servers if the application reads them. The others identify the server, are
/// generated from its packages, or are compared by their effect.
const HOST_SETTINGS: [(&str, &str); 4] = [
    (
        "/etc",
        "X11 dbus-1 environment fonts gai.conf host.conf login.defs shells",
    ),
    (
        "/etc/pam.d",
        "common-account common-auth password-auth system-auth",
    ),
    ("/etc/ssh", "ssh_config* ssh_known_hosts*"),
    ("/root/.ssh", "config id_* known_hosts"),
];
/// Each program keeps its own files in these directories of `/etc`, as in those that end in `.d`.
const SHARED_SETTINGS: &str = "apparmor.d/local cron.daily cron.hourly cron.monthly cron.weekly default opt pki pki/tls pki/tls/certs pki/tls/private security ssl \
    ssl/certs ssl/private sysconfig systemd systemd/system";
/// `sendmail` uses these as a child of whoever sends a message. A mail server gets them through its packages.
const OUTGOING_MAIL: &str = "/etc/aliases /etc/aliases.db /etc/email-addresses /etc/exim4 /etc/mail /etc/postfix /var/mail/root /var/spool/exim4 \
    /var/spool/mqueue-client /var/spool/postfix/maildrop";
/// The modules and templates of 0.3 have left these local, without recording that.
const FORMERLY_LOCAL: &str =
    "/etc/rancher /var/lib/cni /var/lib/kubelet /var/lib/php/sessions /var/lib/rancher";

pub(crate) fn is_outgoing_mail(path: &Path) -> bool {
    OUTGOING_MAIL.split(' ').any(|it| path.starts_with(it))
}

/// Whether `path` does not outlast a boot.
pub fn is_volatile(path: &Path) -> bool {
    VOLATILE.iter().any(|it| path.starts_with(it))
}

/// Whether `path` is meant to differ between the servers.
pub fn is_of_server(path: &Path) -> bool {
    files::GENERATED.contains(&tree::name(path)) || is_listed(&OF_SERVER, path)
}

/// Whether `path` belongs to the server, but is compared once the application has read it.
pub fn is_host_setting(path: &Path) -> bool {
    is_listed(&HOST_SETTINGS, path)
}

fn is_listed(table: &[(&str, &str)], path: &Path) -> bool {
    table.iter().any(|(parent, patterns)| {
        let name = path
            .strip_prefix(parent)
            .ok()
            .and_then(|it| it.iter().next()?.to_str());
        name.is_some_and(|name| {
            patterns.split(' ').any(|it| {
                it.strip_suffix('*')
                    .map_or(name == it, |prefix| name.starts_with(prefix))
            })
        })
    })
}

/// Whether the entries of this directory belong to different programs or people.
pub(crate) fn is_common_directory(path: &Path) -> bool {
    let (parent, name) = (tree::parent(path), tree::name(path));
    is_shared(path) && parent != Path::new("/home")
        || parent == Path::new("/usr")
        || parent == Path::new("/etc") && name.ends_with(".d")
        || path
            .strip_prefix("/etc")
            .is_ok_and(|rest| SHARED_SETTINGS.split(' ').any(|it| rest == Path::new(it)))
}

/// Whether `path` is where people keep content: in `/srv`, `/var/www`, `/var/mail`, or a tree of their own such as `/data`.
pub(crate) fn is_content(path: &Path) -> bool {
    let is_of_programs = ["/opt", "/root", "/usr", "/var"]
        .iter()
        .any(|it| path.starts_with(it));
    (path.starts_with("/var/www") || path.starts_with("/var/mail") || !is_of_programs)
        && paths::is_data(path, &[])
        && !is_shared(path)
        && !is_of_server(path)
}

/// What would protect a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Addition {
    /// What to add.
    pub path: PathBuf,
    /// It is replicated rather than copied.
    pub is_data: bool,
}

impl Addition {
    /// The option of `skcli protect` and `skcli module add`, quoted for a shell.
    pub fn option(&self) -> String {
        module::shell_words(&[
            if self.is_data { "--dir" } else { "--file" },
            &self.path.to_string_lossy(),
        ])
    }

    /// Those that are not inside another.
    pub fn outermost(all: impl IntoIterator<Item = Addition>) -> Vec<Addition> {
        let mut all = Vec::from_iter(BTreeSet::from_iter(all));
        all.dedup_by(|inner, outer| inner.path.starts_with(&outer.path));
        all
    }
}

/// The paths about which a module has decided.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Coverage {
    /// The replicated directories.
    pub replicated: Vec<PathBuf>,
    /// What is copied, required or left local. The replicated directories are among the ignored paths.
    pub matching: Matching,
}

impl Coverage {
    /// That of a module. It includes the local unit files.
    pub fn of(configuration: &Configuration) -> Coverage {
        let (replicated, mut matching) = (
            configuration.rfs.directories.clone(),
            configuration.matching.clone(),
        );
        matching.ignored.extend(
            replicated
                .iter()
                .chain(&configuration.matching.content)
                .cloned(),
        );
        for unit in &configuration.units.names {
            // With the service of the same name, which a timer or socket starts.
            let file = Path::new("/etc/systemd/system").join(unit);
            matching.files.extend([
                file.with_extension("service"),
                file.with_extension("service.d"),
                file,
            ]);
        }
        Coverage {
            replicated,
            matching,
        }
    }

    fn decided(&self) -> impl Iterator<Item = &PathBuf> {
        let Matching {
            files,
            ignored,
            required,
            ..
        } = &self.matching;
        files.iter().chain(ignored).chain(required)
    }

    /// Whether `path` is neither the module's, nor the server's, nor transient.
    pub fn is_open(&self, path: &Path) -> bool {
        !tree::is_below(path, self.decided()) && !is_of_server(path) && !is_transient(path)
    }

    /// Whether `file` is a setting of the host that counts once the application has read it.
    pub fn compares_on_hosts(&self, file: &Path) -> bool {
        self.matching.follows && is_host_setting(file) && !tree::is_below(file, self.decided())
    }

    /// Whether the module has decided about `directory`, or about something in it.
    pub(crate) fn has_part_of(&self, directory: &Path) -> bool {
        self.decided().any(|it| it.starts_with(directory))
    }

    /// `None` if a failover loses nothing when the application has written `file`.
    ///
    /// The plans of 0.3 left `/var/cache` local and only copied `/etc`, without recording that. So those count only with `follow="on"`.
    pub fn of_write(&self, file: &Path) -> Option<Addition> {
        let is_strict = self.matching.follows;
        let name = paths::beyond(file, &self.replicated);
        let is_expendable = match file.strip_prefix("/var/cache") {
            Ok(rest) if is_strict => paths::is_in_scratch_directory(rest),
            _ => {
                paths::is_expendable(&name)
                    || !is_strict && FORMERLY_LOCAL.split(' ').any(|top| file.starts_with(top))
            }
        };
        if is_expendable
            || tree::is_below(file, &self.matching.ignored)
            || is_transient(file)
            || is_of_server(file)
            || is_outgoing_mail(file)
        {
            return None;
        }
        let addition = self.addition(tree::parent(file)).unwrap_or(Addition {
            path: file.to_owned(),
            is_data: false,
        });
        let is_copied = tree::is_below(file, &self.matching.files);
        (!is_copied || is_strict && addition.is_data).then_some(addition)
    }

    /// Whether the standby needs a `file` that the application has read, and does not get it. Of a required path, only the presence is checked.
    pub fn misses_read(&self, file: &Path) -> bool {
        self.of_write(file).is_some() && !tree::is_below(file, &self.matching.files)
    }

    /// Whether a failover may lose a written `file` only because of its name. The application still needs its directory.
    pub fn is_scratch(&self, file: &Path) -> bool {
        self.matching.follows
            && self.is_open(file)
            && !is_outgoing_mail(file)
            && self.of_write(file).is_none()
    }

    /// The largest directory around `directory` that holds nothing else of the module or of other programs.
    pub fn addition(&self, directory: &Path) -> Option<Addition> {
        if is_common_directory(directory)
            || is_of_server(directory)
            || self.replicated.iter().any(|it| it.starts_with(directory))
        {
            return None;
        }
        let is_common = |path: &Path| {
            ["/", "/media", "/mnt", "/var"]
                .iter()
                .any(|it| tree::parent(path) == Path::new(it))
        };
        let may_grow = !["/etc", "/usr"].iter().any(|it| directory.starts_with(it));
        let parents = directory
            .ancestors()
            .skip(1)
            .take_while(|it| may_grow && !is_shared(it) && !is_common(it) && !self.has_part_of(it));
        Some(Addition {
            path: parents.last().unwrap_or(directory).to_owned(),
            is_data: true,
        })
    }
}

#[test]
fn a_write_outside_the_mirror_names_the_option_that_protects_it() {
    let text = r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/shares/office"/></rfs>
        <match follow="on"><file path="/etc/shop"/><file path="/etc/shop.conf"/><file path="/opt/shop"/><ignore path="/srv/scratch"/></match></service></safe>"#;
    let mut coverage = Coverage::of(&Configuration::parse(text).unwrap().0);
    let option = |coverage: &Coverage, file| {
        coverage
            .of_write(Path::new(file))
            .map(|it| it.option())
            .unwrap_or_default()
    };
    for (file, expected) in [
        (
            "/srv/shares/new scans/2027/a.pdf",
            "--dir '/srv/shares/new scans'",
        ),
        ("/var/lib/wiki/data/pages/start.txt", "--dir /var/lib/wiki"),
        ("/var/cache/print/job.cache", "--dir /var/cache/print"),
        ("/etc/shop/users", "--dir /etc/shop"),
        ("/opt/shop/uploads/1/a", "--dir /opt/shop/uploads"),
        ("/data/shop/a/b", "--dir /data/shop"),
        ("/mnt/disk/shop/a", "--dir /mnt/disk/shop"),
        ("/srv/orders/out/1.xml", "--dir /srv/orders"),
        ("/srv/exports/check-out-17.pdf", "--dir /srv/exports"),
        ("/srv/exports/run-42.csv", "--dir /srv/exports"),
        ("/srv/exports/log-cabin.jpg", "--dir /srv/exports"),
        ("/srv/exports/access_log.2027-01-03.txt", ""),
        ("/srv/exports/a.LOG-20270103.gz", ""),
        ("/srv/exports/nohup.out", ""),
        ("/root/.flows/a", "--dir /root/.flows"),
        ("/home/scanner/a", "--dir /home/scanner"),
        ("/var/lib/misc/leases", "--file /var/lib/misc/leases"),
        ("/etc/shop.conf", ""),
        ("/srv/shares/office/a", ""),
        ("/srv/scratch/a", ""),
        ("/opt/shop/logs/today", ""),
        ("/opt/shop/__pycache__/a.pyc", ""),
        ("/var/cache/fontconfig/a", ""),
        ("/var/lib/shop/.psql_history", ""),
        ("/var/spool/exim4/db/retry", ""),
    ] {
        assert_eq!(option(&coverage, file), expected, "{file}");
    }
    coverage.matching.follows = false;
    for file in ["/var/cache/print/job.cache", "/etc/shop/users"] {
        assert_eq!(option(&coverage, file), "", "{file}");
    }
}
