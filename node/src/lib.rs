//! The parts of the Sidekick daemon.
//!
//! `core` decides what must run here (pure), `agent` does it for one module, `shell` touches the machine, `security` holds keys, `listener`
//! serves the port, `services` answers requests, `daemon` connects them. `membership` keeps this server in its cluster,
//! `modules` holds what it keeps about modules beside their agents, and `history` what has happened.

pub mod agent;
pub mod daemon;
pub mod history;
pub mod member;
pub mod membership;
pub mod modules;
pub mod on_demand;
pub mod paths;
pub mod services;

use ::security::{self, listener};
use ::shell;
use node_core as core;

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::{fs, io};

    /// What a reader takes in at a glance. A folder that outgrows it is sorted by subject.
    const ENTRIES_MAX: usize = 20;

    #[test]
    fn no_folder_of_the_source_is_crowded() -> io::Result<()> {
        let mut folders = vec![PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src")];
        while let Some(folder) = folders.pop() {
            let entries = fs::read_dir(&folder)?.collect::<io::Result<Vec<_>>>()?;
            let count = entries.len();
            assert!(
                count <= ENTRIES_MAX,
                "{} has {count} entries",
                folder.display()
            );
            let paths = entries.iter().map(fs::DirEntry::path);
            folders.extend(paths.filter(|path| path.is_dir()));
        }
        Ok(())
    }
}
