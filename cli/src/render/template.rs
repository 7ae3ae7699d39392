//! Results of `module new`, for people.

use api::plan::Line;
use module::template::{Template, Word};
use std::path::Path;

/// The templates with their words.
pub(crate) fn list(templates: &[Template]) -> String {
    let mut text = String::new();
    for template in templates {
        text.push_str(&format!("{}: {}\n", template.name, template.about()));
        for word in template.words() {
            text.push_str(&line(&word));
        }
    }
    text + "\nskcli module new NAME --template TEMPLATE --set KEY=VALUE KEY=VALUE\n"
}

fn line(word: &Word) -> String {
    let default = if word.is_needed() {
        "required".to_owned()
    } else {
        word.shown_default()
    };
    format!("  {:<10}{default:<18}{}\n", word.name, word.meaning)
}

/// The step of `module new --dry-run`.
pub(crate) fn step(directory: &Path, files: &[&str]) -> Line {
    Line::step(format!("{} with {}", directory.display(), files.join(" ")))
}

/// A module that was written, and the next two commands.
pub(crate) fn made(directory: &Path, files: &[&str], next: &[String; 2]) -> String {
    let [prepare, install] = next;
    let place = if cfg!(windows) {
        "this computer"
    } else {
        "one of them"
    };
    format!(
        "{} is a module: {}\nnext, on each server:  {prepare}\nnext, on {place}:  {install}\n",
        directory.display(),
        files.join(" ")
    )
}
