//! Brings the content and the settings of a farm's source to its other servers, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::peer::v1::Verb;
use consensus::state::{ModuleName, Note, ServerId};
use module::{Configuration, Matching};
use protect::accounts::{Kind, Names};
use protect::application::Application;
use protect::coverage::Coverage;
use protect::discovery::AwaitStart;
use protect::farm::{FarmFiles, MarkLoaded, ObserveFarm, Reload};
use protect::files::{Choice, Comparison, ListContent, Scope, Set};
use protect::inventory::Inspect;
use protect::standby::Adjust;
use protect::task::Task;

use super::abridged;
use super::adjustment::{Adjustment, Numbers};
use super::copying::{PATHS_SHOWN_MAX, Route, paths};
use crate::core::cluster::farm_source::{FarmSource, Rejected, is_held};
use crate::core::cluster::maintenance::Maintenance;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::security::ServerSecret;
use crate::services::module::control;
use crate::services::module::maintenance::documents::Editor;
use crate::services::restriction;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;
use crate::shell::task::backup_directory;

pub(super) const WHAT: &str = "the files did not reach all servers";
/// The kind of a refusal after a server has failed to load the settings. They may also be why it no longer responds, so no further server
/// gets them.
const REJECTED: &str = "settings_rejected";

pub(in crate::services) struct Rollout {
    daemon: Arc<Daemon>,
    member: Arc<Member>,
    module: ModuleName,
    matching: Matching,
    source: ServerId,
    author: String,
    /// With [`Choice::All`], an operator has asked for it, so the own changes of the other servers are saved and replaced.
    pub(super) choice: Choice,
    /// The operator has named the source, which is therefore followed even if it looks damaged.
    pub(super) is_confirmed: bool,
}

/// The result of [`Rollout::run`].
#[derive(Default)]
pub(in crate::services) struct Progress {
    pub(in crate::services) steps: Vec<String>,
    /// A server that is up does not run with the settings of the source.
    pub(in crate::services) is_behind: bool,
    /// The first reason why a server was left out.
    pub(in crate::services) obstacle: Option<Refusal>,
}

impl Rollout {
    pub(in crate::services) fn new(
        (daemon, member): (&Arc<Daemon>, &Arc<Member>),
        module: &ModuleName,
        configuration: &Configuration,
        source: ServerId,
        author: &str,
    ) -> Rollout {
        Rollout {
            daemon: Arc::clone(daemon),
            member: Arc::clone(member),
            module: module.clone(),
            matching: Coverage::of(configuration).matching,
            source,
            author: author.to_owned(),
            choice: Choice::None,
            is_confirmed: false,
        }
    }

    fn replaces(&self) -> bool {
        self.choice == Choice::All
    }

    /// A new server has only the defaults of the application.
    fn choice_for(&self, target: ServerId) -> &Choice {
        match self.choice {
            Choice::None if is_held(&self.member.state(), &self.module, target) => &Choice::All,
            Choice::None | Choice::All | Choice::Paths(_) => &self.choice,
        }
    }

