//! Takes the checkers and rules of a new configuration: at once, or when the application that they are not made for has stopped.

use std::collections::BTreeSet;
use std::sync::Arc;

use checkers::{Moment, Runner};
use module::{Checker, ResourceName, When};

use super::{CheckRunner, names_of};
use crate::agent::app::scripts::Application;
use crate::core::app::checker_change::{Launch, at_new_hosts};
use crate::core::app::script_order::ScriptState;

/// What of a new configuration waits for the stop of the application.
pub(super) enum Coming {
    /// The checkers have changed already.
    Launch(Launch),
    All(Box<CheckRunner>),
}

impl CheckRunner {
    /// Follows a new configuration, as far as `application` does.
    pub(crate) fn change_to(&mut self, next: CheckRunner, application: &Application) {
        self.loaded.change_to(&next.loaded);
        self.loaded.follow(application.state());
        if next.launch.is_updated {
            self.launch = next.launch.clone();
        }
        let runs = match application.state() {
            ScriptState::Stop | ScriptState::Wait => false,
            ScriptState::Second => {
                let mut all = self.checkers.iter().chain(&next.checkers);
                all.any(|each| each.when != When::Pre && Moment::Second.calls_for(each.when))
            }
            ScriptState::Alone | ScriptState::Prim | ScriptState::Up => true,
        };
        if !(runs
            && self
                .launch
                .keeps_checkers(&next.launch, &self.checkers, &next.checkers))
        {
            self.coming = Some(Coming::Launch(next.launch.clone()));
            return self.replace(next);
        }
        application
            .note("the checkers and rules stay as they are until the application next starts");
        let gone = self
            .addresses
            .iter()
            .filter(|ip| !next.addresses.contains(ip));
        let gone: Vec<String> = gone.map(ToString::to_string).collect();
        let kept = at_new_hosts(&self.checkers, &next.checkers, &gone);
        if kept != self.checkers {
            self.run(kept);
        }
        self.addresses.clone_from(&next.addresses);
        self.coming = Some(Coming::All(Box::new(next)));
    }

    /// Takes what has waited for the stop of the application. Call it before each step of the agent.
    pub(crate) fn follow_application(&mut self, application: &Application) {
        self.loaded.follow(application.state());
        let has_stopped = matches!(application.state(), ScriptState::Stop | ScriptState::Wait);
        match self.coming.take_if(|_| has_stopped) {
            None => {}
            Some(Coming::Launch(launch)) => self.launch = launch,
            Some(Coming::All(next)) => {
                self.launch = next.launch.clone();
                self.replace(*next);
            }
        }
    }

    fn replace(&mut self, next: CheckRunner) {
        (self.programs, self.rules) = (next.programs, next.rules);
        (self.built_in, self.addresses) = (next.built_in, next.addresses);
        let classes = next.resources.classes().into_iter();
        let classes = classes.map(|(name, class)| (name, class.resources));
        self.resources.set_classes(&classes.collect());
        self.run(next.checkers);
    }

    /// Runs other checkers. A resource keeps its state if its checker is the same.
    fn run(&mut self, checkers: Vec<Checker>) {
        let names = names_of(&checkers, &self.rules, &self.built_in);
        let anew = checkers.iter().filter(|each| !self.checkers.contains(each));
        let anew: BTreeSet<&ResourceName> = anew.map(|checker| &checker.resource).collect();
        let kept = names.iter().filter(|name| !anew.contains(name));
        self.resources.replace(kept.cloned());
        self.resources.replace(names);
        self.restarts.end();
        self.runner = Runner::new(
            self.programs.module(),
            checkers.clone(),
            self.resources.clone(),
            Arc::clone(&self.programs) as Arc<dyn checkers::Programs>,
        );
        self.runner.arm(self.moment);
        self.judge = std::mem::take(&mut self.judge).with_checkers(&checkers);
        self.checkers = checkers;
    }
}
