//! The table of resources: what the checkers of one module have found on this server.

mod classes;
mod observation;

pub use classes::Class;
pub use observation::Observation;

use crate::words::shortened;
use module::{ResourceName, ResourceState};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};
use tokio::sync::watch;

/// The states of resources by their names.
pub type States = BTreeMap<ResourceName, ResourceState>;

/// When somebody last said what the state of a resource is, and that state.
pub(crate) type News = (Instant, ResourceState);

/// Changes that a resource remembers.
const HISTORY_MAX: usize = 20;

/// Programs may set resources of this class by any name, and rules may use them.
pub(crate) const CLASS_OF_PROGRAMS: &str = "custom";

/// Resources that programs may bring along. More of them is a program that makes up names.
const BROUGHT_MAX: usize = 100;

/// Characters of a detail or an author; programs and operators write them.
const TEXT_MAX: usize = 500;

/// The resources of one module on this server. Cheap to clone; every clone is the same table.
#[derive(Clone)]
pub struct Resources {
    table: Arc<Table>,
}

struct Table {
    rows: Mutex<Rows>,
    /// Locked before `rows`.
    classes: Mutex<BTreeMap<String, Class>>,
    changes: watch::Sender<u64>,
}

struct Rows {
    known: BTreeMap<ResourceName, Resource>,
    /// Those that a program has brought along; no configuration lists them.
    brought: BTreeSet<ResourceName>,
}

/// A resource and its past.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// The state.
    pub state: ResourceState,
    /// When it took this state.
    pub since: SystemTime,
    /// When somebody last said what the state is, changed or not.
    pub looked_at: Option<SystemTime>,
    /// When that check began, by a clock that nobody can set.
    news_at: Option<Instant>,
    /// The state is too old to be trusted; the detail says why.
    is_overdue: bool,
    /// What was found, in words.
    pub detail: String,
    /// Who last said what the state is: `checker`, or the name that a program or an operator gave.
    pub by: String,
    /// The last 20 changes, oldest first.
    pub history: Vec<Change>,
}

/// A change of a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// When.
    pub at: SystemTime,
    /// The new state.
    pub state: ResourceState,
    /// Who set it.
    pub by: String,
}

/// The module has no such resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no resource {name}; this module has {}", listed(.known))]
pub struct UnknownResource {
    /// The name that was asked for.
    pub name: ResourceName,
    /// The names that exist.
    pub known: Vec<ResourceName>,
}

fn listed(known: &[ResourceName]) -> String {
    if known.is_empty() {
        return "none".to_owned();
    }
    let names: Vec<String> = known.iter().map(ResourceName::to_string).collect();
    names.join(", ")
}

/// Says whether a checker may still write. It may not once its task was ended, even if its thread is in the middle of a report.
#[derive(Clone)]
pub(crate) struct Permit(Arc<AtomicBool>);

impl Permit {
    pub(crate) fn new() -> Permit {
        Permit(Arc::new(AtomicBool::new(true)))
    }

