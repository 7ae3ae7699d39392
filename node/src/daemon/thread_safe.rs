//! Proves once that a type is `Send` and `Sync`.
//!
//! The compiler proves it again for every future that refers to the type, through all fields. For the two types that nearly every
//! future of the daemon refers to, that is a third of the build time of this crate.

/// Implements `Send` and `Sync` for a struct. Does not compile unless every field is listed, and is both.
macro_rules! thread_safe {
    ($name:ident: $($field:ident)*) => {
        const _: fn(&$name) = |$name { $($field),* }| {
            fn require<T: Send + Sync>(_: &T) {}
            $(require($field);)*
        };
        // SAFETY: every field is `Send`, as the constant above checks.
        #[allow(unsafe_code)]
        unsafe impl Send for $name {}
        // SAFETY: every field is `Sync`, as the constant above checks.
        #[allow(unsafe_code)]
        unsafe impl Sync for $name {}
    };
}

pub(crate) use thread_safe;
