//! Queries for dpkg and rpm.

pub(crate) mod manifest;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::Result;
use program::Program;

#[derive(Clone, Copy)]
pub(crate) enum Manager {
    Dpkg,
    Rpm,
    Unknown,
}

impl Manager {
    pub(crate) fn detect() -> Manager {
        match ["/etc/debian_version", "/usr/bin/rpm"].map(|it| Path::new(it).exists()) {
            [true, _] => Manager::Dpkg,
            [_, true] => Manager::Rpm,
            _ => Manager::Unknown,
        }
    }

    pub(crate) fn install_command(self) -> &'static str {
        match self {
            Manager::Dpkg | Manager::Unknown => "apt-get install",
            Manager::Rpm => "dnf install",
        }
    }

    /// The packages of each path that has any. Only a directory has several.
    pub(crate) fn owners(
        self,
        paths: &BTreeSet<PathBuf>,
    ) -> Result<BTreeMap<PathBuf, Vec<String>>> {
        match self {
            _ if paths.is_empty() => Ok(BTreeMap::new()),
            Manager::Dpkg => {
                // Older packages list /lib and /bin, which are links into /usr.
                let names = |path: &PathBuf| {
                    [
                        path.clone(),
                        Path::new("/").join(path.strip_prefix("/usr").unwrap_or(path)),
                    ]
                };
                let text = Program::new("dpkg-query", &["--search", "--"])
                    .args(paths.iter().flat_map(names))
                    .expecting(&[0, 1])
                    .run()?;
                let lines = text
                    .lines()
                    .filter(|it| !it.contains("diversion "))
                    .filter_map(|it| it.split_once(": "));
                let listed =
                    BTreeMap::from_iter(lines.map(|(packages, path)| (Path::new(path), packages)));
                let owner = |path| {
                    let packages = names(path)
                        .iter()
                        .find_map(|it| listed.get(it.as_path()).copied())?;
                    Some(Vec::from_iter(
                        packages
                            .split(", ")
                            .filter_map(|it| it.split(':').next())
                            .map(str::to_owned),
                    ))
                };
                Ok(paths
                    .iter()
                    .filter_map(|path| Some((path.clone(), owner(path)?)))
                    .collect())
            }
            Manager::Rpm => {
                let mut owners = BTreeMap::new();
                for path in paths {
                    let text = Program::new("rpm", &["-qf", "--qf", "%{NAME}\t", "--"])
                        .arg(path)
                        .expecting(&[0, 1])
                        .run()?;
                    owners.extend(text.rsplit_once('\t').map(|(names, _)| {
                        (path.clone(), names.split('\t').map(str::to_owned).collect())
                    }));
                }
                Ok(owners)
            }
            Manager::Unknown => Ok(BTreeMap::new()),
        }
    }

    /// The installed packages that are built from the same sources as `packages`.
    pub(crate) fn siblings(self, packages: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        let text = match self {
            Manager::Dpkg => Program::new(
                "dpkg-query",
                &["--show", "--showformat=${Package} ${source:Package}\n"],
            )
            .run()?,
            Manager::Rpm => {
                Program::new("rpm", &["-qa", "--qf", "%{NAME} %{SOURCERPM}\n"]).run()?
            }
            Manager::Unknown => String::new(),
        };
        let all = text.lines().filter_map(|it| it.split_once(' '));
        let sources = BTreeSet::from_iter(
            all.clone()
                .filter(|it| packages.contains(it.0))
                .map(|it| it.1),
        );
        Ok(all
            .filter(|it| sources.contains(it.1))
            .map(|it| it.0.to_owned())
            .collect())
    }

    pub(crate) fn files(self, package: &str) -> Result<Vec<PathBuf>> {
        let text = match self {
            Manager::Dpkg => {
                // The bare name is ambiguous if the package is installed for several architectures.
                let query = Program::new(
                    "dpkg-query",
                    &["--show", "--showformat=${binary:Package}\n", "--", package],
                );
                let names = query.expecting(&[0, 1]).run()?;
                if names.is_empty() {
                    return Ok(Vec::new());
                }
                let query = Program::new("dpkg-query", &["--listfiles", "--"]).args(names.lines());
                query.expecting(&[0, 1]).run()?
            }
            Manager::Rpm => Program::new("rpm", &["-ql", "--", package])
                .expecting(&[0, 1])
                .run()?,
            Manager::Unknown => String::new(),
        };
        Ok(text
            .lines()
            .filter(|it| it.starts_with('/'))
            .map(PathBuf::from)
            .collect())
    }

    /// The release series of those `packages` that are installed.
    pub(crate) fn versions(self, packages: &BTreeSet<String>) -> Result<BTreeMap<String, String>> {
        let query = match self {
            _ if packages.is_empty() => return Ok(BTreeMap::new()),
            Manager::Unknown => return Ok(BTreeMap::new()),
            // 1: a package is unknown.
            Manager::Dpkg => {
                const FORMAT: &str = "${db:Status-Status} ${Package} ${source:Upstream-Version}\n";
                Program::new("dpkg-query", &["--show", "--showformat", FORMAT, "--"])
                    .expecting(&[0, 1])
            }
            // Without -a, rpm exits alike for an unknown package and for a damaged database.
            Manager::Rpm => Program::new(
                "rpm",
                &["-qa", "--qf", "installed %{NAME} %{VERSION}\n", "--"],
            ),
        };
        let text = query.args(packages).run()?;
        let installed = text
            .lines()
            .filter_map(|it| it.strip_prefix("installed ")?.split_once(' '));
        Ok(installed
            .map(|(name, version)| (name.to_owned(), series(name, version)))
            .collect())
    }
}

/// The part of a version on which the format of the data may depend.
fn series(package: &str, version: &str) -> String {
    let parts = if is_postgresql_itself(package) { 1 } else { 2 };
    let upstream = version.split(['+', '~']).next().unwrap_or(version);
    Vec::from_iter(upstream.split('.').take(parts)).join(".")
}

/// `postgresql-17` and `postgresql16-server`, but not an extension such as `postgresql-17-pgvector`.
fn is_postgresql_itself(package: &str) -> bool {
    const PARTS: [&str; 11] = [
        "", "client", "common", "contrib", "jit", "libs", "llvmjit", "plperl", "plpython", "pltcl",
        "server",
    ];
    package.strip_prefix("postgresql").is_some_and(|rest| {
        rest.split(|it: char| !it.is_alphabetic())
            .all(|it| PARTS.contains(&it))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minor_update_stays_in_its_series() {
        assert_eq!(series("postgresql-17", "17.6"), "17");
        assert_eq!(series("postgresql16-server", "16.4"), "16");
        assert_eq!(series("postgresql-17-pgvector", "0.8.0"), "0.8");
        assert_eq!(series("postgresql-common", "248+deb12u1"), "248");
        assert_eq!(series("mariadb-server", "10.11.14"), "10.11");
    }
}