    pub(crate) fn withdraw(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

impl Resources {
    /// A table with these resources, all in the state `Init`.
    pub fn new(names: impl IntoIterator<Item = ResourceName>) -> Resources {
        let known = names.into_iter().map(|name| (name, Resource::new()));
        let rows = Rows {
            known: known.collect(),
            brought: BTreeSet::new(),
        };
        Resources {
            table: Arc::new(Table {
                rows: Mutex::new(rows),
                classes: Mutex::default(),
                changes: watch::Sender::new(0),
            }),
        }
    }

    /// Takes a state that a program or an operator says. The next look of a checker replaces it. A `custom.*` needs no checker.
    ///
    /// # Errors
    /// The table has no such resource, or programs have brought too many.
    pub fn set(
        &self,
        name: &ResourceName,
        state: ResourceState,
        by: &str,
        detail: &str,
    ) -> Result<(), UnknownResource> {
        let is_changed = {
            let mut rows = self.table.rows.lock();
            let Some(row) = rows.find_or_bring(name) else {
                return Err(UnknownResource {
                    name: name.clone(),
                    known: rows.known.keys().cloned().collect(),
                });
            };
            row.note_look();
            row.take(state, by, detail)
        };
        self.tell(is_changed);
        Ok(())
    }

    /// Shows what the daemon knows in a resource that has no checker.
    pub fn show(&self, name: &ResourceName, state: ResourceState, detail: &str) {
        let is_changed = self
            .table
            .rows
            .lock()
            .known
            .get_mut(name)
            .is_some_and(|row| {
                row.note_look();
                (row.state != state || row.detail != detail) && row.take(state, "sknode", detail)
            });
        self.tell(is_changed);
    }

    /// Shows what the daemon knows in these resources, which no configuration lists. The other ones of their class go.
    pub fn show_class(&self, class: &str, shown: &[(String, ResourceState, String)]) {
        let name_of = |id: &String| ResourceName {
            class: class.to_owned(),
            id: id.clone(),
        };
        {
            let Rows { known, brought } = &mut *self.table.rows.lock();
            let stays = |name: &ResourceName| {
                name.class != class || shown.iter().any(|(id, ..)| *id == name.id)
            };
            known.retain(|name, _| stays(name));
            brought.retain(stays);
            for (id, ..) in shown {
                brought.insert(name_of(id));
                known.entry(name_of(id)).or_insert_with(Resource::new);
            }
        }
        for (id, state, detail) in shown {
            self.show(&name_of(id), *state, detail);
        }
    }

    /// Says which state is too old to be trusted, and why.
    pub fn overdue(&self) -> Option<String> {
        let rows = self.table.rows.lock();
        let (name, row) = rows.known.iter().find(|(_, row)| row.is_overdue)?;
        Some(format!("{name} is overdue: {}", row.detail))
    }

    /// Reads all resources without a copy. `read` must not use this table.
    pub fn inspect<T>(&self, read: impl FnOnce(&BTreeMap<ResourceName, Resource>) -> T) -> T {
        read(&self.table.rows.lock().known)
    }

    /// All resources with their past.
    pub fn snapshot(&self) -> BTreeMap<ResourceName, Resource> {
        self.table.rows.lock().known.clone()
    }

    /// The states alone.
    pub fn states(&self) -> States {
        let rows = self.table.rows.lock();
        rows.known
            .iter()
            .map(|(name, row)| (name.clone(), row.state))
            .collect()
    }

    /// Counts the changes of states, and resources that come or go.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.table.changes.subscribe()
    }

    /// Takes the resources of another configuration. Those that are known already keep their state.
    pub fn replace(&self, names: impl IntoIterator<Item = ResourceName>) {
        let is_changed = {
            let mut rows = self.table.rows.lock();
            let mut names: BTreeSet<ResourceName> = names.into_iter().collect();
            rows.brought.retain(|name| !names.contains(name));
            names.extend(rows.brought.iter().cloned());
            let is_changed = !rows.known.keys().eq(&names);
            rows.known.retain(|name, _| names.contains(name));
            for name in names {
                rows.known.entry(name).or_insert_with(Resource::new);
            }
            is_changed
        };
        self.tell(is_changed);
    }

    /// Writes what a checker has found, unless the checker was ended.
    pub(crate) fn report(
        &self,
        permit: &Permit,
        name: &ResourceName,
        state: ResourceState,
        detail: &str,
    ) {
        self.report_check(permit, name, state, detail, Instant::now());
    }

    /// The same for a check that `began` earlier, and so may not reflect what has happened since.
    pub(crate) fn report_check(
        &self,
        permit: &Permit,
        name: &ResourceName,
        state: ResourceState,
        detail: &str,
        began: Instant,
    ) {
        let is_changed = self.change(permit, name, |row| {
            row.note_look();
            row.news_at = Some(began);
            row.take(state, CHECKER, detail)
        });
        self.tell(is_changed);
    }

    /// Adds words to a state that stays as it is.
    pub(crate) fn remark(&self, permit: &Permit, name: &ResourceName, detail: &str) {
        self.change(permit, name, |row| {
            row.detail = shortened(detail, TEXT_MAX);
            false
        });
    }

    /// Says why the state is too old to be trusted, or that it is not. The next report ends that, too.
    pub(crate) fn set_overdue(&self, permit: &Permit, name: &ResourceName, why: Option<&str>) {
        self.change(permit, name, |row| {
            if std::mem::replace(&mut row.is_overdue, why.is_some()) || why.is_some() {
                row.detail = shortened(why.unwrap_or_default(), TEXT_MAX);
            }
            false
        });
    }

    pub(crate) fn news(&self, name: &ResourceName) -> Option<News> {
        let rows = self.table.rows.lock();
        let row = rows.known.get(name)?;
        Some((row.news_at?, row.state))
    }

    /// When somebody last said what the state of the resource is.
    pub(crate) fn looked_at(&self, name: &ResourceName) -> Option<SystemTime> {
        self.table.rows.lock().known.get(name)?.looked_at
    }

    /// Forgets what was found: nobody looks at this resource any more.
    pub(crate) fn forget(&self, name: &ResourceName) {
        let is_changed = {
            let mut rows = self.table.rows.lock();
            rows.known.get_mut(name).is_some_and(|row| {
                (row.looked_at, row.news_at, row.is_overdue) = (None, None, false);
                row.take(ResourceState::Init, CHECKER, "")
            })
        };
        self.tell(is_changed);
    }

    fn change(
        &self,
        permit: &Permit,
        name: &ResourceName,
        change: impl FnOnce(&mut Resource) -> bool,
    ) -> bool {
        let mut rows = self.table.rows.lock();
        // Asked under the lock: `forget` takes it after the permit is withdrawn, so it always comes last.
        if !permit.is_valid() {
            return false;
        }
        rows.known.get_mut(name).is_some_and(change)
    }

    fn tell(&self, is_changed: bool) {
        if is_changed {
            self.table.changes.send_modify(|count| *count += 1);
        }
    }
}

impl Rows {
    fn find_or_bring(&mut self, name: &ResourceName) -> Option<&mut Resource> {
        if !self.known.contains_key(name) {
            if name.class != CLASS_OF_PROGRAMS || self.brought.len() >= BROUGHT_MAX {
                return None;
            }
            self.brought.insert(name.clone());
        }
        let row = self.known.entry(name.clone());
        Some(row.or_insert_with(Resource::new))
    }
}

/// The author of everything that a checker of the daemon finds.
const CHECKER: &str = "checker";

impl Resource {
    /// Whether the state is too old to be trusted.
    pub fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    fn new() -> Resource {
        Resource {
            state: ResourceState::Init,
            since: SystemTime::now(),
            looked_at: None,
            news_at: None,
            is_overdue: false,
            detail: String::new(),
            by: CHECKER.to_owned(),
            history: Vec::new(),
        }
    }

