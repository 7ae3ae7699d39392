//! A directory whose disk can be made to stand still: it lies on a mount of our own.

use std::sync::Arc;

use crate::Epoch;
use crate::Gate;
use crate::primary::{Primary, PrimaryOptions};
use crate::testing::TestCopy;

/// Copies made in it must be gone before it is.
pub(crate) struct SlowPlace {
    gate: Arc<Gate>,
    _served: Primary,
    below: TestCopy,
}

impl SlowPlace {
    pub(crate) fn new() -> SlowPlace {
        needs::fuse();
        let (below, gate) = (TestCopy::new(), Arc::new(Gate::open_forever()));
        let served = Primary::start(
            below.copy.clone(),
            Epoch(1),
            false,
            gate.clone(),
            Box::new(|_| {}),
            PrimaryOptions::default(),
        );
        SlowPlace {
            gate,
            _served: served.unwrap(),
            below,
        }
    }

    /// A copy that stands still when this place does.
    pub(crate) fn copy(&self) -> TestCopy {
        TestCopy::on(tempfile::tempdir_in(self.below.path()).unwrap())
    }

    /// Makes everything that needs this disk wait from now on.
    pub(crate) fn stand_still(&self) {
        self.gate.close();
    }

    /// The disk answers again.
    pub(crate) fn go_on(&self) {
        self.gate.set_forever();
    }
}

impl Drop for SlowPlace {
    /// A test that failed must not leave anybody waiting.
    fn drop(&mut self) {
        self.go_on();
    }
}
