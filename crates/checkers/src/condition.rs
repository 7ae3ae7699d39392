//! Whether the condition of a rule holds, and which resources make it so.

use crate::States;
use crate::resources::CLASS_OF_PROGRAMS;
use module::{Condition, Operand, ResourceName, ResourceState, Rule, Which};
use std::collections::BTreeSet;

/// What both servers know of their resources.
#[derive(Clone, Copy)]
pub(crate) struct Scene<'a> {
    pub(crate) local: &'a States,
    /// `None`: the other server does not answer.
    pub(crate) remote: Option<&'a States>,
}

/// The state of one resource, as part of a reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fact {
    pub(crate) is_remote: bool,
    pub(crate) name: ResourceName,
    pub(crate) state: ResourceState,
}

impl Fact {
    /// Somebody has looked at it. Until then `!= up` says nothing of it.
    fn is_seen(&self) -> bool {
        self.is_remote || self.state != ResourceState::Init
    }
}

/// One side of a comparison: a word, or the resources that an operand means.
enum Side {
    Word(ResourceState),
    Resources { needs_all: bool, facts: Vec<Fact> },
}

impl Side {
    /// `?`: at least one resource fits; `*`: all of them fit, and there is one.
    fn fits(&self, test: impl Fn(ResourceState) -> bool) -> bool {
        match self {
            Side::Word(state) => test(*state),
            Side::Resources { needs_all, facts } if *needs_all => {
                !facts.is_empty() && facts.iter().all(|fact| test(fact.state))
            }
            Side::Resources { facts, .. } => facts.iter().any(|fact| test(fact.state)),
        }
    }

    fn needs_all(&self) -> bool {
        matches!(
            self,
            Side::Resources {
                needs_all: true,
                ..
            }
        )
    }

    fn into_facts(self) -> Vec<Fact> {
        match self {
            Side::Word(_) => Vec::new(),
            Side::Resources { facts, .. } => facts,
        }
    }
}

impl Scene<'_> {
    /// The resources that make the condition hold; `None` when it does not, or when that depends on a resource of this server that nobody
    /// has looked at. Such a resource counts only where the comparison names `init`.
    pub(crate) fn proof(&self, condition: &Condition) -> Option<Vec<Fact>> {
        self.prove(condition, true)
    }

    /// The resources because of which the condition is `expected`; `None` when it is not.
    fn prove(&self, condition: &Condition, expected: bool) -> Option<Vec<Fact>> {
        match (condition, expected) {
            (Condition::Equal(left, right), _) => self.compare(left, right, true, expected),
            (Condition::Different(left, right), _) => self.compare(left, right, false, expected),
            (Condition::Not(inner), _) => self.prove(inner, !expected),
            (Condition::And(left, right), true) | (Condition::Or(left, right), false) => {
                let mut facts = self.prove(left, expected)?;
                facts.extend(self.prove(right, expected)?);
                Some(facts)
            }
            (Condition::And(left, right), false) | (Condition::Or(left, right), true) => self
                .prove(left, expected)
                .or_else(|| self.prove(right, expected)),
        }
    }

    fn compare(
        &self,
        left: &Operand,
        right: &Operand,
        must_equal: bool,
        expected: bool,
    ) -> Option<Vec<Fact>> {
        let (mut left, mut right) = (self.side(left), self.side(right));
        // `down == ping.a` is the same as `ping.a == down`.
        if matches!(left, Side::Word(_)) {
            std::mem::swap(&mut left, &mut right);
        }
        let fits = |one| right.fits(|other| (one == other) == must_equal);
        if left.fits(fits) != expected {
            return None;
        }
        let is_proof = |fact: &Fact| fits(fact.state) == expected;
        let names_init = matches!(right, Side::Word(ResourceState::Init));
        let counts = |fact: &Fact| names_init || fact.is_seen();
        let needs_one = left.needs_all() != expected;
        let facts: Vec<Fact> = left.into_facts().into_iter().filter(is_proof).collect();
        let seen: Vec<Fact> = facts.iter().filter(|fact| counts(fact)).cloned().collect();
        let is_proven = match needs_one {
            true => !seen.is_empty() || facts.is_empty(),
            false => seen.len() == facts.len(),
        };
        let others = right.into_facts();
        let is_known = is_proven && others.iter().all(Fact::is_seen);
        is_known.then(|| seen.into_iter().chain(others).collect())
    }

    fn side(&self, operand: &Operand) -> Side {
        match operand {
            Operand::State(state) => Side::Word(*state),
            Operand::Resource {
                is_remote,
                class,
                which,
            } => Side::Resources {
                needs_all: *which == Which::All,
                facts: self.facts(*is_remote, class, which),
            },
        }
    }

    fn facts(&self, is_remote: bool, class: &str, which: &Which) -> Vec<Fact> {
        let states = if is_remote {
            self.remote
        } else {
            Some(self.local)
        };
        // Both servers run the same configuration, so the names of this one stand for those of a server that does not answer.
        let names = match which {
            Which::One(id) => vec![ResourceName {
                class: class.to_owned(),
                id: id.clone(),
            }],
            Which::Any | Which::All => states
                .unwrap_or(self.local)
                .keys()
                .filter(|name| name.class == class)
                .cloned()
                .collect(),
        };
        let state_of = |name: &ResourceName| match states {
            Some(states) => states.get(name).copied().unwrap_or(without_checker(name)),
            None => ResourceState::Unknown,
        };
        names
            .into_iter()
            .map(|name| Fact {
                is_remote,
                state: state_of(&name),
                name,
            })
            .collect()
    }
}

