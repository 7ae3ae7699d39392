//! Reads rules: `LABEL: if (CONDITION) then ACTION();`
//!
//! Operators bind as in C: `!` first, then `==` and `!=`, then `&&`, then `||`. What a resource means is checked by the caller.

use super::lexer::{Kind, Token, tokens};
use crate::configuration::watching::{Action, Condition, Operand, ResourceState, Which};
use crate::error::{ConfigError, Problem, RuleProblem};
use crate::nearest::nearest;
use crate::position::Position;
use crate::xml::Text;

/// Most parentheses and `!` within each other.
const DEPTH_MAX: usize = 64;
/// Most operands of a rule, because conditions are walked through recursively.
const OPERANDS_MAX: usize = 256;
/// Most rules of a module.
const RULES_MAX: usize = 256;

const STATES: &[&str] = &["up", "down", "init", "unknown"];
const ACTIONS: &[&str] = &["restart", "stopstart", "wait", "stop", "swap"];

/// A rule as it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) label: String,
    pub(super) at: Position,
    pub(super) condition: Condition,
    pub(super) action: Action,
    /// The resources of the condition, with their places.
    pub(super) resources: Vec<(Operand, Position)>,
}

/// Reads all rules.
pub(super) fn rules(texts: &[Text]) -> Result<Vec<Written>, ConfigError> {
    let mut parser = Parser {
        tokens: tokens(texts)?,
        next: 0,
        depth: 0,
        operands: Vec::new(),
    };
    let mut rules = Vec::new();
    while parser.token().kind != Kind::End {
        if rules.len() == RULES_MAX {
            return Err(parser.limit("the number of rules", RULES_MAX));
        }
        rules.push(parser.rule()?);
    }
    Ok(rules)
}

/// A part of a condition, before it is known what it is compared with.
enum Part {
    Operand(Operand, Position),
    Condition(Condition),
}

struct Parser {
    /// Ends with [`Kind::End`], which is never passed.
    tokens: Vec<Token>,
    next: usize,
    depth: usize,
    operands: Vec<(Operand, Position)>,
}

impl Parser {
    fn rule(&mut self) -> Result<Written, ConfigError> {
        self.operands.clear();
        let (label, at) = self.word("the label of a rule")?;
        self.sign(":", "\":\" after the label")?;
        self.keyword("if", "\"if\"")?;
        self.sign("(", "\"(\" after \"if\"")?;
        let condition = condition(self.either()?)?;
        self.sign(")", "\")\", \"&&\" or \"||\"")?;
        self.keyword("then", "\"then\"")?;
        let action = self.action()?;
        self.sign(";", "\";\" after the action")?;
        let mut resources = std::mem::take(&mut self.operands);
        resources.retain(|(operand, _)| matches!(operand, Operand::Resource { .. }));
        Ok(Written {
            label,
            at,
            condition,
            action,
            resources,
        })
    }

    fn action(&mut self) -> Result<Action, ConfigError> {
        let (word, at) = self.word("an action")?;
        let action = match word.as_str() {
            "restart" => Action::Restart,
            "stopstart" => Action::StopStart,
            "wait" => Action::Wait,
            "stop" => Action::Stop,
            "swap" => Action::Swap,
            _ => return Err(unknown_word("action", word, ACTIONS, at)),
        };
        self.sign("(", "\"()\" after the action")?;
        self.sign(")", "\")\": an action takes no arguments")?;
        Ok(action)
    }

    /// `A || B`
    fn either(&mut self) -> Result<Part, ConfigError> {
        let mut left = self.both()?;
        while self.passes("||").is_some() {
            let right = self.both()?;
            let sides = (condition(left)?, condition(right)?);
            left = Part::Condition(Condition::Or(sides.0.into(), sides.1.into()));
        }
        Ok(left)
    }

    /// `A && B`
    fn both(&mut self) -> Result<Part, ConfigError> {
        let mut left = self.comparison()?;
        while self.passes("&&").is_some() {
            let right = self.comparison()?;
            let sides = (condition(left)?, condition(right)?);
            left = Part::Condition(Condition::And(sides.0.into(), sides.1.into()));
        }
        Ok(left)
    }

    /// `A == B`, `A != B`
    fn comparison(&mut self) -> Result<Part, ConfigError> {
        let mut left = self.single()?;
        loop {
            let (at, is_equal) = match (self.passes("=="), self.passes("!=")) {
                (Some(at), _) => (at, true),
                (None, Some(at)) => (at, false),
                (None, None) => return Ok(left),
            };
            let right = self.single()?;
            left = Part::Condition(compared(left, right, is_equal, at)?);
        }
    }

    /// `!A`, `(A)`, a resource or a state.
    fn single(&mut self) -> Result<Part, ConfigError> {
        if self.depth == DEPTH_MAX {
            return Err(self.limit("the depth of a condition", DEPTH_MAX));
        }
        self.depth += 1;
        let part = if self.passes("!").is_some() {
            let part = self.single()?;
            let inner = condition(part)?;
            Part::Condition(Condition::Not(inner.into()))
        } else if self.passes("(").is_some() {
            let inner = self.either()?;
            self.sign(")", "\")\", \"&&\" or \"||\"")?;
            inner
        } else {
            let (word, at) = self.word("a resource such as tcp.ID, or a state")?;
            if self.operands.len() == OPERANDS_MAX {
                return Err(
                    self.limit("the number of resources and states in a rule", OPERANDS_MAX)
                );
            }
            let operand = operand(word, at)?;
            self.operands.push((operand.clone(), at));
            Part::Operand(operand, at)
        };
        self.depth -= 1;
        Ok(part)
    }

