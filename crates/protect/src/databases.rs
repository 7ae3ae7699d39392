//! The databases that Sidekick knows, and whether one of them holds data of users.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use module::REDIS_REMEDY;
use module::template::Family;
use serde::{Deserialize, Serialize};

use crate::processes::{self, Process};
use crate::{Error, Result, tree};

/// PostgreSQL numbers the databases and tables of users from here on.
const FIRST_USER_OID: u32 = 16384;
/// A Redis snapshot without keys is smaller.
const EMPTY_SNAPSHOT_BYTES_MAX: u64 = 512;
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Database {
    /// Its unit in Debian and in the RHEL family.
    units: [&'static str; 2],
    /// The names of its processes, whose working directory is the data directory.
    programs: &'static [&'static str],
    /// Where the distributions keep its data. `*` is any name.
    places: &'static [&'static str],
    /// For `<tcp>`.
    pub(crate) protocol: &'static str,
    /// What a client sends to get a response without a login. It is empty if the server speaks first.
    request: &'static [u8],
    /// It syncs each commit, so `cache="writebehind"` loses none.
    pub(crate) syncs: bool,
}

pub(crate) const KNOWN: [Database; 4] = [
    Database {
        units: ["postgresql"; 2],
        programs: &["postgres", "postmaster"],
        places: &[
            "var/lib/postgresql/*/*",
            "var/lib/pgsql/data",
            "var/lib/pgsql/*/data",
        ],
        protocol: "postgresql",
        // GSSENCRequest
        request: b"\0\0\0\x08\x04\xd2\x16\x30",
        syncs: true,
    },
    Database {
        units: ["mariadb"; 2],
        programs: &["mariadbd", "mysqld"],
        places: &["var/lib/mysql", "var/lib/mariadb"],
        protocol: "mysql",
        request: b"",
        syncs: true,
    },
    Database {
        units: ["redis-server", "redis"],
        programs: &["redis-server", "valkey-server"],
        places: &["var/lib/redis"],
        protocol: "redis",
        request: b"PING\r\n",
        syncs: false,
    },
    Database {
        units: ["firebird3.0", "firebird"],
        programs: &[],
        places: &["var/lib/firebird/*/data", "var/lib/firebird/data"],
        protocol: "firebird",
        // op_disconnect
        request: b"\0\0\0\x06",
        syncs: false,
    },
];

impl Database {
    /// Whether it neither responds at `address` nor closes the connection.
    pub(crate) fn is_silent(&self, address: SocketAddr) -> bool {
        let exchange = || {
            let mut stream = TcpStream::connect_timeout(&address, QUERY_TIMEOUT)?;
            stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
            stream.write_all(self.request)?;
            stream.read(&mut [0; 1024])
        };
        exchange().is_err_and(|error| crate::profile::is_timeout(&error))
    }
}

pub(crate) fn of(process: &Process) -> Option<&'static Database> {
    KNOWN
        .iter()
        .find(|it| it.programs.contains(&process.name.as_str()))
}

/// Whether a configuration file or command line lets a database acknowledge a commit that it has written but not synced.
pub(crate) fn skips_syncs(text: &str) -> bool {
    text.lines().any(|line| {
        let line = line
            .split('#')
            .next()
            .unwrap_or_default()
            .to_lowercase()
            .replace('-', "_");
        let words = Vec::from_iter(
            line.split(|it: char| it.is_whitespace() || "='\"".contains(it))
                .filter(|it| !it.is_empty()),
        );
        words.windows(2).any(|it| {
            match it[0].trim_start_matches('_').trim_start_matches("loose_") {
                "innodb_flush_log_at_trx_commit" => ["0", "2"].contains(&it[1]),
                "fsync" | "synchronous_commit" => ["off", "false", "no", "0"].contains(&it[1]),
                _ => false,
            }
        })
    })
}

/// Whether `directory` belongs to a known database, and has more than its installation creates.
pub(crate) fn has_user_data(directory: &Path) -> bool {
    let below = |pattern| expand(directory, pattern).into_iter();
    if directory.join("PG_VERSION").exists() {
        return below("base/*")
            .chain(below("base/*/*"))
            .chain(below("pg_tblspc/*"))
            .any(|it| {
                tree::name(&it)
                    .parse()
                    .is_ok_and(|oid: u32| oid >= FIRST_USER_OID)
            });
    }
    if directory.join("ibdata1").exists() {
        let is_system = |name: &str| {
            ["mysql", "performance_schema", "sys"].contains(&name) || name.starts_with(['#', '.'])
        };
        return below("*/*")
            .any(|it| !is_system(tree::name(tree::parent(&it))) && !it.ends_with("test/db.opt"));
    }
    below("*").chain(below("appendonlydir/*")).any(|path| {
        let size = fs::metadata(&path).map_or(0, |it| it.len());
        match path.extension().and_then(|it| it.to_str()) {
            Some("aof" | "fdb") => size > 0,
            // Keys follow the opcodes SELECTDB and RESIZEDB.
            Some("rdb") => {
                size > EMPTY_SNAPSHOT_BYTES_MAX
                    || fs::read(&path)
                        .is_ok_and(|it| it.windows(3).any(|it| matches!(it, [0xfe, 0..16, 0xfb])))
            }
            _ => false,
        }
    })
}