/// The state of a resource that a rule may name although no checker has it.
fn without_checker(name: &ResourceName) -> ResourceState {
    // SafeKit keeps a server from leading with it. Here the majority of the cluster decides who leads, so nothing speaks against it.
    let is_settled = name.class == "splitbrain" && name.id == "uptodate";
    if is_settled {
        ResourceState::Up
    } else {
        ResourceState::Unknown
    }
}

/// The resources of this server that a condition names and that exist.
pub(crate) fn named(condition: &Condition, local: &States) -> BTreeSet<ResourceName> {
    let scene = Scene {
        local,
        remote: None,
    };
    match condition {
        Condition::Equal(left, right) | Condition::Different(left, right) => {
            let facts = [left, right].map(|side| scene.side(side).into_facts());
            facts
                .into_iter()
                .flatten()
                .filter(|fact| !fact.is_remote && local.contains_key(&fact.name))
                .map(|fact| fact.name)
                .collect()
        }
        Condition::Not(inner) => named(inner, local),
        Condition::And(left, right) | Condition::Or(left, right) => {
            let mut names = named(left, local);
            names.append(&mut named(right, local));
            names
        }
    }
}

/// Whether `rule` would hold because `resource` is down, with the other resources as in `states`.
pub fn acts_if_down(rule: &Rule, resource: &ResourceName, states: &States) -> bool {
    let mut local = states.clone();
    local.insert(resource.clone(), ResourceState::Down);
    let scene = Scene {
        local: &local,
        remote: None,
    };
    let proof = scene.proof(&rule.condition).unwrap_or_default();
    proof
        .iter()
        .any(|fact| !fact.is_remote && fact.name == *resource)
}

/// The resources of the class `custom` that rules name, on either server. Programs may set them although no checker has them.
pub fn set_by_programs(rules: &[Rule]) -> BTreeSet<ResourceName> {
    let mut names = BTreeSet::new();
    for rule in rules {
        note_custom(&rule.condition, &mut names);
    }
    names
}

fn note_custom(condition: &Condition, names: &mut BTreeSet<ResourceName>) {
    match condition {
        Condition::Equal(left, right) | Condition::Different(left, right) => {
            for side in [left, right] {
                if let Operand::Resource {
                    class,
                    which: Which::One(id),
                    ..
                } = side
                    && class == CLASS_OF_PROGRAMS
                {
                    names.insert(ResourceName {
                        class: class.clone(),
                        id: id.clone(),
                    });
                }
            }
        }
        Condition::Not(inner) => note_custom(inner, names),
        Condition::And(left, right) | Condition::Or(left, right) => {
            note_custom(left, names);
            note_custom(right, names);
        }
    }
}

#[cfg(test)]
mod tests;
