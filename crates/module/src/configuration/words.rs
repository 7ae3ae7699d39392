//! Every word of SafeKit's `userconfig.xml`, and what becomes of it here.
//!
//! Goal: no word is ignored in silence, and `docs/reference/module-words.md` and `docs/userconfig.xsd` say what the reader does.
//! Method: `table` holds the names with the expected answer. `trial` gives one sample of each to the real reader. Reasons, allowed
//! words and forms of values come from the answers of the reader, so that nothing is written twice.
//! `UPDATE_TESTDATA=1 cargo nextest run -p module words` writes both files anew.

mod cluster;
mod forms;
mod page;
mod schema;
mod table;
mod trial;

use super::Configuration;
use std::path::{Path, PathBuf};
use std::process::Command;
use table::{Answer, OWN, rows};
use trial::{Trial, allowed_attributes, allowed_children};

fn document(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs")
        .join(name)
}

fn is_current(name: &str, expected: &str) {
    let file = document(name);
    if std::env::var_os("UPDATE_TESTDATA").is_some() {
        std::fs::write(&file, expected).unwrap();
    }
    assert!(
        std::fs::read_to_string(&file).unwrap_or_default() == expected,
        "UPDATE_TESTDATA=1 cargo nextest run -p module words writes docs/{name} anew"
    );
}

#[test]
fn the_page_of_words_is_true() {
    is_current("reference/module-words.md", &page::page());
    println!("{}", page::summary());
}

#[test]
fn the_schema_is_current() {
    is_current("userconfig.xsd", &schema::schema());
}

/// Goal: a file may tell an editor where the schema is.
#[test]
fn the_place_of_the_schema_is_accepted() {
    let note = schema::schema();
    let begin = note.find("<safe xmlns:xsi").unwrap();
    let safe = note[begin..].split(" -->").next().unwrap();
    let text = format!(
        "{safe}<service mode=\"mirror\"><rfs><replicated dir=\"/srv/a\"/></rfs></service></safe>"
    );
    let (_, notices) = Configuration::parse(&text).unwrap();
    assert_eq!(notices, []);
}

/// Goal: who follows the schema writes what the reader accepts, and the other way round.
#[test]
#[ignore = "needs the program xmllint"]
fn the_example_modules_follow_the_schema() {
    needs::programs(&["xmllint"]);
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = ["testbed/modules", "modules"].map(|folder| repository.join(folder));
    let modules = folders.iter().filter_map(|folder| folder.read_dir().ok());
    let files: Vec<PathBuf> = modules
        .flatten()
        .map(|module| module.unwrap().path().join("conf/userconfig.xml"))
        .filter(|file| file.exists())
        .collect();
    assert!(!files.is_empty());
    let mut xmllint = Command::new("xmllint");
    xmllint.args(["--nonet", "--noout", "--schema"]);
    xmllint.arg(document("userconfig.xsd")).args(&files);
    let output = xmllint.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}

#[test]
fn the_reader_does_with_each_word_what_the_table_says() {
    for row in rows() {
        let found = row.trial();
        let is_true = match row.answer {
            Answer::Works => matches!(found, Trial::Works(_)),
            Answer::Always(_) => matches!(found, Trial::Works(None) | Trial::Same),
            Answer::Notice => matches!(found, Trial::Notice(_)),
            Answer::Refused => matches!(found, Trial::Refused(_)),
        };
        assert!(is_true, "{row:?} gives {found:?}");
    }
}

/// Goal: a word that the reader learns gets its row.
#[test]
fn the_table_has_every_word_of_the_reader() {
    let sorted = |mut words: Vec<&'static str>| {
        words.sort_unstable();
        words.dedup();
        words
    };
    let elements =
        || rows().filter(|row| row.attribute.is_empty() && row.answer != Answer::Refused);
    for element in elements() {
        let path = element.path;
        let own = OWN.iter().filter(|(within, _)| *within == path);
        let attributes = rows()
            .filter(|row| row.path == path && !row.attribute.is_empty())
            .map(|row| row.attribute);
        let attributes = attributes.chain(own.map(|(_, name)| *name)).collect();
        assert_eq!(
            sorted(attributes),
            sorted(allowed_attributes(path)),
            "{path}"
        );
        let children = elements().filter_map(|row| row.path.strip_prefix(path)?.strip_prefix('/'));
        let children = children.filter(|rest| !rest.contains('/')).collect();
        assert_eq!(sorted(children), sorted(allowed_children(path)), "{path}");
    }
}
