//! The commands about the third vote.

use super::{Script, Words, module};
use crate::state::command::{Rejoin, ReturnVote, SeizeVote, SetTiebreaker, TakeVote};
use crate::state::*;

impl Script {
    pub(super) fn pair_command(&self, words: &Words<'_>) -> Command {
        if words.at(0) == "tiebreaker" {
            let kinds = [
                TiebreakerKind::Store,
                TiebreakerKind::Switch,
                TiebreakerKind::Router,
            ];
            let kind = kinds
                .into_iter()
                .find(|kind| kind.to_string() == words.at(1));
            let tiebreaker = kind.map(|kind| Tiebreaker {
                kind,
                name: format!("the {kind}"),
                settings: "{}".to_owned(),
            });
            return Command::SetTiebreaker(SetTiebreaker { tiebreaker });
        }
        let server = self.id(words.at(1));
        let set_at = words
            .number("set_at")
            .unwrap_or(self.state.third_vote.set_at);
        let take = Round {
            incarnation: Incarnation(1),
            number: words.number("take").unwrap_or(1),
        };
        match words.at(0) {
            "take" => Command::TakeVote(TakeVote {
                server,
                take,
                set_at,
            }),
            "return" => Command::ReturnVote(ReturnVote {
                server,
                take,
                set_at,
                record: take.number,
            }),
            "seize" => Command::SeizeVote(SeizeVote {
                server,
                reason: words.plain[2..].join(" "),
            }),
            _ => Command::Rejoin(Rejoin {
                server,
                run: Incarnation(2),
                epoch: Epoch(words.number("epoch").unwrap_or(0)),
                without_own_writes: words.plain[2..].iter().map(|name| module(name)).collect(),
            }),
        }
    }
}
