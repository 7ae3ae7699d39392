//! The calls that mounts have under way on the disk of a copy. A disk may answer every probe and still hang at one bad sector.

use std::sync::Arc;

use parking_lot::Mutex;

/// One call to the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskCall {
    /// No other call to this copy has the same.
    pub number: u64,
    /// Its name for operators.
    pub operation: &'static str,
    /// Its work grows with the file, as that of a sync does.
    pub is_lengthy: bool,
}

/// Each thread and each asynchronous read has at most a few entries. They outlast the mount, as a call that hangs does.
#[derive(Debug, Default)]
pub(crate) struct DiskCalls(Mutex<Calls>);

#[derive(Debug, Default)]
struct Calls {
    begun: u64,
    under_way: Vec<DiskCall>,
}

impl DiskCalls {
    /// Makes a call that needs a few blocks of the disk. It must wait for nothing else, here and below.
    pub(crate) fn brief<T>(&self, operation: &'static str, call: impl FnOnce() -> T) -> T {
        self.make(operation, false, call)
    }

    pub(crate) fn lengthy<T>(&self, operation: &'static str, call: impl FnOnce() -> T) -> T {
        self.make(operation, true, call)
    }

    /// Starts a brief call for which no thread waits. It lasts as long as the result.
    pub(crate) fn start(self: &Arc<Self>, operation: &'static str) -> StartedCall {
        StartedCall(Arc::clone(self), self.add(operation, false))
    }

    fn make<T>(&self, operation: &'static str, is_lengthy: bool, call: impl FnOnce() -> T) -> T {
        let number = self.add(operation, is_lengthy);
        let outcome = call();
        self.remove(number);
        outcome
    }

    fn add(&self, operation: &'static str, is_lengthy: bool) -> u64 {
        let mut calls = self.0.lock();
        let number = calls.begun;
        calls.begun += 1;
        calls.under_way.push(DiskCall {
            number,
            operation,
            is_lengthy,
        });
        number
    }

    fn remove(&self, number: u64) {
        self.0.lock().under_way.retain(|call| call.number != number);
    }
}

/// See [`DiskCalls::start`].
#[derive(Debug)]
pub(crate) struct StartedCall(Arc<DiskCalls>, u64);

impl Drop for StartedCall {
    fn drop(&mut self) {
        self.0.remove(self.1);
    }
}

impl super::Copy {
    /// The calls that wait for the disk right now.
    pub fn calls_under_way(&self) -> Vec<DiskCall> {
        self.calls.0.lock().under_way.clone()
    }
}
