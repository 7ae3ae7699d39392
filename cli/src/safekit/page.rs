//! Goal: `docs/reference/safekit.md` says what the program does. Method: make its tables from the code and compare.
//! `UPDATE_TESTDATA=1` writes them into the page.

use super::table::{Answer, TABLE, Takes, Verb};
use crate::render::module::state_number;
use api::v1::ModuleState;
use std::path::Path;

/// `cells` as a row of a table. A bar would end its cell.
fn row(cells: &[String]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | ")).replace("|  |", "| |")
}

fn names(verb: &Verb) -> String {
    let names: Vec<String> = verb.old.iter().map(|old| format!("`{old}`")).collect();
    names.join(", ")
}

/// An argument in the old command and in the new one.
fn argument(takes: &Takes) -> (String, String) {
    let same = |word: &str| (format!(" {word}"), format!(" {word}"));
    match takes {
        Takes::Module => same("-m NAME"),
        Takes::Value(old, new, value) => (format!(" {old} {value}"), format!(" {new} {value}")),
        Takes::Flag(old, new) => (format!(" {old}"), format!(" {new}")),
        Takes::Always(old) => (format!(" {old}"), String::new()),
        Takes::File => same("FILE"),
        Takes::Class => same("CLASS"),
        Takes::Text => same("TEXT"),
        Takes::Not(..) | Takes::Placed | Takes::Everywhere => Default::default(),
    }
}

fn refused(takes: &Takes) -> Option<String> {
    match takes {
        Takes::Not(old, why) => Some(format!("`{old}`: {why}")),
        _ => None,
    }
}

fn running(verb: &Verb) -> Option<String> {
    let Answer::Runs(new, takes) = &verb.answer else {
        return None;
    };
    let (old, new) = takes.iter().map(argument).fold(
        (verb.old.join(" "), format!("skcli {new}")),
        |(old, new), (more_old, more_new)| (old + &more_old, new + &more_new),
    );
    let refused: Vec<String> = takes.iter().filter_map(refused).collect();
    let cells = [format!("`{old}`"), format!("`{new}`"), refused.join("; ")];
    Some(row(&cells))
}

fn typed_anew(verb: &Verb) -> Option<String> {
    match &verb.answer {
        Answer::Type(next, why) => Some(row(&[names(verb), format!("`{next}`"), (*why).into()])),
        Answer::Runs(..) | Answer::Needless(_) => None,
    }
}

fn needless(verb: &Verb) -> Option<String> {
    match &verb.answer {
        Answer::Needless(why) => Some(row(&[names(verb), why.replace('<', "\\<")])),
        Answer::Runs(..) | Answer::Type(..) => None,
    }
}

fn states() -> String {
    let states = [
        (ModuleState::Stop, "stopped"),
        (
            ModuleState::Wait,
            "waits, and `skcli module status` says for what",
        ),
        (
            ModuleState::Up,
            "the application of a farm or light module runs",
        ),
        (ModuleState::Alone, "primary, and no secondary is in sync"),
        (ModuleState::Prim, "primary, with a secondary in sync"),
        (ModuleState::Second, "secondary"),
        (ModuleState::Unknown, "the server does not respond"),
    ];
    let rows = states.map(|(state, meaning)| {
        row(&[
            state.word().into(),
            state_number(state).to_string(),
            meaning.into(),
        ])
    });
    rows.concat()
}

/// Replaces the rows of the first table below a heading.
fn with_rows(page: &str, heading: &str, rows: &str) -> String {
    let below = page.find(&format!("\n## {heading}\n")).unwrap();
    // The rows follow the line that separates them from the header.
    let first = below + page[below..].find("|---").unwrap();
    let first = first + page[first..].find('\n').unwrap() + 1;
    let count: usize = page[first..]
        .split_inclusive('\n')
        .take_while(|line| line.starts_with('|'))
        .map(str::len)
        .sum();
    format!("{}{rows}{}", &page[..first], &page[first + count..])
}

fn rows(of: impl Fn(&Verb) -> Option<String>) -> String {
    TABLE.iter().filter_map(of).collect()
}

#[test]
fn the_page_for_people_from_safekit_is_true() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/safekit.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let mut expected = page.clone();
    for (heading, rows) in [
        ("Commands that run as they are", rows(running)),
        ("Commands that you type differently", rows(typed_anew)),
        ("Commands that you no longer need", rows(needless)),
        ("States", states()),
    ] {
        expected = with_rows(&expected, heading, &rows);
    }
    if std::env::var_os("UPDATE_TESTDATA").is_some() {
        std::fs::write(&file, &expected).unwrap();
    } else {
        assert!(
            page == expected,
            "UPDATE_TESTDATA=1 cargo nextest run -p cli safekit writes the page anew"
        );
    }
}

/// The words of Sidekick on the page are those of the glossary.
#[test]
fn the_words_on_the_page_are_in_the_glossary() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let read = |name: &str| std::fs::read_to_string(docs.join(name)).unwrap();
    let (page, glossary) = (read("reference/safekit.md"), read("reference/glossary.md"));
    let words = page.split("\n## Words\n").nth(1).unwrap();
    let table = words.split("\n## ").next().unwrap().lines();
    let rows = table.filter(|line| line.starts_with('|')).skip(2);
    let mut count = 0;
    for row in rows {
        let word = row.split('|').nth(2).unwrap().trim();
        let is_defined = glossary.lines().any(|line| {
            let defined = line
                .strip_prefix("| ")
                .and_then(|line| line.split(" |").next());
            defined.is_some_and(|defined| defined.split(", ").any(|each| each == word))
        });
        assert!(is_defined, "\"{word}\" is not in the glossary");
        count += 1;
    }
    assert!(count > 5, "{count}");
}
