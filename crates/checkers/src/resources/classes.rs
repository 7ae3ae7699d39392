//! Classes of `<proc>` that a module names itself. Their checkers look only between `errd enable` and `errd disable`.

use super::{Permit, Resources};
use crate::Moment;
use module::{ResourceName, When};
use std::collections::BTreeMap;

/// Checkers that scripts enable and disable together.
#[derive(Clone, Default)]
pub struct Class {
    /// Their resources.
    pub resources: Vec<ResourceName>,
    /// They look.
    pub is_enabled: bool,
    /// `prestart` has enabled them, so they do not belong to a role.
    outlives_role: bool,
    permits: BTreeMap<ResourceName, Permit>,
}

impl Resources {
    /// Takes the classes of a configuration. One that is known stays enabled or disabled.
    pub fn set_classes(&self, wanted: &BTreeMap<String, Vec<ResourceName>>) {
        let mut classes = self.table.classes.lock();
        classes.retain(|name, _| wanted.contains_key(name));
        for (name, resources) in wanted {
            let class = classes.entry(name.clone()).or_default();
            class.resources.clone_from(resources);
            if !class.is_enabled {
                self.disable(class);
            }
        }
    }

    /// The classes by their names.
    pub fn classes(&self) -> BTreeMap<String, Class> {
        self.table.classes.lock().clone()
    }

    /// Enables or disables a class, if it exists. A disabled one reports nothing from now on, not even of a look that is under way.
    pub fn switch_class(&self, name: &str, is_enabled: bool) {
        match self.table.classes.lock().get_mut(name) {
            Some(class) if is_enabled => class.is_enabled = true,
            Some(class) => self.disable(class),
            None => return,
        }
        self.tell(true);
    }

    /// Disables the classes whose processes end with this change, because a stop script that is killed cannot do it.
    pub(crate) fn follow_classes(&self, from: Moment, to: Moment) {
        let has_role_ended = from.calls_for(When::Both) && !to.calls_for(When::Both);
        for class in self.table.classes.lock().values_mut() {
            if from == Moment::Stopped {
                class.outlives_role = class.is_enabled;
            } else if to == Moment::Stopped || has_role_ended && !class.outlives_role {
                self.disable(class);
            }
        }
    }

    /// Disables the classes that `prestart` has not enabled. A start that is cut short enables classes, but never reaches a role.
    pub fn disable_classes_of_role(&self) {
        for class in self.table.classes.lock().values_mut() {
            if class.is_enabled && !class.outlives_role {
                self.disable(class);
            }
        }
    }

    /// A permit for the checker of this resource; `None` while its class is disabled.
    pub(crate) fn permit(&self, name: &ResourceName) -> Option<Permit> {
        let (permit, mut classes) = (Permit::new(), self.table.classes.lock());
        if let Some(class) = classes
            .values_mut()
            .find(|class| class.resources.contains(name))
        {
            if !class.is_enabled {
                return None;
            }
            class.permits.insert(name.clone(), permit.clone());
        }
        Some(permit)
    }

    fn disable(&self, class: &mut Class) {
        class.is_enabled = false;
        std::mem::take(&mut class.permits)
            .values()
            .for_each(Permit::withdraw);
        for name in &class.resources {
            self.forget(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regression_a_class_ends_with_a_start_that_is_cut_short() {
        let resources = Resources::new([]);
        resources.set_classes(
            &["early", "late"]
                .map(|name| (name.to_owned(), Vec::new()))
                .into(),
        );
        resources.switch_class("early", true);
        resources.follow_classes(Moment::Stopped, Moment::Waiting);
        resources.switch_class("late", true);
        resources.disable_classes_of_role();
        let classes = resources.classes();
        assert!(classes["early"].is_enabled && !classes["late"].is_enabled);
    }
}