    fn note_look(&mut self) {
        self.looked_at = Some(SystemTime::now());
        self.news_at = Some(Instant::now());
        self.is_overdue = false;
    }

    /// Returns whether the state is another one than before.
    fn take(&mut self, state: ResourceState, by: &str, detail: &str) -> bool {
        self.detail = shortened(detail, TEXT_MAX);
        self.by = shortened(by, TEXT_MAX);
        if self.state == state {
            return false;
        }
        self.state = state;
        self.since = SystemTime::now();
        if self.history.len() == HISTORY_MAX {
            self.history.remove(0);
        }
        self.history.push(Change {
            at: self.since,
            state,
            by: self.by.clone(),
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ResourceState::{Down, Init, Up};

    fn name(id: &str) -> ResourceName {
        crate::testing::name(&format!("tcp.{id}"))
    }

    #[test]
    fn only_changes_of_states_are_counted_and_remembered() {
        let resources = Resources::new([name("a")]);
        let changed = resources.changed();
        for state in [Down, Down, Up, Up, Up] {
            resources.set(&name("a"), state, "me", "words").unwrap();
        }
        assert_eq!(*changed.borrow(), 2);
        let row = &resources.snapshot()[&name("a")];
        let past: Vec<_> = row.history.iter().map(|change| change.state).collect();
        assert_eq!(past, [Down, Up]);
        assert_eq!((row.by.as_str(), row.detail.as_str()), ("me", "words"));
    }

    #[test]
    fn the_last_twenty_changes_stay() {
        let resources = Resources::new([name("a")]);
        for state in [Down, Up].repeat(15) {
            resources.set(&name("a"), state, "me", "").unwrap();
        }
        let row = &resources.snapshot()[&name("a")];
        assert_eq!(row.history.len(), HISTORY_MAX);
        assert_eq!(row.history.last().unwrap().state, Up);
    }

    #[test]
    fn an_unknown_name_is_refused_with_the_known_ones() {
        let resources = Resources::new([name("a"), name("b")]);
        let refused = resources.set(&name("c"), Up, "me", "").unwrap_err();
        assert_eq!(
            refused.to_string(),
            "there is no resource tcp.c; this module has tcp.a, tcp.b"
        );
    }

    #[test]
    fn another_configuration_keeps_the_states_of_known_resources() {
        let resources = Resources::new([name("a"), name("b")]);
        resources.set(&name("a"), Up, "me", "").unwrap();
        let changed = resources.changed();
        resources.replace([name("a"), name("b"), name("a")]);
        assert_eq!(*changed.borrow(), 1, "the same names are no change");
        resources.replace([name("a"), name("c")]);
        assert_eq!(*changed.borrow(), 2);
        let states = [(name("a"), Up), (name("c"), Init)];
        assert_eq!(resources.states(), States::from(states));
    }

    #[test]
    fn programs_bring_custom_resources_along() {
        let custom = |id: usize| crate::testing::name(&format!("custom.{id}"));
        let resources = Resources::new([name("a")]);
        for id in 0..BROUGHT_MAX {
            resources.set(&custom(id), Up, "me", "").unwrap();
        }
        assert!(resources.set(&custom(BROUGHT_MAX), Up, "me", "").is_err());
        resources.set(&custom(0), Down, "me", "").unwrap();
        resources.replace([name("b"), custom(1)]);
        let states = resources.states();
        assert_eq!(states.len(), BROUGHT_MAX + 1);
        assert_eq!((states[&custom(0)], states[&custom(1)]), (Down, Up));
        // From now on the configuration has it, so it goes with the configuration.
        resources.replace([name("b")]);
        assert!(!resources.states().contains_key(&custom(1)));
    }

    fn observed(resources: &Resources) -> Observation {
        let mut observation = Observation::default();
        observation.update(resources);
        observation
    }

    #[test]
    fn an_observation_follows_changed_and_replaced_resources() {
        let resources = Resources::new([name("a"), name("b")]);
        let mut observation = observed(&resources);
        for (other, state) in [("b", Up), ("b", Down), ("c", Up)] {
            let since = Instant::now();
            resources.replace([name("a"), name(other)]);
            resources.set(&name(other), state, "me", "").unwrap();
            observation.update(&resources);
            assert_eq!(*observation.states(), resources.states());
            assert!(observation.are_after(&[name(other)], since));
            assert!(!observation.are_after(&[name("a")], since));
        }
    }

    /// Goal: a finding counts once, whatever happens to the clock of the wall.
    #[test]
    fn old_findings_are_no_news() {
        let (names, since) = ([name("a"), name("b")], Instant::now());
        let resources = Resources::new(names.clone());
        let set = |name| resources.set(name, Down, "me", "").unwrap();
        names.iter().for_each(set);
        assert!(observed(&resources).are_after(&names, since));
        let since = Instant::now();
        set(&names[0]);
        let earlier = observed(&resources);
        set(&names[1]);
        assert!(!earlier.are_after(&names, since));
        assert!(observed(&resources).are_after(&names, since));
    }

    /// Goal: a check that overlaps a restart does not count as a second failure.
    #[test]
    fn regression_a_check_is_as_old_as_its_beginning() {
        let names = [name("a")];
        let resources = Resources::new(names.clone());
        let permit = resources.permit(&names[0]).unwrap();
        let (began, restarted) = (Instant::now(), Instant::now());
        resources.report_check(&permit, &names[0], Down, "", began);
        assert!(!observed(&resources).are_after(&names, restarted));
    }

    #[test]
    fn an_overdue_state_stays_and_is_told_until_the_next_report() {
        let (resources, permit) = (Resources::new([name("a")]), Permit::new());
        resources.report(&permit, &name("a"), Up, "");
        resources.set_overdue(&permit, &name("a"), Some("it hangs"));
        assert_eq!(resources.overdue().unwrap(), "tcp.a is overdue: it hangs");
        assert_eq!(resources.states()[&name("a")], Up);
        resources.set(&name("a"), Up, "me", "").unwrap();
        assert_eq!(resources.overdue(), None);
    }

    #[test]
    fn a_checker_that_was_ended_writes_no_more() {
        let resources = Resources::new([name("a")]);
        let permit = Permit::new();
        resources.report(&permit, &name("a"), Up, "");
        permit.withdraw();
        resources.forget(&name("a"));
        resources.report(&permit, &name("a"), Down, "late");
        assert_eq!(resources.states()[&name("a")], Init);
    }
}