fn expand(top: &Path, pattern: &str) -> Vec<PathBuf> {
    pattern
        .split('/')
        .fold(vec![top.to_owned()], |paths, part| {
            paths
                .iter()
                .flat_map(|it| {
                    if part == "*" {
                        tree::children(it)
                    } else {
                        vec![it.join(part)]
                    }
                })
                .collect()
        })
}

/// Redis may have its keys in memory alone. One that asks for a password was configured by somebody, and counts too.
pub(crate) fn redis_has_keys(process: &Process) -> bool {
    if of(process).is_none_or(|it| it.protocol != "redis") {
        return false;
    }
    let query = |address| {
        let (mut stream, mut response) = (
            TcpStream::connect_timeout(&address, QUERY_TIMEOUT)?,
            String::new(),
        );
        stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
        stream.write_all(b"INFO keyspace\r\nQUIT\r\n")?;
        stream
            .take(4096)
            .read_to_string(&mut response)
            .map(|_| response)
    };
    processes::listeners([process]).first().is_some_and(|it| {
        query(it.0).map_or(true, |it| it.contains("keys=") || it.starts_with('-'))
    })
}

/// Whether a process with this name is a Redis server.
pub fn is_redis(program: &str) -> bool {
    KNOWN
        .iter()
        .any(|it| it.protocol == "redis" && it.programs.contains(&program))
}

/// The name of the program, if `command` starts Redis with neither an append-only file nor a configuration file that could ask for one.
pub(crate) fn redis_without_log<'a>(command: &[&'a str]) -> Option<&'a str> {
    let words = command.iter().flat_map(|word| word.split_whitespace());
    let words = words.map(|word| word.trim_matches(['"', '\'']));
    let mut words = words.skip_while(|word| !is_redis(tree::name(Path::new(word))));
    let (program, arguments) = (tree::name(Path::new(words.next()?)), Vec::from_iter(words));
    let has_file = arguments
        .first()
        .is_some_and(|first| !first.starts_with("--"));
    let has_log = arguments
        .array_windows()
        .any(|[name, value]| *name == "--appendonly" && *value != "no");
    (!has_file && !has_log).then_some(program)
}

#[test]
fn regression_a_container_of_redis_is_judged_by_its_command() {
    for (command, expected) in [
        (&["docker-entrypoint.sh", "redis-server"][..], true),
        (
            &["sh", "-c", "exec /bin/redis-server --requirepass \"$KEY\""],
            true,
        ),
        (&["redis-server", "--appendonly", "no"], true),
        (&["redis-server", "--save", "", "--appendonly yes"], false),
        (&["redis-server", "/etc/redis.conf"], false),
        (&["nginx"], false),
    ] {
        assert_eq!(
            redis_without_log(command).is_some(),
            expected,
            "{command:?}"
        );
    }
}

/// The risk of a Redis without an append-only file. Fails if the restart itself could lose its keys.
pub(crate) fn redis_risk(process: &Process) -> Result<Option<String>> {
    let (unit, directory) = (&process.unit, process.link("cwd").unwrap_or_default());
    if process
        .written()
        .iter()
        .any(|it| tree::name(&it.0).ends_with(".aof"))
    {
        return Ok(None);
    }
    if !tree::children(&directory)
        .iter()
        .any(|it| tree::name(it).ends_with(".rdb"))
        && redis_has_keys(process)
    {
        return Err(Error::new(
            format!("{unit} has saved no snapshot, so its restart could lose all keys"),
            REDIS_REMEDY,
        ));
    }
    Ok(Some(format!(
        "{unit} keeps new keys in memory, so a failover loses those since its last snapshot, as does a restart with `save \"\"`; first run: {REDIS_REMEDY}"
    )))
}

/// Fails if one of `units` is a database that holds data of users.
pub fn require_unused(root: &Path, units: &[String]) -> Result<()> {
    for database in KNOWN
        .iter()
        .filter(|it| units.iter().any(|unit| it.units.contains(&unit.as_str())))
    {
        // A daemon below another root does not own the machine.
        let mut running = if root == Path::new("/") {
            processes::all()
        } else {
            Vec::new()
        };
        running.retain(|it| {
            of(it).is_some_and(|it| it.units == database.units)
                && !it.unit.is_empty()
                && !module::is_system_unit(&it.unit)
        });
        let usual = database.places.iter().flat_map(|it| expand(root, it));
        let places =
            BTreeSet::from_iter(usual.chain(running.iter().filter_map(|it| it.link("cwd"))));
        let found = places
            .iter()
            .find(|it| has_user_data(it))
            .map(|it| it.display().to_string());
        let in_memory = || {
            running
                .iter()
                .any(redis_has_keys)
                .then(|| "memory".to_owned())
        };
        if let Some(place) = found.or_else(in_memory) {
            let unit = database.units[usize::from(Family::local() == Family::Rhel)];
            return Err(Error::new(
                format!("{unit} has data in {place}, which a template would not serve"),
                format!("skcli protect {unit} --address ADDRESS"),
            ));
        }
    }
    Ok(())
}

