//! An empty crate in place of `chrono-tz`, because its dependents here use nothing of it.