    fn token(&self) -> &Token {
        // The last token is never passed, so there is always one.
        &self.tokens[self.next]
    }

    fn pass(&mut self) {
        self.next = (self.next + 1).min(self.tokens.len() - 1);
    }

    /// Passes a sign if it is the next one, and says where it stands.
    fn passes(&mut self, sign: &str) -> Option<Position> {
        let token = self.token();
        let at = token.at;
        let is_next = matches!(token.kind, Kind::Sign(next) if next == sign);
        if is_next {
            self.pass();
        }
        is_next.then_some(at)
    }

    fn sign(&mut self, sign: &str, expected: &'static str) -> Result<(), ConfigError> {
        match self.passes(sign) {
            Some(_) => Ok(()),
            None => Err(self.unexpected(expected)),
        }
    }

    fn word(&mut self, expected: &'static str) -> Result<(String, Position), ConfigError> {
        let token = self.token().clone();
        let Kind::Word(word) = token.kind else {
            return Err(self.unexpected(expected));
        };
        self.pass();
        Ok((word, token.at))
    }

    fn keyword(&mut self, keyword: &str, expected: &'static str) -> Result<(), ConfigError> {
        let is_next = matches!(&self.token().kind, Kind::Word(word) if word == keyword);
        if !is_next {
            return Err(self.unexpected(expected));
        }
        self.pass();
        Ok(())
    }

    fn unexpected(&self, expected: &'static str) -> ConfigError {
        let token = self.token();
        let found = match &token.kind {
            Kind::Word(word) => format!("\"{word}\""),
            Kind::Sign(sign) => format!("\"{sign}\""),
            Kind::End => "the end".to_owned(),
        };
        fail(RuleProblem::Unexpected { expected, found }, token.at)
    }

    fn limit(&self, what: &'static str, limit: usize) -> ConfigError {
        let limit = limit.to_string();
        Problem::Limit { what, limit }.at(self.token().at)
    }
}

fn fail(problem: RuleProblem, at: Position) -> ConfigError {
    Problem::Rule(problem).at(at)
}

pub(super) fn unknown_word(
    what: &'static str,
    word: String,
    allowed: &[&'static str],
    at: Position,
) -> ConfigError {
    let nearest = nearest(&word, allowed);
    let allowed = allowed.to_vec();
    fail(
        RuleProblem::Word {
            what,
            word,
            allowed,
            nearest,
        },
        at,
    )
}

/// Refuses a resource or state that is compared with nothing.
fn condition(part: Part) -> Result<Condition, ConfigError> {
    match part {
        Part::Condition(condition) => Ok(condition),
        Part::Operand(operand, at) => Err(not_compared(&operand, at)),
    }
}

fn compared(
    left: Part,
    right: Part,
    is_equal: bool,
    at: Position,
) -> Result<Condition, ConfigError> {
    match (left, right) {
        (Part::Operand(Operand::State(_), _), Part::Operand(Operand::State(_), _)) => {
            Err(fail(RuleProblem::Constant, at))
        }
        (Part::Operand(left, _), Part::Operand(right, _)) if is_equal => {
            Ok(Condition::Equal(left, right))
        }
        (Part::Operand(left, _), Part::Operand(right, _)) => Ok(Condition::Different(left, right)),
        (Part::Condition(_), Part::Condition(_)) => Err(fail(RuleProblem::Conditions, at)),
        // `!tcp.a == up` is `(!tcp.a) == up`.
        (Part::Operand(operand, at), Part::Condition(_))
        | (Part::Condition(_), Part::Operand(operand, at)) => Err(not_compared(&operand, at)),
    }
}

fn not_compared(operand: &Operand, at: Position) -> ConfigError {
    let example = match operand {
        Operand::Resource { .. } => operand.to_string(),
        Operand::State(_) => "tcp.ID".to_owned(),
    };
    let found = operand.to_string();
    fail(RuleProblem::NotCompared { found, example }, at)
}

/// `down`, `tcp.web`, `remote.tcp.?`
fn operand(word: String, at: Position) -> Result<Operand, ConfigError> {
    let state = match word.as_str() {
        "up" => ResourceState::Up,
        "down" => ResourceState::Down,
        "init" => ResourceState::Init,
        "unknown" => ResourceState::Unknown,
        _ => return resource(word, at),
    };
    Ok(Operand::State(state))
}

fn resource(word: String, at: Position) -> Result<Operand, ConfigError> {
    let (is_remote, name) = match word.split_once('.') {
        Some(("remote", name)) => (true, name),
        Some(("local", name)) => (false, name),
        _ => (false, word.as_str()),
    };
    let Some((class, id)) = name.split_once('.') else {
        return Err(unknown_word("state", word, STATES, at));
    };
    let which = match id {
        "?" => Which::Any,
        "*" => Which::All,
        "" => {
            let expected = "the name of a resource, ? or * after the dot";
            let found = format!("\"{word}\"");
            return Err(fail(RuleProblem::Unexpected { expected, found }, at));
        }
        _ => Which::One(id.to_owned()),
    };
    Ok(Operand::Resource {
        is_remote,
        class: class.to_owned(),
        which,
    })
}
