//! When the application of each module last started on this server, for the modules that depend on it.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Unix times in milliseconds, of the applications that run.
#[derive(Default)]
pub struct StartTimes(Mutex<BTreeMap<String, u64>>);

impl StartTimes {
    /// Notes when the application has started; `None`: it has stopped.
    pub fn set(&self, module: String, at_unix_ms: Option<u64>) {
        match at_unix_ms {
            Some(at) => self.0.lock().insert(module, at),
            None => self.0.lock().remove(&module),
        };
    }

    /// When the application started; `None`: it does not run.
    pub fn of(&self, module: &str) -> Option<u64> {
        self.0.lock().get(module).copied()
    }
}
