//! A refused call: what was not done, why, and what to type next. The details of the gRPC status carry it.

use std::collections::BTreeMap;

use prost::Message as _;
use tonic::{Code, Status};

use crate::plan::Plan;
use crate::v1::Explained;

/// A refusal may quote the request, and travels in headers. Beyond 16 KiB of those the caller gets a broken connection instead.
const WHY_BYTES_MAX: usize = 4000;
const LINE_BYTES_MAX: usize = 1000;
const SHORT_BYTES_MAX: usize = 500;

/// A call that was refused.
#[derive(Debug, Clone)]
pub struct Refusal {
    code: Code,
    what: String,
    why: String,
    next: String,
    facts: Box<Facts>,
}

/// The reason for programs and for other languages.
#[derive(Debug, Clone, Default)]
struct Facts {
    kind: String,
    fields: BTreeMap<String, String>,
}

impl Refusal {
    /// The request is wrong in every state, for example because of a bad name or value.
    pub fn invalid(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, what, why)
    }

    /// The request could succeed in another state.
    pub fn not_now(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::FailedPrecondition, what, why)
    }

    /// The caller named something that does not exist.
    pub fn unknown(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::NotFound, what, why)
    }

    /// Nobody can do it now, because there is no leader or no answer.
    pub fn unavailable(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, what, why)
    }

    /// This server itself failed.
    pub fn failed(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::Internal, what, why)
    }

    /// The cluster does not know who calls.
    pub fn unauthenticated(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::Unauthenticated, what, why)
    }

    /// The caller has no right to ask for this.
    pub fn forbidden(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(Code::PermissionDenied, what, why)
    }

    /// Repeats the refusal of another server, with its name.
    pub fn passed_on(what: &str, server: &str, status: &Status) -> Self {
        let explained = Explained::decode(status.details())
            .ok()
            .filter(|explained| !explained.what.is_empty());
        match explained {
            Some(explained) => Self {
                next: explained.next_command,
                facts: Box::new(Facts {
                    kind: explained.kind,
                    fields: explained.fields.into_iter().collect(),
                }),
                ..Self::new(
                    status.code(),
                    what,
                    format!("{server} says: {}", explained.why),
                )
            },
            None if status.code() == Code::Unimplemented && status.message().is_empty() => {
                Self::new(
                    status.code(),
                    what,
                    format!("{server} runs an earlier release: update it first"),
                )
            }
            None => Self::new(
                status.code(),
                what,
                format!("{server}: {}", status.message()),
            ),
        }
    }

    fn new(code: Code, what: impl Into<String>, why: impl Into<String>) -> Self {
        Self {
            code,
            what: what.into(),
            why: why.into(),
            next: String::new(),
            facts: Box::default(),
        }
    }

    /// Adds a reason.
    pub fn also(mut self, why: &str) -> Self {
        if !self.why.is_empty() {
            self.why.push_str("; ");
        }
        self.why.push_str(why);
        self
    }

    /// Adds what was done before the failure, and at what risk.
    pub fn after(self, done: &Plan) -> Self {
        done.printed().iter().fold(self, |it, line| it.also(line))
    }

    /// Gives the reason a stable name, for programs and for other languages.
    pub fn kind(mut self, kind: &str) -> Self {
        kind.clone_into(&mut self.facts.kind);
        self
    }

    /// Whether the reason has this stable name.
    pub fn has_kind(&self, kind: &str) -> bool {
        self.facts.kind == kind
    }

    /// True if a server or the quorum was unreachable.
    pub fn is_unavailable(&self) -> bool {
        self.code == Code::Unavailable
    }

    /// The reason.
    pub fn why(&self) -> &str {
        &self.why
    }

    /// Empty if it has none.
    pub fn next_command(&self) -> &str {
        &self.next
    }

    /// Adds a fact of that kind.
    pub fn field(mut self, name: &str, value: impl ToString) -> Self {
        self.facts.fields.insert(name.to_owned(), value.to_string());
        self
    }

    /// Sets the command to type next.
    pub fn next(mut self, command: impl Into<String>) -> Self {
        self.next = command.into();
        self
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.what, self.why)?;
        match self.next.as_str() {
            "" => Ok(()),
            next => write!(f, "; next: {next}"),
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        let text = format!("{}: {}", refusal.what, refusal.why);
        let text = shortened(&text, LINE_BYTES_MAX);
        let fields = refusal.facts.fields.into_iter();
        let fields = fields.map(|(name, value)| (name, shortened(&value, SHORT_BYTES_MAX)));
        let details = Explained {
            what: shortened(&refusal.what, SHORT_BYTES_MAX),
            why: shortened(&refusal.why, WHY_BYTES_MAX),
            next_command: shortened(&refusal.next, LINE_BYTES_MAX),
            kind: refusal.facts.kind,
            fields: fields.collect(),
        };
        Status::with_details(refusal.code, text, details.encode_to_vec().into())
    }
}

/// Leaves out the middle of a long text, because the reason often follows the quotation.
fn shortened(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let half = bytes_max / 2;
    let head = (0..=half).rev().find_map(|end| text.get(..end));
    let tail = (text.len() - half..text.len()).find_map(|start| text.get(start..));
    [head, tail].map(Option::unwrap_or_default).join("...")
}
