//! Runs a script whose output a person asks for. The module may be in any state; its agent only kills the script when the mount changes.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use consensus::state::ModuleName;
use futures_util::future::try_join_all;
use module::Configuration;

use super::{KILL_DEADLINE, environment_of};
use crate::member::Member;
use crate::shell::blocking::blocking;
use crate::shell::cgroup::Cgroup;
use crate::shell::scripts::{ScriptOutcome, Scripts};

/// The caller gets this much of the output.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// How long a killed script may take to go. A takeover waits for it.
const END_DEADLINE: Duration = Duration::from_secs(1);

/// Returns how `script` has ended, and what it has printed. It leaves no process and no output file.
pub(crate) async fn ask_script(
    member: &Member,
    module: &ModuleName,
    configuration: &Configuration,
    unpacked: &Path,
    script: &str,
    deadline: Duration,
) -> anyhow::Result<(ScriptOutcome, String)> {
    let (environment, log_bytes_max) = environment_of(member, module, configuration, unpacked);
    // Beside the module's cgroup, which may be frozen or killed meanwhile.
    let cgroup = Cgroup::of_root(member.paths.root())?.child(&format!(
        "{}-{}",
        name_of_runs(module),
        rand::random::<u64>()
    ))?;
    let scripts = Scripts::new(cgroup, environment, log_bytes_max.max(OUTPUT_BYTES_MAX));
    let run = scripts.run(script, &[], deadline).await;
    scripts.cgroup().kill(KILL_DEADLINE).await?;
    let run = run?;
    blocking(move || {
        let mut output = Vec::new();
        if let Some(log) = &run.log {
            File::open(log)?
                .take(OUTPUT_BYTES_MAX)
                .read_to_end(&mut output)?;
            fs::remove_file(log)?;
        }
        Ok((run.outcome, String::from_utf8_lossy(&output).into_owned()))
    })
    .await
}

/// A hash keeps the name short, and the runs of `app` apart from those of `app-2`.
fn name_of_runs(module: &ModuleName) -> String {
    let hash = blake3::hash(module.to_string().as_bytes()).to_hex();
    format!("_asked-{}", &hash[..16])
}

/// Kills the asked scripts of a module, because they could hold up an unmount, or write below the mount.
pub(crate) async fn end_asked_scripts(member: &Member, module: &ModuleName) {
    let ended = async {
        let runs = Cgroup::of_root(member.paths.root())?.children_of(&name_of_runs(module))?;
        try_join_all(runs.iter().map(|run| run.kill(END_DEADLINE))).await
    };
    if let Err(error) = ended.await {
        tracing::warn!(%module, %error, "a script of `skcli module ask` is still running");
    }
}
