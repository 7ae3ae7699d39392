//! `docs/reference/module-words.md`.

use super::table::{Answer, Row, rows};
use super::trial::Trial;

const HEAD: &str = "\
# SafeKit settings in `userconfig.xml` and `cluster.xml`

Every element and attribute of SafeKit's modules, and what Sidekick does with it. [configuration.md](configuration.md) describes
those that work. A test generates this page by trying each setting with the value shown.

* **works**: same effect as in SafeKit.
* **notice**: accepted, but has no effect. `skcli module check` reports it.
* **refused**: the module is not installed.

An attribute has several rows if its values differ in support.
";

/// Words that have no meaning on Linux with one port and without NFS: the reason, the elements and their attributes.
const LEFT_OUT: &[(&str, &[&str], &[&str])] = &[
    (
        "Windows only",
        &["rfs"],
        &["iotimeout", "roflags", "allocthreshold", "nfsbox_options"],
    ),
    (
        "All traffic between servers uses one port",
        &["heart", "farm"],
        &["port"],
    ),
    (
        "Specific to SafeKit's transport and renamed directory",
        &["rfs"],
        &["mountoversuffix", "packetsize", "nbremconn"],
    ),
];

impl Answer {
    fn word(self) -> &'static str {
        match self {
            Answer::Works | Answer::Always(_) => "works",
            Answer::Notice => "notice",
            Answer::Refused => "refused",
        }
    }
}

/// The reason that the reader gives, without the word itself.
pub(super) fn reason(row: &Row) -> String {
    if let Answer::Always(why) = row.answer {
        return why.to_owned();
    }
    let text = match row.trial() {
        Trial::Works(remark) => remark.unwrap_or_default(),
        Trial::Notice(text) | Trial::Refused(text) => text,
        Trial::Same => String::new(),
    };
    why_in(&text).to_owned()
}

pub(super) fn why_in(notice: &str) -> &str {
    let parts = notice.split_once(" has no effect: ");
    parts.map_or(notice, |(_, why)| why)
}

/// How many words have each answer.
pub(super) fn summary() -> String {
    let count = |word: &str| rows().filter(|row| row.answer.word() == word).count();
    let all = rows().count();
    let part = |word| {
        let count = count(word);
        format!("{count} ({} %)", (count * 100 + all / 2) / all)
    };
    format!(
        "Of {all} settings, {} work, {} give a notice, and {} are refused.",
        part("works"),
        part("notice"),
        part("refused")
    )
}

/// The share among the words that can have a meaning here, and the list of the others.
fn summary_of_meaningful() -> String {
    let (mut list, mut meaningful) = (String::new(), rows().count());
    for (why, elements, attributes) in LEFT_OUT {
        let mut words = Vec::new();
        for row in rows().filter(|row| attributes.contains(&row.attribute)) {
            let element = row.path.trim_start_matches("service/");
            if elements.contains(&element) {
                assert_eq!(row.answer, Answer::Notice, "{row:?}");
                words.push(format!("`<{element} {}>`", row.attribute));
            }
        }
        meaningful -= words.len();
        list += &format!("* {why}: {}.\n", words.join(", "));
    }
    let working = rows().filter(|row| row.answer.word() == "works").count();
    let share = 100.0 * working as f64 / meaningful as f64;
    format!(
        "Of the {meaningful} settings that apply on Linux with one port, {working} ({share:.1} %) work. That count excludes:\n\n{list}"
    )
}

pub(super) fn line(words: &str, answer: Answer, reason: &str) -> String {
    let reason = reason.replace('|', "\\|").replace('<', "\\<");
    format!("| {words} | {} | {reason} |\n", answer.word()).replace("|  |", "| |")
}

/// An element and its attributes. Attributes with the answer of their element share its line.
fn lines(element: &Row) -> String {
    let why = reason(element);
    let mut words = format!("`<{}>`", element.path.rsplit('/').next().unwrap());
    let mut others = String::new();
    for row in rows().filter(|row| row.path == element.path && !row.attribute.is_empty()) {
        let reason = reason(&row);
        if element.answer != Answer::Works && row.answer == element.answer && reason == why {
            words += &format!(", `{}`", row.attribute);
        } else {
            let word = format!("`{}=\"{}\"`", row.attribute, row.value);
            others += &line(&word, row.answer, &reason);
        }
    }
    line(&words, element.answer, &why) + &others
}

pub(super) fn page() -> String {
    let mut page = HEAD.to_owned();
    let mut section = "";
    for element in rows().filter(|row| row.attribute.is_empty()) {
        let mut names = element.path.split('/');
        let (first, second) = (names.next().unwrap(), names.next());
        let name = second.unwrap_or(first);
        if name != section {
            section = name;
            page += &format!("\n## `<{name}>`\n\n| Setting | Support | Notes |\n|---|---|---|\n");
        }
        page += &lines(&element);
    }
    format!(
        "{page}\n{}\n\n{}{}",
        summary(),
        summary_of_meaningful(),
        super::cluster::section()
    )
}
