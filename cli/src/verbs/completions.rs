//! `skcli completions` and `skcli manual`: what a shell and `man` know of the command line.
//!
//! The script of a shell is the one that clap makes. That of bash, zsh and fish first calls this verb again with the words that are typed,
//! and offers the names that it prints, if any.

use crate::args::Args;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::render::clean;
use api::v1::{ClusterStateRequest, ModuleListRequest};
use clap::{Arg, CommandFactory};
use clap_complete::Shell;
use module::template::ALL;
use std::path::Path;
use std::time::Duration;

/// Somebody has pressed the tab key and waits.
const NAMES_DEADLINE: Duration = Duration::from_secs(2);

/// The line of clap's scripts for bash and zsh at which a completion begins.
const ENTRY: &str = "_skcli() {\n";

const BASH: &str = r#"    local name
    COMPREPLY=()
    while IFS= read -r name; do
        [[ $name != "$2"* ]] || COMPREPLY+=("$name")
    done < <("$1" completions bash -- "${COMP_WORDS[@]:0:COMP_CWORD}" 2>/dev/null)
    [[ ${#COMPREPLY[@]} == 0 ]] || return 0
"#;

const ZSH: &str = r#"    local -a names
    names=(${(f)"$("$words[1]" completions zsh -- "${(@)words[1,CURRENT-1]}" 2>/dev/null)"})
    compadd -a names && return 0
"#;

const FISH: &str = r#"function __fish_skcli_names
    set -l typed (commandline -opc)
    set -g __fish_skcli_found ($typed[1] completions fish -- $typed 2>/dev/null)
    set -q __fish_skcli_found[1]
end
complete -c skcli -n __fish_skcli_names -f -a '$__fish_skcli_found'
"#;

#[derive(Debug, PartialEq)]
enum Names {
    Modules,
    Members,
    Templates,
}

/// Prints the script, or else the names that may follow `typed`, one a line. `typed` begins with the program.
pub(crate) async fn completions(
    shell: Shell,
    typed: &[String],
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let text: String = match typed.split_first() {
        None => script(shell),
        Some((_program, words)) => {
            let asked = tokio::time::timeout(NAMES_DEADLINE, names(words, daemon)).await;
            let found = asked.map_err(|_| Failure::Silent {
                after: NAMES_DEADLINE,
            })??;
            found.iter().map(|name| clean(name) + "\n").collect()
        }
    };
    output.bytes(text.as_bytes()).map(|()| 0)
}

/// Writes a page for each verb into a directory that exists.
pub(crate) fn manual(directory: &Path) -> Result<u8, Failure> {
    clap_mangen::generate_to(Args::command(), directory)
        .map_err(Failure::io("write", directory))?;
    Ok(0)
}

fn script(shell: Shell) -> String {
    let mut bytes = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "skcli", &mut bytes);
    let script = String::from_utf8_lossy(&bytes);
    match shell {
        Shell::Bash => script.replacen(ENTRY, &format!("{ENTRY}{BASH}"), 1),
        Shell::Zsh => script.replacen(ENTRY, &format!("{ENTRY}{ZSH}"), 1),
        Shell::Fish => format!("{script}{FISH}"),
        _ => script.into_owned(),
    }
}

async fn names(words: &[String], daemon: &DaemonClient) -> Result<Vec<String>, Failure> {
    Ok(match awaited(words) {
        None => Vec::new(),
        Some(Names::Templates) => ALL.iter().map(|each| each.name.to_owned()).collect(),
        Some(Names::Modules) => {
            let reply = answer(0, daemon.module().await?.list(ModuleListRequest {})).await?;
            reply.modules.into_iter().map(|each| each.module).collect()
        }
        Some(Names::Members) => {
            let reply = answer(0, daemon.cluster().await?.state(ClusterStateRequest {})).await?;
            reply.members.into_iter().map(|each| each.name).collect()
        }
    })
}

/// The kind of name that the word after `words` is, if it names something that exists.
fn awaited(words: &[String]) -> Option<Names> {
    let mut root = Args::command();
    root.build();
    let mut verb = &root;
    let mut path: Vec<&str> = Vec::new();
    let mut option: Option<&Arg> = None;
    let mut positionals = 0;
    // bash makes three words of `--server=s1`.
    for word in words.iter().filter(|word| word.as_str() != "=") {
        if option.is_some() {
            option = None;
        } else if word.starts_with('-') {
            option = verb
                .get_arguments()
                .find(|each| each.get_action().takes_values() && is_called(each, word));
        } else if let Some(below) = verb.find_subcommand(word) {
            verb = below;
            path.push(below.get_name());
        } else {
            positionals += 1;
        }
    }
    let argument = option.or_else(|| verb.get_positionals().nth(positionals))?;
    // A positional argument goes by its placeholder, which is in capitals.
    let placeholder = argument.get_value_names().and_then(|all| all.first());
    let called = argument
        .get_long()
        .or(placeholder.map(|name| name.as_str()))?;
    match (path.as_slice(), called) {
        (["module", "new" | "install"], "NAME" | "module")
        | (["cluster", "init" | "join"], "server") => None,
        (_, "template") => Some(Names::Templates),
        (_, "module") | (["module" | "farm", _], "NAME") => Some(Names::Modules),
        (_, "server" | "servers" | "replaces" | "SERVER" | "MEMBER") => Some(Names::Members),
        _ => None,
    }
}

fn is_called(option: &Arg, word: &str) -> bool {
    match word.strip_prefix("--") {
        Some(long) => option.get_long() == Some(long),
        None => option
            .get_short()
            .is_some_and(|short| word == format!("-{short}")),
    }
}

#[cfg(test)]
mod tests {
    use super::{Names, Shell, awaited, script};

    #[test]
    fn the_place_of_a_word_says_which_names_complete_it() {
        for (typed, names) in [
            ("module swap", Some(Names::Modules)),
            ("--root /tmp module swap --dry-run", Some(Names::Modules)),
            ("module stop --wait 5", Some(Names::Modules)),
            ("module stop -m", Some(Names::Modules)),
            ("farm state", Some(Names::Modules)),
            ("module stop pg --server =", Some(Names::Members)),
            ("cluster remove", Some(Names::Members)),
            ("node drain", Some(Names::Members)),
            ("module new pg -t", Some(Names::Templates)),
            ("", None),
            ("module", None),
            ("module swap pg", None),
            ("module stop --wait", None),
            ("module install", None),
            ("module new", None),
            ("cluster init", None),
            ("cluster init demo --server", None),
        ] {
            let words: Vec<String> = typed.split_whitespace().map(str::to_owned).collect();
            assert_eq!(awaited(&words), names, "{typed}");
        }
    }

    #[test]
    fn three_shells_ask_for_names() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let question = format!("completions {shell} -- ");
            assert!(script(shell).contains(&question), "{shell}");
        }
    }
}