/// Looks for data that a template would hide or change.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct FindExisting {
    /// The replicated directories.
    pub directories: Vec<PathBuf>,
    /// What the template creates in them. The first two names mark a directory as its own.
    pub creates: Vec<String>,
    /// The units that it replaces.
    pub units: Vec<String>,
}

/// The result of [`FindExisting`].
#[derive(Serialize, Deserialize)]
pub struct Existing {
    /// The data of the template is there, so it would not start empty.
    pub has_own_data: bool,
    /// Other data.
    pub conflict: Option<Error>,
}

impl FindExisting {
    pub(crate) fn run(self, root: &Path) -> Result<Existing> {
        let is_database = |it: &&Path| {
            ["PG_VERSION", "ibdata1"]
                .iter()
                .any(|name| it.join(name).exists())
        };
        let is_expected = |name: &str| {
            name == "lost+found"
                || name.starts_with('.')
                || self
                    .creates
                    .iter()
                    .any(|it| it == name.trim_end_matches(".new"))
        };
        let foreign = self.directories.iter().find_map(|directory| {
            let inside = tree::children(directory)
                .into_iter()
                .find(|it| !is_expected(tree::name(it)));
            inside.or_else(|| directory.ancestors().find(is_database).map(Path::to_owned))
        });
        let foreign = foreign.map(|it| {
            Error::new(
                format!(
                    "{} is not a file of this template, which would start empty beside it",
                    it.display()
                ),
                "skcli protect UNIT --address ADDRESS",
            )
        });
        Ok(Existing {
            has_own_data: self.directories.iter().any(|directory| {
                self.creates
                    .iter()
                    .take(2)
                    .all(|name| directory.join(name).exists())
            }),
            conflict: require_unused(root, &self.units).err().or(foreign),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_skip_the_sync_of_a_commit_are_recognized() {
        for text in [
            "innodb_flush_log_at_trx_commit = 2",
            "mysqld --innodb-flush-log-at-trx-commit=0",
            "fsync = 'off' # fast",
        ] {
            assert!(skips_syncs(text), "{text}");
        }
        for text in [
            "innodb_flush_log_at_trx_commit=1",
            "#fsync = off",
            "synchronous_commit = local",
        ] {
            assert!(!skips_syncs(text), "{text}");
        }
    }

    #[test]
    fn a_fresh_installation_is_not_in_use() {
        let cases: [(&str, &[u8]); 5] = [
            ("PG_VERSION base/5/1259 base/16384/1259", b""),
            ("PG_VERSION base/5/1259 base/5/16390", b""),
            (
                "ibdata1 mysql/user.frm sys/db.opt test/db.opt shop/db.opt",
                b"",
            ),
            ("dump.rdb dump.rdb", b"REDIS0011\xfe\x00\xfb\x01\x00"),
            ("appendonlydir/a.aof appendonlydir/a.aof", b"*2"),
        ];
        for (files, content) in cases {
            let directory = tempfile::tempdir().unwrap();
            let (fresh, added) = files.rsplit_once(' ').unwrap();
            fresh
                .split(' ')
                .for_each(|it| tree::replace(&directory.path().join(it), b"").unwrap());
            assert!(!has_user_data(directory.path()), "{fresh}");
            tree::replace(&directory.path().join(added), content).unwrap();
            assert!(has_user_data(directory.path()), "{files}");
        }
    }

    #[test]
    fn a_template_conflicts_with_files_beside_it_and_a_database_around_it() {
        let root = tempfile::tempdir().unwrap();
        for file in [
            "own/data/a",
            "own/password",
            "other/data/a",
            "begun/password",
            "begun/data.new/a",
            "other/17/a",
            "cluster/PG_VERSION",
        ] {
            tree::replace(&root.path().join(file), b"").unwrap();
        }
        let find = |name| {
            let task = FindExisting {
                directories: vec![root.path().join(name)],
                creates: vec!["data".to_owned(), "password".to_owned()],
                units: Vec::new(),
            };
            task.run(root.path())
                .map(|it| (it.has_own_data, it.conflict.is_some()))
                .unwrap()
        };
        assert_eq!(
            ["own", "begun", "new", "other", "cluster/new"].map(find),
            [
                (true, false),
                (false, false),
                (false, false),
                (false, true),
                (false, true)
            ]
        );
    }
}
