//! Gives the built-in resources their states. They are a view for rules and people: the record alone says which copy may lead.

use checkers::Moment;
use module::ResourceState::{self, Down, Up};
use module::{Boot, Configuration, MirrorFact, Mode, OwnFact};

use super::runner::CheckRunner;

/// A state and its detail.
pub(crate) type Shown = (ResourceState, &'static str);

pub(crate) fn either(is_up: bool, up: &'static str, down: &'static str) -> Shown {
    if is_up { (Up, up) } else { (Down, down) }
}

impl CheckRunner {
    /// Updates the resources that modules of every kind have.
    pub(crate) fn show_own(&self, configuration: &Configuration, moment: Moment) {
        for (name, fact) in &self.built_in.own {
            let (state, detail) = match fact {
                OwnFact::State => local_state(configuration.mode, moment),
                OwnFact::Checkers => either(!self.is_off(), "on", "off"),
                OwnFact::Boot => match configuration.service.boot {
                    Boot::Started => (Up, "on"),
                    Boot::AsBefore => (Up, "auto"),
                    Boot::Stopped => (Down, "off"),
                },
                OwnFact::Encryption => (Up, "always on"),
            };
            self.resources().show(name, state, detail);
        }
    }

    /// Updates the resources that only a mirror has.
    pub(crate) fn show_mirror(&self, shown: impl Fn(MirrorFact) -> Shown) {
        for (name, fact) in &self.built_in.of_mirror {
            let (state, detail) = shown(*fact);
            self.resources().show(name, state, detail);
        }
    }
}

fn local_state(mode: Mode, moment: Moment) -> Shown {
    match moment {
        Moment::Stopped => (Down, "STOP"),
        Moment::Waiting => (Down, "WAIT"),
        Moment::Alone => (Up, "ALONE"),
        Moment::Prim if mode == Mode::Mirror => (Up, "PRIM"),
        Moment::Prim => (Up, "UP"),
        Moment::Second => (Up, "SECOND"),
    }
}
