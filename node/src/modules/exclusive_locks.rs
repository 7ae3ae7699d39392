//! Locks on what only one module of this server may do at a time.
//!
//! The agents decide under one mutex. So two modules that get their roles from the same entry of the log cannot both find a lock free.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consensus::state::ModuleName;
use parking_lot::Mutex;

/// The thing that a lock allows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Running an application of this `exclusive` group.
    Group(String),
    /// Handing a role to the server that `defaultprim` names.
    Failback,
}

/// The locks of this server, and who has them.
#[derive(Clone, Default)]
pub struct ExclusiveLocks(Arc<Mutex<BTreeMap<Purpose, BTreeSet<ModuleName>>>>);

/// Free again when it is dropped.
pub struct ExclusiveGuard {
    locks: ExclusiveLocks,
    purpose: Purpose,
    module: ModuleName,
}

impl ExclusiveLocks {
    /// Takes a lock; `None`: it is held.
    pub fn take(&self, purpose: Purpose, module: &ModuleName) -> Option<ExclusiveGuard> {
        self.take_if(purpose, module, BTreeSet::is_empty)
    }

    /// Takes a lock even if it is held, for an application that already ran when it got its group.
    pub fn share(&self, purpose: Purpose, module: &ModuleName) -> Option<ExclusiveGuard> {
        self.take_if(purpose, module, |holders| !holders.contains(module))
    }

    fn take_if(
        &self,
        purpose: Purpose,
        module: &ModuleName,
        is_free: impl Fn(&BTreeSet<ModuleName>) -> bool,
    ) -> Option<ExclusiveGuard> {
        let mut locks = self.0.lock();
        let holders = locks.entry(purpose.clone()).or_default();
        is_free(holders).then(|| {
            holders.insert(module.clone());
            ExclusiveGuard {
                locks: self.clone(),
                purpose,
                module: module.clone(),
            }
        })
    }

    /// A module that has the lock.
    pub fn holder(&self, purpose: &Purpose) -> Option<ModuleName> {
        self.0.lock().get(purpose)?.first().cloned()
    }
}

impl ExclusiveGuard {
    /// The thing that it allows.
    pub fn purpose(&self) -> &Purpose {
        &self.purpose
    }
}

impl Drop for ExclusiveGuard {
    fn drop(&mut self) {
        self.locks.0.lock().retain(|purpose, holders| {
            if *purpose == self.purpose {
                holders.remove(&self.module);
            }
            !holders.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_free_when_its_last_holder_has_left() {
        let locks = ExclusiveLocks::default();
        let [shop, mail, wiki] = ["shop", "mail", "wiki"].map(|name| name.parse().unwrap());
        let group = || Purpose::Group("big".to_owned());
        let first = locks.take(group(), &shop).unwrap();
        assert!(locks.take(Purpose::Failback, &shop).is_some());
        assert!(locks.take(group(), &mail).is_none());
        let second = locks.share(group(), &mail).unwrap();
        drop(first);
        assert_eq!(locks.holder(&group()), Some(mail));
        assert!(locks.take(group(), &wiki).is_none());
        drop(second);
        assert!(locks.take(group(), &wiki).is_some());
    }
}
