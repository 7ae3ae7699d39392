//! The regression tests of PostgreSQL and SQLite. Only Debian's source packages have them. Both run as another user than root.

use crate::scenario::Arena;
use anyhow::Context as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(3600);

/// The server is Debian's, with its syncs. Its data stays, so that the copies are compared with it.
const POSTGRESQL: &str = r#"
    version=${tree##*/postgresql-}
    bin=/usr/lib/postgresql/${version%%-*}/bin
    cp -r "$tree/src/test/regress" postgresql
    cd postgresql
    cc -shared -fPIC -D_GNU_SOURCE -I"$($bin/pg_config --includedir-server)" regress.c -o regress.so
    cp $bin/../lib/autoinc.so $bin/../lib/refint.so .
    chown -R postgres .
    as() { setpriv --reuid postgres --regid postgres --clear-groups "$@"; }
    as $bin/initdb --no-locale -E UTF8 -D cluster >/dev/null
    as $bin/pg_ctl start -D cluster -l log -o "-k ''" >/dev/null
    trap 'as $bin/pg_ctl stop -D cluster >/dev/null' EXIT
    as $bin/../lib/pgxs/src/test/regress/pg_regress --bindir=$bin --dlpath="$PWD" --host=127.0.0.1 --schedule=parallel_schedule >said 2>&1 ||
        { tail -n 20 said; head -n 40 regression.diffs; exit 1; } >&2
    grep 'tests passed' said"#;

/// The test program is built in the tree of the sources, once. A test may fail on the mount only if it fails in a plain directory too.
const SQLITE: &str = r#"
    [ -x "$tree/testfixture" ] || (cd "$tree" && ./configure CFLAGS=-O1 && make testfixture) >/dev/null
    run() { setpriv --reuid daemon --regid daemon --clear-groups "$tree/testfixture" "$tree/test/$1.test" 2>&1 || true; }
    install -d -o daemon sqlite ../raw-sqlite
    (cd sqlite && run veryquick) >said
    summary=$(grep -ao '^[0-9]* errors out of [0-9]* tests' said) || { tail -n 20 said >&2; exit 1; }
    failed=$(sed -n 's/^!Failures on these tests://p' said)
    for test in $failed; do
        (cd ../raw-sqlite && run "${test%%-*}") | grep -aq "^! $test " || { grep -a "^! $test " said >&2; exit 1; }
    done
    echo "$summary${failed:+; a plain directory also fails$failed}""#;

/// One database and its tests.
#[derive(Debug, Clone, Copy)]
pub(super) enum Database {
    Postgresql,
    Sqlite,
}

impl Database {
    /// The source package, the packages that the tests need besides, and the script.
    fn parts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Database::Postgresql => (
                "postgresql",
                "postgresql and postgresql-server-dev-all",
                POSTGRESQL,
            ),
            Database::Sqlite => ("sqlite3", "tcl-dev", SQLITE),
        }
    }

    /// Its unpacked source package in `sources`, or what to type.
    pub(super) fn tree_in(self, sources: &Path) -> Result<PathBuf, String> {
        let (package, needed, _) = self.parts();
        let entries = fs::read_dir(sources).into_iter().flatten().flatten();
        entries
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(package))
            .filter_map(|entry| entry.path().canonicalize().ok())
            .find(|path| path.join("configure").is_file())
            .ok_or_else(|| {
                format!(
                    "{} has no unpacked sources of {package}; install {needed}, give apt a line deb-src, and type there: apt source {}",
                    sources.display(),
                    match self {
                        Database::Postgresql => "postgresql-$(ls /usr/lib/postgresql | tail -n 1)",
                        Database::Sqlite => package,
                    }
                )
            })
    }

    /// Runs the tests on the mount, and returns their summary.
    pub(super) fn test(self, arena: &Arena, tree: &Path) -> anyhow::Result<String> {
        let (package, needed, script) = self.parts();
        let said = arena
            .run_on_mount(&format!("tree='{}'{script}", tree.display()), DEADLINE)
            .with_context(|| format!("run the tests of {package}, which need {needed}"))?;
        Ok(format!("{package}: {}", said.trim().trim_end_matches('.')))
    }
}
