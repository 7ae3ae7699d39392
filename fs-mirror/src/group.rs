//! All replicated directories of a module, as one copy.
//!
//! Each directory has its own mount, state directory and link, so the directories may lie on different file systems. They share the gate,
//! the epoch and the number of each session. Good news, such as "resynchronised", holds for the group when it holds for every directory;
//! bad news of one directory holds for the group.
//!
//! The first directory keeps the state directory and the name of its module, so a group of one looks like a single directory on the disk
//! and on the wire.

mod aside;
mod copy;
mod cover;
mod names;
mod primary;
mod secondary;
#[cfg(test)]
mod tests;

pub use aside::AsideGroup;
pub use copy::CopyGroup;
pub use cover::CoverGroup;
pub use names::{StreamName, is_state_of_directory, state_of_directory};
pub use primary::{PrimaryGroup, RegroupError};
pub use secondary::SecondaryGroup;

/// Does `work` for every item at the same time, so that deadlines do not add up and a disk that hangs keeps no other directory mounted.
/// Returns the first error when all have ended.
fn side_by_side<T: Send, E: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let (mut items, work) = (items.into_iter(), &work);
    let first = items.next();
    std::thread::scope(|scope| {
        let others: Vec<_> = items.map(|item| scope.spawn(move || work(item))).collect();
        let mut outcome = first.map_or(Ok(()), work);
        for other in others {
            let joined = other.join();
            outcome = outcome.and(joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        outcome
    })
}

/// As [`side_by_side`], but the nested directories follow the others, whose mounts hold theirs.
fn outermost_first<T: Send, E: Send>(
    items: impl IntoIterator<Item = T>,
    is_nested: impl Fn(&T) -> bool,
    work: impl Fn(T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let (nested, outermost): (Vec<T>, Vec<T>) = items.into_iter().partition(is_nested);
    side_by_side(outermost, &work).and(side_by_side(nested, &work))
}
