//! `skcli module saved` and `skcli module restore-files`.

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, RestoreFilesRequest, SavedFilesView, SavedRequest, SavedView};
use consensus::state::Note;
use module::{Matching, shell_words};
use protect::files::saved::{ListSaved, RestoreSaved};

use super::copying::{chosen_paths, paths};
use crate::daemon::Daemon;
use crate::services::access::note_on_module;
use crate::services::rpc::lookup::{member_named, newest_outline, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;
use crate::shell::task::backup_directory;

pub(super) async fn list(daemon: &Daemon, request: &SavedRequest) -> Result<SavedView, Refusal> {
    const WHAT: &str = "the saved files were not listed";
    let member = require_member(daemon, WHAT)?;
    let (state, outline) = newest_outline(&member, WHAT, &request.module).await?;
    let (paths, mut view) = (chosen_paths(WHAT, &request.files)?, SavedView::default());
    for server in outline.hosts() {
        let name = state.name_of(server);
        if !state.is_up(server) {
            view.unreachable.push(name);
            continue;
        }
        let list = ListSaved {
            module: outline.name.to_string(),
            paths: paths.clone(),
        };
        let sets = task::run(&member, server, WHAT, list).await?;
        view.sets.extend(sets.into_iter().map(|set| SavedFilesView {
            server: name.clone(),
            name: set.name,
            files: set.files,
            count: set.count,
            bytes: set.bytes,
        }));
    }
    Ok(view)
}

pub(super) async fn restore(
    daemon: &Daemon,
    request: RestoreFilesRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "no file was restored";
    let member = require_member(daemon, WHAT)?;
    let (state, outline) = newest_outline(&member, WHAT, &request.module).await?;
    let server = match request.server.as_str() {
        "" => member.id(),
        name => member_named(&state, WHAT, name)?,
    };
    let (module, name) = (&outline.name, state.name_of(server));
    if !outline.hosts().any(|host| host == server) {
        let why = format!("{name} is not a server of {module}");
        return Err(Refusal::invalid(WHAT, why).next(format!("skcli module saved {module}")));
    }
    let directory = format!("/var/lib/sidekick/replaced/{}", request.set);
    let restore = RestoreSaved {
        module: module.to_string(),
        name: request.set,
        paths: chosen_paths(WHAT, &request.files)?,
        backup: backup_directory(),
        is_dry_run: request.dry_run,
    };
    let restored = task::run(&member, server, WHAT, restore).await;
    let restored = restored.map_err(|refusal| match refusal.next_command() {
        "" => refusal.next(format!(
            "{}    # on {name}; copy what you need from there",
            shell_words(&["ls", "-lR", &directory])
        )),
        _ => refusal,
    })?;
    let step = format!(
        "on {name}, these files are restored, and the present ones are saved: {}",
        paths(&restored)
    );
    let mut lines = Plan::default();
    if request.dry_run {
        lines.push(Line::step(step));
    } else {
        let note = Note::new("files_restored", &[], step.clone());
        note_on_module(&member, module, &request.author, note);
        lines.push(step);
    }
    let mut command = format!("skcli module match {module} --from {name}");
    if !restored.iter().all(|path| Matching::may_copy(path)) {
        lines.push(Line::risk(format!(
            "all accounts of {name} return to that time, also root and the administrators: later accounts are removed, and later passwords are lost"
        )));
    } else if let [path] = &restored[..] {
        command += &format!(" {}", shell_words(&["--file", &path.to_string_lossy()]));
    } else {
        command += " --file PATH    # for each file or directory";
    }
    lines.push(Line::advice(format!(
        "they count as an edit on {name}; to copy them to the other servers now: {command}"
    )));
    Ok(ChangeReply::new(lines, outline.epoch.0))
}
