//! What the other server of a module says of it there, for failover rules that name its resources.

use std::sync::Arc;
use std::time::Duration;

use checkers::States;
use consensus::state::{ModuleName, ServerId};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::core::mirror::step_down::OtherCopy;
use crate::member::Member;

/// Pause between two questions, unless `period` of `<failover>` is shorter.
const ASK_EVERY: Duration = Duration::from_secs(2);
const ASK_EVERY_MIN: Duration = Duration::from_millis(100);
/// One lost answer may be chance, and would begin the times of all rules anew.
const MISSED_MAX: u32 = 2;

/// Asks a server for the state of a module there. `None`: it does not answer.
pub type AskServer = Arc<
    dyn Fn(Arc<Member>, ModuleName, ServerId) -> BoxFuture<'static, Option<RemoteStatus>>
        + Send
        + Sync,
>;

/// What a server says of a module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteStatus {
    /// The states of its resources there.
    pub states: States,
    /// It is a secondary that could take over, and no failover rule forbids that.
    pub is_ready: bool,
    /// A package manager runs there.
    pub is_updating_packages: bool,
    /// It has handed over a failing application, which has not worked there since.
    pub has_failed: bool,
    /// That was too recent for the application to move back.
    pub has_failed_recently: bool,
    /// The condition of a `wait` rule holds there.
    pub must_wait: bool,
    /// The module of the same `exclusive` group that runs there.
    pub excluded_by: Option<String>,
    /// When the application started there; `None`: it does not run.
    pub started_unix_ms: Option<u64>,
    /// It is the primary, and its copy is mounted.
    pub leads: bool,
    /// Its copy.
    pub copy: OtherCopy,
}

/// Asks the other server again and again, in a task of its own, as long as somebody needs the answers.
pub(crate) struct OtherServer {
    ask: AskServer,
    member: Arc<Member>,
    module: ModuleName,
    pause: Duration,
    /// What counts as its word; the task ends with the last reader.
    answers: Option<watch::Receiver<Heard>>,
}

impl OtherServer {
    pub(crate) fn new(ask: AskServer, member: Arc<Member>, module: ModuleName) -> Self {
        Self {
            ask,
            member,
            module,
            pause: ASK_EVERY,
            answers: None,
        }
    }

    /// Asks once.
    pub(crate) fn ask(&self) -> &AskServer {
        &self.ask
    }

    /// Asks at least once in this time from now on.
    pub(crate) fn set_period(&mut self, period: Duration) {
        let pause = period.clamp(ASK_EVERY_MIN, ASK_EVERY);
        if std::mem::replace(&mut self.pause, pause) != pause {
            self.answers = None;
        }
    }

    /// Begins or ends to ask.
    pub(crate) fn need(&mut self, is_needed: bool) {
        if !is_needed {
            self.answers = None;
        } else if self.answers.is_none() {
            let (ask, member, module) = (
                Arc::clone(&self.ask),
                Arc::clone(&self.member),
                self.module.clone(),
            );
            let question = move || {
                let peer = peer_of(&member, &module);
                let asked = peer.map(|peer| ask(Arc::clone(&member), module.clone(), peer));
                async move { asked?.await }
            };
            let (said, answers) = watch::channel(Heard::default());
            tokio::spawn(keep_asking(question, self.pause, said));
            self.answers = Some(answers);
        }
    }

    /// The newest answer; `None`: the other server does not answer, or nobody asks.
    pub(crate) fn word(&self) -> Option<RemoteStatus> {
        self.answers.as_ref()?.borrow().word.clone()
    }

    /// The module because of which the other server would refuse this one.
    pub(crate) fn excluded_by(&self) -> Option<String> {
        self.word()?.excluded_by
    }

    /// True when the other server was asked and does not answer.
    pub(crate) fn is_silent(&self) -> bool {
        let answers = self.answers.as_ref();
        answers.is_some_and(|answers| answers.borrow().is_silent())
    }

    /// Returns when the answer has changed.
    pub(crate) async fn changed(&mut self) {
        if let Some(answers) = &mut self.answers
            && answers.changed().await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }
}

fn peer_of(member: &Member, module: &ModuleName) -> Option<ServerId> {
    member.state().modules.get(module)?.peer_of(member.id())
}

async fn keep_asking<F>(question: impl Fn() -> F, pause: Duration, said: watch::Sender<Heard>)
where
    F: Future<Output = Option<RemoteStatus>>,
{
    let mut heard = Heard::default();
    loop {
        heard.note(question().await);
        said.send_if_modified(|known| {
            let is_new = known.word != heard.word || known.is_silent() != heard.is_silent();
            known.clone_from(&heard);
            is_new
        });
        tokio::select! {
            () = said.closed() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// What counts as the word of the other server.
#[derive(Clone, Debug, Default)]
struct Heard {
    word: Option<RemoteStatus>,
    missed: u32,
}

impl Heard {
    fn note(&mut self, answer: Option<RemoteStatus>) {
        self.missed = if answer.is_some() { 0 } else { self.missed + 1 };
        if self.missed == 0 || self.missed >= MISSED_MAX {
            self.word = answer;
        }
    }

    fn is_silent(&self) -> bool {
        self.missed >= MISSED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_misses_two_questions_is_unknown() {
        let word = || Some(RemoteStatus::default());
        let mut heard = Heard::default();
        let script = [
            (None, None),
            (word(), word()),
            (None, word()),
            (word(), word()),
            (None, word()),
            (None, None),
            (None, None),
            (word(), word()),
        ];
        for (number, (answer, expected)) in script.into_iter().enumerate() {
            heard.note(answer);
            assert_eq!(heard.word, expected, "after answer {number}");
            assert_eq!(heard.is_silent(), [5, 6].contains(&number));
        }
    }
}