    fn route(&self, target: ServerId) -> Route<'_> {
        Route {
            member: &self.member,
            what: WHAT,
            module: self.module.as_str(),
            servers: [self.source, target],
        }
    }

    fn require_sound(&self, target: ServerId, files: &Comparison) -> Result<(), Refusal> {
        match self.is_confirmed {
            true => Ok(()),
            false => self.route(target).require_sound(files),
        }
    }

    async fn on<T: Task>(&self, server: ServerId, task: T) -> Result<T::Output, Refusal> {
        task::run(&self.member, server, WHAT, task).await
    }

    pub(in crate::services) async fn observe(
        &self,
        server: ServerId,
    ) -> Result<FarmFiles, Refusal> {
        self.on(server, self.observation()?).await
    }

    fn observation(&self) -> Result<ObserveFarm, Refusal> {
        let secret = ServerSecret::of(&self.member.security)
            .ok_or_else(|| restriction::not_a_server(WHAT))?;
        Ok(ObserveFarm {
            module: self.module.to_string(),
            matching: self.matching.clone(),
            key: secret.digest_key(),
        })
    }

    /// The other servers that are up. Those that already serve come first.
    pub(super) fn targets(&self) -> Vec<ServerId> {
        let state = self.member.state();
        let hosts = state
            .farm(&self.module)
            .into_iter()
            .flat_map(|it| it.servers.keys().copied());
        let mut targets =
            Vec::from_iter(hosts.filter(|host| *host != self.source && state.is_up(*host)));
        targets.sort_by_key(|it| is_held(&state, &self.module, *it));
        targets
    }

    /// `ours` is the state of the source. A failure keeps the change from the remaining servers.
    pub(in crate::services) async fn run(
        &self,
        ours: &FarmFiles,
        copies_settings: bool,
    ) -> Progress {
        let (mut progress, mut ready) = (Progress::default(), Vec::new());
        // New settings may name new content.
        for target in self.targets() {
            let copied = async {
                let (theirs, route) = (self.observe(target).await?, self.route(target));
                route
                    .share_starts([&ours.starts, &theirs.starts], false)
                    .await?;
                let mut undecided = None;
                if !ours.content_standing.agrees_with(&theirs.content_standing) {
                    let (steps, held) = self.copy_content(target, false).await?;
                    progress.steps.extend(steps);
                    undecided = held;
                }
                if !ours
                    .settings_standing
                    .agrees_with(&theirs.settings_standing)
                {
                    let has_edits = ours.settings != theirs.settings;
                    undecided = undecided.or(self.record_settings(target, has_edits).await?);
                }
                progress.obstacle = progress.obstacle.take().or(undecided);
                Ok::<_, Refusal>(theirs)
            };
            match Box::pin(copied).await {
                Ok(theirs) => ready.push((target, theirs)),
                Err(refusal) if refusal.is_unavailable() => {
                    _ = progress.obstacle.get_or_insert(refusal)
                }
                Err(refusal) => {
                    progress.obstacle = Some(refusal);
                    break;
                }
            }
        }
        ready.retain(|(target, theirs)| {
            !theirs.is_loaded
                || theirs.settings != ours.settings
                || is_held(&self.member.state(), &self.module, *target)
        });
        progress.is_behind = !ours.is_loaded || !ready.is_empty();
        let settings = ours.settings_digest();
        let rejected =
            FarmSource::of(&self.member.state(), &self.module).and_then(|it| it.rejected);
        match rejected.clone().filter(|rejected| {
            rejected.settings == settings && progress.is_behind && !self.replaces()
        }) {
            Some(it) => progress.obstacle = Some(Refusal::not_now(WHAT, it.why).next(it.next)),
            None if copies_settings => {
                let result = Box::pin(self.roll_out_settings(ours, ready, &mut progress)).await;
                let rejection = result
                    .as_ref()
                    .err()
                    .filter(|it| it.has_kind(REJECTED))
                    .map(|it| Rejected {
                        settings,
                        why: it.why().to_owned(),
                        next: it.next_command().to_owned(),
                    });
                let recorded = match rejection == rejected {
                    true => Ok(()),
                    false => self.edit(|it| it.rejected.clone_from(&rejection)).await,
                };
                match result.and_then(|it| recorded.map(|()| it)) {
                    Ok(is_complete) => progress.is_behind = !is_complete,
                    Err(refusal) => progress.obstacle = Some(refusal),
                }
            }
            None => {}
        }
        self.note(&progress.steps);
        progress
    }

    async fn roll_out_settings(
        &self,
        ours: &FarmFiles,
        behind: Vec<(ServerId, FarmFiles)>,
        progress: &mut Progress,
    ) -> Result<bool, Refusal> {
        self.require_complete(ours)?;
        let mut expected = ours.running.clone();
        if !ours.is_loaded {
            // The change may close a port.
            expected.listeners.clear();
            self.load(self.source, ours, ours, expected).await?;
            expected = self.observe(self.source).await?.running;
            progress.steps.push(format!(
                "{} has loaded its settings",
                self.member.name_of(self.source)
            ));
        }
        let mut is_complete = true;
        for (target, theirs) in behind {
            match Box::pin(self.copy_settings(target, [ours, &theirs], expected.clone())).await {
                Ok(steps) => progress.steps.extend(steps),
                Err(refusal) if refusal.has_kind(REJECTED) => return Err(refusal),
                Err(refusal) => {
                    is_complete = false;
                    progress.obstacle.get_or_insert(refusal);
                }
            }
        }
        Ok(is_complete)
    }

    /// Refuses settings that would fail elsewhere, or that are not the ones which the operator has written.
    pub(super) fn require_complete(&self, ours: &FarmFiles) -> Result<(), Refusal> {
        let (module, source) = (&self.module, self.member.name_of(self.source));
        if let Some(saved) = ours.reverted.as_ref().filter(|_| !self.replaces()) {
            let why = format!(
                "{source} did not start with its newer settings, and has saved them in {}",
                saved.display()
            );
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "skcli module match {module}    # after fixing those files and copying them back, or to keep the present ones"
            )));
        }
        if !ours.unlisted.is_empty() {
            let options = ours
                .unlisted
                .iter()
                .flat_map(|it| ["--dir".to_owned(), it.display().to_string()]);
            let why = format!(
                "the settings name {}, which is not copied",
                paths(&ours.unlisted)
            );
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "skcli module add {module} {}    # or with --local, if each server has its own",
                module::shell_words(&Vec::from_iter(options))
            )));
        }
        Ok(())
    }

    /// Files are written with the names of their owners, so the accounts only have to exist.
    async fn plan(
        &self,
        target: ServerId,
        wanted: Inspect,
        owners: &Names,
    ) -> Result<Adjustment, Refusal> {
        Adjustment::plan(
            &self.member,
            WHAT,
            [self.source, target],
            wanted,
            Numbers::Aligned(owners),
        )
        .await
    }

    /// `found` has what only `protect` knows.
    pub(super) async fn plan_settings(
        &self,
        target: ServerId,
        found: &Application,
    ) -> Result<Adjustment, Refusal> {
        let adjustment = self.compare_settings(target, found).await?;
        adjustment.require_software(WHAT)?;
        self.require_sound(target, &adjustment.files)?;
        Ok(adjustment)
    }

    async fn compare_settings(
        &self,
        target: ServerId,
        found: &Application,
    ) -> Result<Adjustment, Refusal> {
        let mut matching = self.matching.clone();
        let users = std::mem::take(&mut matching.accounts)
            .into_iter()
            .map(|it| (Kind::User, it));
        let wanted = Inspect {
            matching,
            links: found.links.clone(),
            directories: found.local_directories.iter().cloned().collect(),
            module: self.module.to_string(),
            ..Inspect::default()
        };
        let owners = users.chain(found.other_accounts.clone()).collect();
        let mut adjustment = self.plan(target, wanted, &owners).await?;
        adjustment.choose(self.choice_for(target));
        Ok(adjustment)
    }

    /// Records the settings that are equal. Edited files wait for their rollout, but a change of directories needs no reload.
    /// Returns what an operator must decide.
    async fn record_settings(
        &self,
        target: ServerId,
        has_edits: bool,
    ) -> Result<Option<Refusal>, Refusal> {
        let route = self.route(target);
        let mut adjustment = self
            .compare_settings(target, &Application::default())
            .await?;
        let obstacle = self
            .require_sound(target, &adjustment.files)
            .and_then(|()| route.require_decided(&adjustment.files));
        if has_edits || obstacle.is_err() || !adjustment.accounts.ensured.is_empty() {
            adjustment.files.postpone();
        }
        route.copy(adjustment.files).await?;
        Ok(obstacle.err())
    }

    /// Returns the steps, and what an operator must decide.
    pub(super) async fn copy_content(
        &self,
        target: ServerId,
        is_dry_run: bool,
    ) -> Result<(Vec<String>, Option<Refusal>), Refusal> {
        let list = |server| {
            let task = ListContent {
                module: self.module.to_string(),
                matching: self.matching.clone(),
            };
            self.on(server, task)
        };
        let (ours, theirs) = tokio::try_join!(list(self.source), list(target))?;
        let comparison = Comparison::new(
            &Scope::of(Set::Content, &self.matching),
            ours.of(self.source.0),
            theirs.of(target.0),
            self.choice_for(target),
        );
        self.require_sound(target, &comparison)?;
        let (route, steps) = (self.route(target), self.content_steps(target, &comparison));
        let undecided = route.require_decided(&comparison).err();
        if !is_dry_run {
            if comparison.update.paths().next().is_some() {
                let owners = comparison.update.written.owners();
                let accounts = self.plan(target, Inspect::default(), &owners).await?;
                if !accounts.steps().is_empty() {
                    let module = self.module.as_str();
                    accounts
                        .apply(&self.member, WHAT, module, Vec::new())
                        .await?;
                }
            }
            route.copy(comparison).await?;
        }
        Ok((steps, undecided))
    }

    fn content_steps(&self, target: ServerId, comparison: &Comparison) -> Vec<String> {
        let [source, target] = [self.source, target].map(|it| self.member.name_of(it));
        let removed = BTreeSet::from_iter(&comparison.update.removed);
        let mut copied = comparison.update.notable_paths();
        copied.retain(|path| !removed.contains(path));
        let lists = [
            (copied, format!("copied from {source}")),
            (Vec::from_iter(removed), "removed".to_owned()),
            (
                Vec::from_iter(&comparison.overruled),
                "saved below /var/lib/sidekick/replaced".to_owned(),
            ),
        ];
        let steps = lists.into_iter().filter(|(all, _)| !all.is_empty());
        steps
            .map(|(all, action)| format!("on {target}, content is {action}: {}", paths(all)))
            .collect()
    }

    /// Restores the former files if the application rejects the new ones.
    async fn copy_settings(
        &self,
        target: ServerId,
        [ours, theirs]: [&FarmFiles; 2],
        expected: Application,
    ) -> Result<Vec<String>, Refusal> {
        let (module, name) = (self.module.as_str(), self.member.name_of(target));
        if let Some(saved) = theirs.reverted.as_ref().filter(|_| !self.replaces()) {
            let why = format!(
                "{name} did not start with these settings, and has saved them in {}",
                saved.display()
            );
            return Err(Refusal::not_now(WHAT, why).kind(REJECTED).next(format!(
                "skcli module match {module}    # after fixing them on the source"
            )));
        }
        let adjustment = self.plan_settings(target, &Application::default()).await?;
        self.route(target).require_decided(&adjustment.files)?;
        let (source, former) = (&adjustment.source.has, &adjustment.target.has);
        if !self.replaces() && source.software.versions != former.software.versions {
            let why = format!("{name} has other versions of the packages");
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "skcli module match {module}    # unless you are about to update it"
            )));
        }
        if self.observe(self.source).await?.settings != ours.settings {
            return Err(
                Refusal::unavailable(WHAT, "the settings have changed again")
                    .next(format!("skcli module match {module}")),
            );
        }
        let undo = Adjust {
            module: module.to_owned(),
            update: adjustment.files.undo.clone(),
            backup: backup_directory(),
            ..Adjust::default()
        };
        let mut steps = adjustment.steps();
        adjustment
            .apply(&self.member, WHAT, module, Vec::new())
            .await?;
        if let Err(refusal) = self.load(target, ours, theirs, expected).await {
            if self.on(target, undo).await.is_err() {
                return Err(refusal.kind(REJECTED));
            }
            // If the application has exited, its module starts it again.
            let _ = self.on(target, Reload(module.to_owned())).await;
            return Err(refusal
                .kind(REJECTED)
                .also("its former settings are restored"));
        }
        steps.extend(
            (!theirs.running.units.is_empty()).then(|| format!("{name} has loaded the settings")),
        );
        if is_held(&self.member.state(), &self.module, target) {
            self.record_source(&[target]).await?;
            steps.push(format!("{name} may run {module} from now on"));
        }
        Ok(steps)
    }

    /// Makes the application on `server`, whose state was `theirs`, use the settings of `ours`. It must then have the ports of `expected`.
    async fn load(
        &self,
        server: ServerId,
        ours: &FarmFiles,
        theirs: &FarmFiles,
        expected: Application,
    ) -> Result<(), Refusal> {
        let (module, name) = (self.module.to_string(), self.member.name_of(server));
        let loaded = async {
            if !self.on(server, Reload(module.clone())).await? {
                let restart = control::numbered(Verb::Restart, &module, &self.author, false);
                control::run_on(&self.daemon, &self.member, server, restart, WHAT).await?;
            }
            let running = Application {
                listeners: expected.listeners,
                ..theirs.running.clone()
            };
            let closed = self.on(server, AwaitStart(running)).await?;
            let why = match self.observe(server).await?.reverted {
                Some(_) if theirs.reverted.is_none() => {
                    "it starts only with earlier ones".to_owned()
                }
                _ if !closed.is_empty() => {
                    format!("these ports are closed: {}", super::joined(closed))
                }
                _ => return Ok(()),
            };
            Err(Refusal::not_now(WHAT, why).next(format!("skcli module log {module}")))
        };
        if !theirs.running.units.is_empty() {
            Box::pin(loaded)
                .await
                .map_err(|refusal: Refusal| {
                    let why = format!("the settings have failed on {name} ({})", refusal.why());
                    let (next, source) = (refusal.next_command(), self.member.name_of(self.source));
                    Refusal::not_now(WHAT, why).kind(REJECTED).next(format!(
                        "{next}    # on {name}; then fix them on {source}, or repeat them there with: skcli module match {module}"
                    ))
                })?;
        }
        self.on(
            server,
            MarkLoaded {
                module: module.clone(),
                settings: ours.settings.clone(),
            },
        )
        .await
    }

    /// Records the source, and that `matched` have its files.
    pub(super) async fn record_source(&self, matched: &[ServerId]) -> Result<(), Refusal> {
        self.edit(|it| {
            it.server = self.source;
            it.matched.extend(matched.iter().chain([&self.source]));
        })
        .await
    }

    async fn edit(&self, change: impl Fn(&mut FarmSource)) -> Result<(), Refusal> {
        let Some(farm) = self
            .member
            .state()
            .farm(&self.module)
            .map(|it| it.installation)
        else {
            return Ok(());
        };
        let edit = |all: &mut Maintenance| {
            change(all.farm_sources.entry(farm).or_insert(FarmSource {
                server: self.source,
                matched: BTreeSet::new(),
                rejected: None,
            }));
        };
        let editor = Editor::new(&self.member, WHAT, &self.author);
        editor.edit(None, edit).await.map(drop)
    }

    fn note(&self, steps: &[String]) {
        if !steps.is_empty() {
            tracing::info!(module = %self.module, ?steps, "copied the files of a farm");
            let text = format!("files were copied: {}", abridged(steps, PATHS_SHOWN_MAX));
            let note = Note::new("farm_files_copied", &[], text);
            crate::services::access::note_on_module(&self.member, &self.module, &self.author, note);
        }
    }
}
