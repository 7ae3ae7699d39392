//! The role of a file system. That of a secondary can be promoted once, and keeps its open files.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::shipping::{Completion, Shipping};
use super::{Fs, MountAccess, NodeId, OnFault};
use crate::{CacheMode, Copy, Gate};

pub(super) struct Role<C: Completion> {
    pub(super) access: MountAccess,
    pub(super) cache: CacheMode,
    pub(super) allows_whiteouts: bool,
    pub(super) gate: Arc<Gate>,
    pub(super) shipping: Arc<dyn Shipping<C>>,
    pub(super) on_fault: OnFault,
}

impl<C: Completion> Role<C> {
    pub(super) fn new(
        copy: &Copy,
        access: MountAccess,
        gate: Arc<Gate>,
        shipping: Arc<dyn Shipping<C>>,
        on_fault: OnFault,
    ) -> Role<C> {
        let cache = match access {
            MountAccess::ReadWrite => copy.tuning().get().cache,
            MountAccess::ReadOnly => CacheMode::WriteThrough,
        };
        Role {
            access,
            cache,
            allows_whiteouts: copy.tuning().get().allows_whiteouts,
            gate,
            shipping,
            on_fault,
        }
    }
}

impl<C: Completion> Fs<C> {
    pub(super) fn role(&self) -> &Role<C> {
        self.promoted_role.get().unwrap_or(&self.first_role)
    }

    /// Whether a secondary lets files be opened for writing. It still refuses every change.
    pub(crate) fn expects_promotion(&self) -> bool {
        self.expects_promotion.load(Ordering::Acquire)
    }

    pub(crate) fn set_expects_promotion(&self, expects: bool) {
        self.expects_promotion.store(expects, Ordering::Release);
    }

    /// The objects whose content the kernel may have cached.
    pub(crate) fn live_nodes(&self) -> Vec<NodeId> {
        self.inodes.live_nodes()
    }

    /// Replication must have stopped changing the copy, and the kernel must have dropped its pages.
    pub(crate) fn promote(
        &self,
        copy: &Copy,
        gate: Arc<Gate>,
        shipping: Arc<dyn Shipping<C>>,
        on_fault: OnFault,
    ) {
        self.inodes.set_only_read(false);
        let role = Role::new(copy, MountAccess::ReadWrite, gate, shipping, on_fault);
        assert!(
            self.promoted_role.set(role).is_ok(),
            "a mount serves one tenure"
        );
        self.set_expects_promotion(false);
    }
}
