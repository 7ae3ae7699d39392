//! Decides what the `wait` rules of `<failover>` mean for the role of a server.
//!
//! A server that must wait leaves the role to one that could take over at once. When there is none, it leads all the same, because users are
//! served as long as any server can. Only a module that starts without a primary, or without a path of `<tocheck>`, waits in any case,
//! until the condition ends.

use consensus::state::{Epoch, MirrorRecord, ServerId};

use super::planner::MayLead;

/// What the `wait` rules say at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitRules {
    /// None holds.
    Free,
    /// The module has just started, and the first looks have not ended.
    Deciding,
    /// One holds.
    Hold,
    /// A path of `<tocheck>` is missing. The application would start on an empty directory, and might make new data there.
    PathMissing,
}

/// The part that this server plays, as far as the rules care.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// The module is stopped here.
    Stopped,
    /// It has started and has no role yet.
    Waiting,
    /// A secondary whose scripts have ended.
    Following,
    /// The primary.
    Leading,
}

/// What this server knows of the other one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Successor {
    /// It has not answered yet, and may still do so.
    Unheard,
    /// It could take over at once.
    Ready,
    /// It could not, or does not answer.
    Unable,
}

/// The situation at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// This server.
    pub me: ServerId,
    /// The applied record.
    pub record: Option<&'a MirrorRecord>,
    /// The part that this server plays.
    pub part: Part,
    /// What its rules say.
    pub rules: WaitRules,
    /// The other server.
    pub successor: Successor,
}

/// What the `wait` rules of one module have meant for this server since its agent began.
#[derive(Clone, Copy, Debug, Default)]
pub struct WaitingRole {
    may_lead: MayLead,
    /// Since the module started here, it has been a secondary, or no `wait` rule has held at some moment.
    was_free: bool,
    /// The epoch at which this primary gives its role away.
    passes_on_at: Option<Epoch>,
}

impl WaitingRole {
    /// Follows the situation. True when this primary begins to give its role away. It does not change its mind when the application has
    /// stopped, although the checkers that look at the application have stopped with it.
    pub fn look(&mut self, now: &Situation<'_>) -> bool {
        let is_free = now.rules == WaitRules::Free || now.part == Part::Following;
        self.was_free = now.part != Part::Stopped && (self.was_free || is_free);
        let epoch = now.record.map(|record| record.epoch);
        let goes_on = self.passes_on_at == epoch && now.has_successor();
        self.passes_on_at = self.passes_on_at.filter(|_| goes_on);
        self.may_lead = self.decide(now);
        let begins = now.part == Part::Leading
            && self.may_lead == MayLead::No
            && self.passes_on_at.is_none();
        if begins {
            self.passes_on_at = epoch;
        }
        begins
    }

    /// What the rules say about leading, as of the last look.
    pub fn may_lead(&self) -> MayLead {
        self.may_lead
    }

    /// True while this server gives its role away.
    pub fn is_passing_on(&self) -> bool {
        self.passes_on_at.is_some()
    }

    fn decide(&self, now: &Situation<'_>) -> MayLead {
        let goes_on = self.was_free || now.part == Part::Leading;
        match now.rules {
            _ if self.passes_on_at.is_some() => MayLead::No,
            WaitRules::Free => MayLead::Yes,
            WaitRules::Hold | WaitRules::PathMissing if now.has_successor() => MayLead::No,
            WaitRules::Hold if now.is_only_hope() => MayLead::Yes,
            WaitRules::Hold | WaitRules::PathMissing | WaitRules::Deciding if goes_on => {
                MayLead::Yes
            }
            WaitRules::Hold | WaitRules::PathMissing | WaitRules::Deciding => MayLead::Undecided,
        }
    }
}

