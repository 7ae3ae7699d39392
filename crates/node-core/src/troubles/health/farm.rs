//! The evidence for a farm that follows a source.

use api::alerts::Kind;
use api::health::{Condition, State};

use super::Assessment;
use crate::cluster::farm_source::FarmSource;
use crate::troubles::readiness::listed;

impl Assessment<'_> {
    pub(super) fn farm_files(&mut self) {
        let (state, record) = (self.input.state, self.record);
        if !record
            .hosts()
            .any(|it| self.probes(it).is_some_and(|it| it.follows_settings))
        {
            return;
        }
        let source = FarmSource::of(state, &record.name).map(|it| it.server);
        let source = source.filter(|id| record.hosts().any(|it| it == *id));
        if source.is_none() {
            let command = format!(
                "skcli module match {} --from SERVER    # one with the right files",
                record.name
            );
            self.raise(
                Kind::RolloutStopped,
                None,
                &[
                    ("detail", "none of them is the source"),
                    ("command", &command),
                ],
            );
        }
        for server in Vec::from_iter(
            record
                .hosts()
                .filter(|it| self.serves(*it) || source == Some(*it)),
        ) {
            let Some(farm) = self.probes(server).and_then(|it| it.farm.as_ref()) else {
                match self.serves(server) {
                    true => self.set(
                        Condition::Data,
                        State::Pending,
                        "the first probe has not finished",
                    ),
                    false => self.set(
                        Condition::Data,
                        State::Unknown,
                        "the source of its files does not report",
                    ),
                }
                continue;
            };
            if let Some(names) = listed(farm.written.clone()) {
                let options = Vec::from_iter(farm.written.iter().flat_map(|it| ["--local", it]));
                self.raise(
                    Kind::NeedsMirror,
                    Some(server),
                    &[
                        ("names", &names),
                        ("options", &module::shell_words(&options)),
                    ],
                );
            } else if self.serves(server) {
                self.add(farm.writes.as_ref(), Kind::NeedsMirror, server);
            }
            if let Some(names) = listed(farm.renewed_over_http.clone()) {
                self.raise(Kind::RenewalUnreliable, Some(server), &[("names", &names)]);
            }
            match &farm.rollout {
                _ if source != Some(server) => {}
                Some(result) if !farm.rollout_next.is_empty() => {
                    self.raise(
                        Kind::RolloutStopped,
                        None,
                        &[("detail", &result.detail), ("command", &farm.rollout_next)],
                    );
                }
                result => self.add(result.as_ref(), Kind::RolloutStopped, server),
            }
        }
    }
}
