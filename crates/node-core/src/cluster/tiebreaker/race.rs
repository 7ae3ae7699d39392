//! Judges the race for one name, by which a store must show that it picks one winner.

use api::peer::v1::Raced;

/// What one server did with the name, and what it read when all attempts were over.
#[derive(Clone, Copy)]
pub struct Runner<'a> {
    /// Its name.
    pub server: &'a str,
    /// The contents of the attempts that the store has accepted.
    pub created: &'a Raced,
    /// The content that it has read; none if it found no such name.
    pub read: &'a Raced,
}

/// Why a store cannot break ties.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Foul {
    /// Both servers could take the vote.
    #[error(
        "the store let two attempts create the same name, so both servers could take over at the same time"
    )]
    TwoWinners,
    /// Neither could.
    #[error("the store refused every attempt to create a new name")]
    NoWinner,
    /// They look at different places, or the store replicates later.
    #[error("{server} does not read what the winner of a name has written")]
    NotShared {
        /// The server that reads something else, or nothing.
        server: String,
    },
    /// Nothing is proved.
    #[error("on {server}: {failure}")]
    Failed {
        /// The server that got no answer.
        server: String,
        /// The error of the store.
        failure: String,
    },
}

/// A loser may get an error instead of a refusal, as some stores answer a conflict that way.
///
/// # Errors
/// The name does not have exactly one winner, whose content both servers read.
pub fn judge(runners: [Runner<'_>; 2]) -> Result<(), Foul> {
    let failed = |server: &str, raced: &Raced| {
        let (server, failure) = (server.to_owned(), raced.failure.clone()?);
        Some(Foul::Failed { server, failure })
    };
    let mut winners = runners.iter().flat_map(|each| &each.created.contents);
    let Some(winner) = winners.next() else {
        let failure = runners
            .iter()
            .find_map(|each| failed(each.server, each.created));
        return Err(failure.unwrap_or(Foul::NoWinner));
    };
    if winners.next().is_some() {
        return Err(Foul::TwoWinners);
    }
    for each in runners {
        if each.read.contents != std::slice::from_ref(winner) {
            let server = each.server.to_owned();
            return Err(failed(each.server, each.read).unwrap_or(Foul::NotShared { server }));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each argument has the contents, separated by blanks; "!" is an error.
    fn judged(created: [&str; 2], read: [&str; 2]) -> String {
        let raced = |words: &str| Raced {
            contents: words
                .split_whitespace()
                .filter(|word| *word != "!")
                .map(str::to_owned)
                .collect(),
            failure: words.contains('!').then(|| "status 500".to_owned()),
        };
        let (created, read) = (created.map(raced), read.map(raced));
        let runner = |index: usize| Runner {
            server: ["s1", "s2"][index],
            created: &created[index],
            read: &read[index],
        };
        judge([runner(0), runner(1)]).map_or_else(|foul| foul.to_string(), |()| "good".to_owned())
    }

    #[test]
    fn a_name_needs_one_winner_whom_both_read() {
        for (created, read, expected) in [
            (["a", ""], ["a", "a"], "good"),
            (["!", "b"], ["b", "b"], "good"),
            (["a", "b"], ["b", "b"], "the store let two"),
            (["a c", ""], ["a", "a"], "the store let two"),
            (["", ""], ["", ""], "the store refused every"),
            (["", "!"], ["b", "b"], "on s2: status 500"),
            (["a", ""], ["a", ""], "s2 does not read"),
            // The attempt that got an error has replaced the winner.
            (["a", "!"], ["b", "b"], "s1 does not read"),
            (["a", ""], ["!", "a"], "on s1: status 500"),
        ] {
            let said = judged(created, read);
            assert!(said.starts_with(expected), "{created:?} {read:?}: {said}");
        }
    }
}