impl Situation<'_> {
    fn has_successor(&self) -> bool {
        self.successor == Successor::Ready
    }

    /// True when the record names this server, and nobody else can lead. After a reboot it would otherwise wait, and the other server
    /// would wait for it.
    fn is_only_hope(&self) -> bool {
        let mine = self.record.filter(|record| record.primary == Some(self.me));
        mine.is_some_and(|record| {
            self.successor == Successor::Unable || record.in_sync.iter().all(|one| *one == self.me)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);

    fn look(
        role: &mut WaitingRole,
        record: &MirrorRecord,
        part: Part,
        rules: WaitRules,
        successor: Successor,
    ) -> (MayLead, bool) {
        let begins = role.look(&Situation {
            me: ME,
            record: Some(record),
            part,
            rules,
            successor,
        });
        (role.may_lead(), begins)
    }

    /// Goal: a server that the record names leads after a reboot although a rule says `wait`, once it is sure that nobody else can. Otherwise
    /// the other one, which waits to be brought up to date, and this one would wait for each other.
    #[test]
    fn regression_the_only_hope_leads_after_a_reboot() {
        let (alone, both) = (record(7, Some(ME), &[ME]), record(7, Some(ME), &[ME, PEER]));
        let nobody = record(7, None, &[ME]);
        let table = [
            (
                &alone,
                WaitRules::Deciding,
                Successor::Unheard,
                MayLead::Undecided,
            ),
            (&alone, WaitRules::Hold, Successor::Unheard, MayLead::Yes),
            (
                &both,
                WaitRules::Hold,
                Successor::Unheard,
                MayLead::Undecided,
            ),
            (&both, WaitRules::Hold, Successor::Unable, MayLead::Yes),
            (&both, WaitRules::Hold, Successor::Ready, MayLead::No),
            // The module was started without a primary: it waits in any case.
            (
                &nobody,
                WaitRules::Hold,
                Successor::Unable,
                MayLead::Undecided,
            ),
        ];
        for (record, rules, successor, expected) in table {
            let mut role = WaitingRole::default();
            let found = look(&mut role, record, Part::Waiting, rules, successor);
            assert_eq!(found, (expected, false), "{rules:?} {successor:?}");
        }
    }

    /// Goal: the application never starts on a directory that lacks a path of `<tocheck>`, not even where nobody else can lead. A server that
    /// has been a secondary takes over all the same, because its copy is the same as that of the former primary.
    #[test]
    fn regression_not_even_the_only_hope_leads_without_a_needed_path() {
        let (alone, both) = (record(7, Some(ME), &[ME]), record(7, Some(ME), &[ME, PEER]));
        let missing = WaitRules::PathMissing;
        for (record, successor, expected) in [
            (&alone, Successor::Unheard, MayLead::Undecided),
            (&alone, Successor::Unable, MayLead::Undecided),
            (&both, Successor::Unable, MayLead::Undecided),
            (&both, Successor::Ready, MayLead::No),
        ] {
            let mut role = WaitingRole::default();
            let found = look(&mut role, record, Part::Waiting, missing, successor);
            assert_eq!(found, (expected, false), "{successor:?}");
        }
        let mut role = WaitingRole::default();
        for part in [Part::Following, Part::Waiting, Part::Leading] {
            let found = look(&mut role, &both, part, missing, Successor::Unable);
            assert_eq!(found, (MayLead::Yes, false), "{part:?}");
        }
    }

    /// Goal: a primary gives its role away once, and only to a server that could take it at once.
    #[test]
    fn a_role_is_passed_on_to_the_end() {
        use MayLead::{No, Yes};
        let (mine, theirs) = (
            record(7, Some(ME), &[ME, PEER]),
            record(8, Some(PEER), &[ME, PEER]),
        );
        let mut role = WaitingRole::default();
        let story = [
            (
                &mine,
                Part::Leading,
                WaitRules::Free,
                Successor::Unheard,
                (Yes, false),
            ),
            (
                &mine,
                Part::Leading,
                WaitRules::Hold,
                Successor::Unable,
                (Yes, false),
            ),
            (
                &mine,
                Part::Leading,
                WaitRules::Hold,
                Successor::Ready,
                (No, true),
            ),
            // The checkers of the application have stopped with it.
            (
                &mine,
                Part::Waiting,
                WaitRules::Free,
                Successor::Ready,
                (No, false),
            ),
            (
                &theirs,
                Part::Following,
                WaitRules::Free,
                Successor::Unheard,
                (Yes, false),
            ),
            // Another epoch, and the successor is lost in the middle.
            (
                &mine,
                Part::Leading,
                WaitRules::Hold,
                Successor::Ready,
                (No, true),
            ),
            (
                &mine,
                Part::Waiting,
                WaitRules::Hold,
                Successor::Unable,
                (Yes, false),
            ),
        ];
        for (number, (record, part, rules, successor, expected)) in story.into_iter().enumerate() {
            let found = look(&mut role, record, part, rules, successor);
            assert_eq!(found, expected, "look {number}");
        }
    }
}
