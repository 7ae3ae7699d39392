//! A switchover from its request to its record: who asked for it, and how long the stop took.

use consensus::state::Epoch;
use tokio::time::Instant;

use crate::core::troubles::past::ENDED_IN_ORDER;

/// The caller of a switchover or a restart.
#[derive(Clone, Default)]
pub struct Asker {
    /// A person, or a script.
    pub author: String,
    /// `maxloop` counts the request of a script of the module, and begins anew when a person asks.
    pub is_script: bool,
    /// The request is refused at another epoch.
    pub expected: Option<Epoch>,
    /// Ends the evidence of the switchover.
    pub postscript: String,
}

impl Asker {
    pub(crate) fn script(&self) -> Option<String> {
        self.is_script.then(|| self.author.clone())
    }

    pub(crate) fn is_stale_at(&self, epoch: Epoch) -> bool {
        self.expected.is_some_and(|expected| expected != epoch)
    }
}

/// What an agent remembers for the record of its next hand-over.
#[derive(Default)]
pub(crate) struct HandOverNotes {
    pub(crate) asked: Option<(Epoch, Asker)>,
    /// When the application was told to stop; `None` once it is started again.
    pub(super) stop_began: Option<Instant>,
}

impl HandOverNotes {
    /// The person who has asked to end `epoch`.
    pub(crate) fn person(&self, epoch: Epoch) -> Option<&Asker> {
        let (at, asker) = self.asked.as_ref()?;
        (*at == epoch && !asker.is_script && !asker.author.is_empty()).then_some(asker)
    }

    /// The evidence of an end in order.
    pub(crate) fn ended(&self) -> String {
        match self.stop_began {
            Some(began) => format!("{ENDED_IN_ORDER} in {} ms", began.elapsed().as_millis()),
            None => ENDED_IN_ORDER.to_owned(),
        }
    }
}
