//! The states of all resources and their ages, read at one moment.

use std::time::Instant;

use module::ResourceName;

use super::{Resources, States};

/// A copy of the states that is updated without allocation, because every module does that each second.
#[derive(Debug, Default)]
pub struct Observation {
    states: States,
    /// When the last check of each resource began, in the order of `states`.
    checked_at: Vec<Option<Instant>>,
}

impl Observation {
    /// Reads `resources` again.
    pub fn update(&mut self, resources: &Resources) {
        resources.inspect(|known| {
            if !self.states.keys().eq(known.keys()) {
                self.states = known
                    .iter()
                    .map(|(name, it)| (name.clone(), it.state))
                    .collect();
            }
            self.checked_at.clear();
            for (state, resource) in self.states.values_mut().zip(known.values()) {
                *state = resource.state;
                self.checked_at.push(resource.news_at);
            }
        });
    }

    /// The states at the last update.
    pub fn states(&self) -> &States {
        &self.states
    }

    /// True when each of these resources was checked after `since`.
    pub fn are_after(&self, names: &[ResourceName], since: Instant) -> bool {
        names.iter().all(|name| {
            let mut all = self.states.keys().zip(&self.checked_at);
            all.any(|(each, at)| each == name && *at > Some(since))
        })
    }
}
