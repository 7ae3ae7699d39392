//! Writes an addition into the configuration of a module, which keeps its comments and layout.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use consensus::state::Outline;
use module::{CONFIGURATION, Configuration, Package, Test};
use protect::application::Application;

use super::super::host_settings::require_tests;
use super::super::proposal::WHAT;
use crate::member::Member;
use crate::services::rpc::refusal::{Refusal, chain};

/// The package `old` with the parts of `found`, and without the `dropped` directories. `test` replaces its test.
pub(super) async fn extended(
    member: &Member,
    record: &Outline,
    old: &Package,
    found: &Application,
    dropped: &[PathBuf],
    test: Option<Option<Test>>,
) -> Result<Vec<u8>, Refusal> {
    for server in record.hosts().filter(|_| matches!(test, Some(Some(_)))) {
        require_tests(member, WHAT, server).await?;
    }
    let mut files = BTreeMap::from_iter(old.files());
    let text = files
        .get(CONFIGURATION)
        .and_then(|bytes| module::text_of(bytes));
    let (mut text, mut dropped) = (text.unwrap_or_default().to_string(), dropped.to_vec());
    // A full module needs the room first, and one with a single directory needs its successor first.
    dropped.retain(|directory| {
        let rest = without_directory(&text, directory);
        rest.map(|rest| text = rest).is_none()
    });
    text = edit(&text, old.configuration(), found.clone(), test)
        .ok_or_else(|| Refusal::failed(WHAT, "the configuration has no <service> with content"))?;
    for directory in &dropped {
        text = without_directory(&text, directory).ok_or_else(|| {
            let why = format!("{} cannot run without {}", record.name, directory.display());
            Refusal::invalid(WHAT, why).next(format!("skcli unprotect {} --dry-run", record.name))
        })?;
    }
    let text = module::declared_as_utf8(&text);
    files.insert(CONFIGURATION, text.as_bytes());
    Package::pack_files(&files)
        .map_err(|error| Refusal::invalid(WHAT, chain(error)).next("skcli module add --help"))
}

/// `None` if the rest is no valid configuration. A macro may stand for the path, so the parser tells which element has it.
fn without_directory(text: &str, directory: &Path) -> Option<String> {
    module::without_each(text, "replicated").find(|rest| {
        Configuration::parse(rest).is_ok_and(|(parsed, _)| {
            let left = parsed.rfs.directories;
            !left.is_empty() && left.iter().all(|path| path != directory)
        })
    })
}

fn edit(
    text: &str,
    old: &Configuration,
    mut found: Application,
    test: Option<Option<Test>>,
) -> Option<String> {
    let mut text = text.to_owned();
    // `protect` has chosen this mode because all data was in a database.
    if !found.replicated.is_empty() && !found.is_write_behind && old.matching.follows {
        text = text.replace(r#"<rfs cache="writebehind""#, "<rfs");
    }
    if let Some(test) = test {
        (text, found.test) = (module::without(&text, "test"), test);
    }
    found.units.retain(|unit| !old.units.names.contains(unit));
    found.matching.accounts = &found.matching.accounts - &old.matching.accounts;
    found.matching.packages = &found.matching.packages - &old.matching.packages;
    // As in `protect`, a database starts before the units that may use it.
    let starts_first = !found.protocols.is_empty() && !old.units.is_empty();
    for (section, mut elements) in found.elements(old.addresses().first().copied()) {
        let is_before = section == "systemd" && starts_first;
        if is_before {
            elements.reverse();
        }
        for element in elements {
            text = match is_before {
                true => module::prepend(&text, "unit", &element)?,
                false => module::append(&text, section, &element)?,
            };
        }
    }
    if let Some(compose) = found.compose_element() {
        text = module::replace(&text, "compose", &compose)
            .or_else(|| module::prepend(&text, "rfs", &compose))?;
    }
    Some(module::define_literals(text))
}

#[test]
fn a_database_goes_before_the_units_and_a_test_replaces_the_former_one() {
    let test = |with: &str| Test {
        with: with.to_owned(),
        expected: String::new(),
    };
    let shop = Application {
        units: vec!["shop.service".to_owned()],
        replicated: [("/srv/shop".into(), String::new())].into(),
        test: Some(test("false")),
        ..Application::default()
    };
    let database = Application {
        units: vec!["db.socket".to_owned(), "db.service".to_owned()],
        replicated: [("/srv/db".into(), String::new())].into(),
        listeners: [("127.0.0.1:3306".parse().unwrap(), true)].into(),
        protocols: [(3306, "mysql".to_owned())].into(),
        ..Application::default()
    };
    let read = |text: &str| Configuration::parse(text).unwrap().0;
    let text = shop.configuration(None);
    let text = edit(&text, &read(&text), database, Some(Some(test("true")))).unwrap();
    let new = read(&text);
    assert_eq!(new.units.names, ["db.socket", "db.service", "shop.service"]);
    assert_eq!(
        (new.rfs.directories.len(), new.test()),
        (2, Some(&test("true")))
    );
    assert!(text.contains("mysql_3306"));
    let text = edit(&text, &new, Application::default(), Some(None)).unwrap();
    assert_eq!(read(&text).test(), None);
}

#[test]
fn projects_join_units_and_other_projects() {
    let shop = Application {
        units: vec!["shop.service".to_owned()],
        replicated: [("/srv/shop".into(), String::new())].into(),
        ..Application::default()
    };
    let read = |text: &str| Configuration::parse(text).unwrap().0;
    let mut text = shop.configuration(None);
    for (projects, directory) in [("wiki", "/srv/record"), ("proxy wiki", "/srv/certificates")] {
        let found = Application {
            compose: Some(module::Compose {
                engine: module::Engine::Docker,
                projects: projects.split(' ').map(str::to_owned).collect(),
                directory: "/srv/record".into(),
            }),
            replicated: [(directory.into(), String::new())].into(),
            ..Application::default()
        };
        text = edit(&text, &read(&text), found.clone(), None).unwrap();
        assert_eq!(read(&text).compose, found.compose);
    }
    assert_eq!(read(&text).rfs.directories.len(), 3);
}

#[test]
fn a_directory_is_dropped_unless_the_module_needs_it() {
    let text = r#"<safe><macro name="OLD" value="/srv/old"/><service mode="mirror">
        <rfs><replicated dir="/srv/record"/><replicated dir="%OLD%"><notreplicated path="tmp"/></replicated><replicated dir="/srv/new"/></rfs>
        <compose engine="docker" projects="shop" dir="/srv/record"/></service></safe>"#;
    let rest = without_directory(text, Path::new("/srv/old")).unwrap();
    let left = Configuration::parse(&rest).unwrap().0.rfs.directories;
    assert_eq!(left, ["/srv/record", "/srv/new"].map(PathBuf::from));
    assert_eq!(without_directory(text, Path::new("/srv/record")), None);
}
