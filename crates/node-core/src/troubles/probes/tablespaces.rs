//! PostgreSQL's crash recovery needs the directory of a dropped tablespace until a checkpoint has passed its records.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Three times the default `checkpoint_timeout`.
const NEEDED_FOR: Duration = Duration::from_secs(900);

/// The tablespaces outside the mirror during one run of the application, and when each was last seen.
#[derive(Default)]
pub struct Tablespaces {
    started_unix_ms: Option<u64>,
    seen: BTreeMap<String, Instant>,
}

impl Tablespaces {
    /// Adds those that were dropped recently to the `links` that leave the mirror. A restart makes a checkpoint.
    pub fn add_dropped(
        &mut self,
        links: &mut Vec<String>,
        started_unix_ms: Option<u64>,
        now: Instant,
    ) {
        let is_same_run = std::mem::replace(&mut self.started_unix_ms, started_unix_ms)
            == started_unix_ms
            && started_unix_ms.is_some();
        self.seen
            .retain(|link, at| is_same_run && !links.contains(link) && now < *at + NEEDED_FOR);
        let dropped = Vec::from_iter(self.seen.keys().map(|it| {
            format!("{it} (dropped, but crash recovery may need it until the module restarts)")
        }));
        self.seen.extend(
            links
                .iter()
                .filter(|it| it.contains("/pg_tblspc/"))
                .map(|it| (it.clone(), now)),
        );
        links.extend(dropped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_tablespace_counts_until_a_checkpoint_is_likely() {
        let began = Instant::now();
        let left = |link: &str, start, elapsed| {
            let (mut known, mut links) = (Tablespaces::default(), Vec::new());
            known.add_dropped(&mut vec![link.to_owned()], Some(1), began);
            known.add_dropped(&mut links, start, began + elapsed);
            links.len()
        };
        let (link, soon) = ("/db/pg_tblspc/1 -> /fast", NEEDED_FOR / 2);
        assert_eq!(left(link, Some(1), soon), 1);
        assert_eq!(
            [
                left(link, Some(2), soon),
                left(link, None, soon),
                left(link, Some(1), NEEDED_FOR),
                left("/db/a -> /b", Some(1), soon)
            ],
            [0; 4]
        );
    }
}
