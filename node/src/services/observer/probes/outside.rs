//! The evidence for the condition `data`: what the application has open outside the mirror, and what the watcher has seen it write there.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Unknown};
use api::peer::v1::ServiceProbes;
use protect::coverage::{Addition, Coverage};
use watcher::{Activity, LASTING, Query};

use crate::shell::blocking::blocking;
use crate::shell::open_files::footprint::{Footprint, PLACES_MAX, Scope};

/// The watcher starts together with the first module.
const START_SLACK: Duration = Duration::from_secs(1);

/// What the application has done, with only those writes that a failover would lose. `written` are such files from earlier.
pub(super) async fn watch(
    scope: Scope,
    owners: Vec<String>,
    written: &[String],
    within: Duration,
    is_urgent: bool,
) -> io::Result<Activity> {
    let query = Query {
        owners,
        within: Some(within),
        written: written.iter().map(PathBuf::from).collect(),
    };
    let mut activity = crate::shell::open_files::watcher::activity(query.clone()).await?;
    let coverage = &scope.coverage;
    // A check that follows the first write must not pass.
    if is_urgent
        && !coverage.replicated.is_empty()
        && activity
            .fresh
            .iter()
            .any(|it| coverage.of_write(it).is_some())
    {
        tokio::time::sleep(LASTING).await;
        activity = crate::shell::open_files::watcher::activity(Query {
            within: Some(within + LASTING),
            ..query
        })
        .await?;
    }
    let scratch = activity.written.iter().filter(|it| coverage.is_scratch(it));
    activity.scratch = scratch
        .filter_map(|it| Some(it.parent()?.to_owned()))
        .collect();
    let of_host = activity
        .read
        .extract_if(.., |file| coverage.compares_on_hosts(file));
    activity.opened.extend(of_host);
    activity
        .opened
        .retain(|file| coverage.is_open(file) || coverage.compares_on_hosts(file));
    activity
        .written
        .retain(|it| coverage.of_write(it).is_some());
    // `data_outside` reports what it writes.
    let own = activity
        .written
        .iter()
        .chain(&activity.fresh)
        .filter_map(|it| coverage.of_write(it));
    let own = Vec::from_iter(own.map(|it| it.path));
    activity
        .read
        .retain(|file| coverage.misses_read(file) && !own.iter().any(|it| file.starts_with(it)));
    if !activity.written.is_empty() || !activity.read.is_empty() {
        let exempt = blocking(move || scope.exempt()).await;
        for files in [&mut activity.written, &mut activity.read] {
            files.retain(|file| !exempt.iter().any(|it| file.starts_with(it)));
        }
    }
    Ok(activity)
}

pub(super) struct Evidence<'a> {
    pub(super) coverage: &'a Coverage,
    pub(super) activity: &'a io::Result<Activity>,
    /// The directories and volumes of its open files.
    pub(super) open: &'a BTreeSet<String>,
    /// The files that it has left on the standby.
    pub(super) on_standby: &'a [String],
    pub(super) footprint: &'a Footprint,
    pub(super) running_for: Duration,
}

impl Evidence<'_> {
    /// Why the watcher may have missed a write.
    pub(super) fn blindness(&self) -> Option<&str> {
        let activity = self.activity.as_ref().ok()?;
        let has_gap = activity.complete_for + START_SLACK < self.running_for;
        activity
            .unwatched
            .as_deref()
            .or(self
                .footprint
                .has_containers
                .then_some("it runs containers"))
            .or(has_gap.then_some("the watcher has missed events since the application started"))
    }

    /// Sets `files`, and the options of `skcli module add` that fix a failure.
    pub(super) fn judge(&self, found: &mut ServiceProbes) {
        let coverage = self.coverage;
        let written = self
            .activity
            .iter()
            .flat_map(|it| &it.written)
            .filter_map(|it| coverage.of_write(it));
        let open = self
            .open
            .iter()
            .map(Path::new)
            .filter(|it| it.is_absolute() && !self.footprint.has_containers);
        let mut additions =
            Addition::outermost(written.chain(open.clone().filter_map(|it| coverage.addition(it))));
        if additions.is_empty() && self.open.is_empty() {
            additions = Addition::outermost(
                self.on_standby
                    .iter()
                    .filter_map(|it| coverage.of_write(Path::new(it))),
            );
            found.are_files_on_standby = !additions.is_empty();
        }
        additions.truncate(PLACES_MAX);
        // An acceptance from 0.3 names the directories of the open files.
        let further = additions
            .iter()
            .filter(|it| !open.clone().any(|open| open.starts_with(&it.path)));
        let places = Vec::from_iter(
            self.open
                .iter()
                .cloned()
                .chain(further.map(|it| it.path.display().to_string())),
        );
        let result = match (self.activity, self.blindness()) {
            _ if coverage.replicated.is_empty() => NotChecked.with("nothing is replicated"),
            _ if !places.is_empty() => Failed.with(places.join(", ")),
            _ if !self.footprint.has_processes => {
                NotChecked.with("no process of the application is known")
            }
            (Err(error), _) => Unknown.with(format!(
                "the watcher of its files does not respond: {error}"
            )),
            (_, Some(why)) => NotChecked.with(format!(
                "writes outside the mirror may go unnoticed, because {why}"
            )),
            (_, None) => Confirmed
                .with("it has written no data outside the mirror, and no link points to any"),
        };
        found.files = Some(result);
        found.additions = additions.iter().map(Addition::option).collect();
    }
}
