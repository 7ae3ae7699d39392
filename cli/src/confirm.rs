//! The question before a change that is costly or cannot be undone.

use crate::args::cluster::Sure;
use crate::failure::Failure;
use std::io::{self, BufRead, IsTerminal, Write};

/// The operator must type this word.
const WORD: &str = "yes";

/// Shows the plan and asks the operator, unless the command has `--yes`. Any answer but "yes" is a failure.
pub(crate) fn confirm(plan: &[String], sure: &Sure) -> Result<(), Failure> {
    if sure.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            format!(
                "this cannot be undone, and there is no terminal for the confirmation: {}",
                plan.join("; ")
            ),
            "repeat the command with --yes",
        ));
    }
    require_yes(
        plan,
        &format!("this cannot be undone; type {WORD} to continue: "),
    )
}

/// Asks whether to carry out a plan that was just shown.
pub(crate) fn approve() -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "nothing was changed, because there is no terminal for the confirmation",
            "repeat the command with --yes",
        ));
    }
    require_yes(&[], &format!("type {WORD} to continue: "))
}

/// Offers a further step. False without a terminal.
pub(crate) fn offer(question: &str) -> bool {
    io::stdin().is_terminal()
        && require_yes(
            &[],
            &format!("{question} type {WORD}, or press Enter to skip it: "),
        )
        .is_ok()
}

fn require_yes(plan: &[String], question: &str) -> Result<(), Failure> {
    let typed = ask(plan, question).map_err(Failure::io("prompt on", "the terminal"))?;
    if typed.trim() == WORD {
        Ok(())
    } else {
        Err(Failure::usage("nothing was done", ""))
    }
}

fn ask(plan: &[String], question: &str) -> io::Result<String> {
    let mut out = io::stderr().lock();
    for line in plan {
        writeln!(out, "{}", crate::render::clean(line))?;
    }
    write!(out, "{question}")?;
    out.flush()?;
    let mut typed = String::new();
    io::stdin().lock().read_line(&mut typed)?;
    Ok(typed)
}
