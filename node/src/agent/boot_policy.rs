//! Follows `boot` and `boot_delay` of the configuration once after each boot of the machine. A daemon that only restarts changes nothing.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::state::command::SetWanted;
use consensus::state::{Command, MirrorRecord, ModuleName, PackageHash, ServerId, Wanted};
use evidence::Cause;
use module::{Boot, Service};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use store::StateFile;
use tokio::time::timeout;

use super::PROPOSAL_DEADLINE;
use super::checks::remote::{AskServer, RemoteStatus};
use crate::core::cluster::maintenance;
use crate::member::Member;
use crate::shell::blocking::blocking;

/// Why a module does not start yet after a boot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AtBootError {
    #[error("boot_delay: the module starts here in {} s", .0.as_secs().max(1))]
    TooEarly(Duration),
    #[error(
        "boot=\"off\": the module stops here as soon as {0} is primary, because only this copy may have returned"
    )]
    Needed(String),
    #[error("another configuration was applied while this server was away")]
    Outdated,
    #[error("this server must first record that boot=\"{0}\" decides about the module")]
    NotNoted(&'static str, #[source] consensus::ProposeError),
    #[error("record the boot of this server")]
    Io(#[from] io::Error),
}

/// Returns when the module may start here. `service` belongs to `package`; `ask` reaches the other server.
pub(super) async fn follow(
    member: &Arc<Member>,
    module: &ModuleName,
    package: PackageHash,
    service: &Service,
    ask: &AskServer,
) -> Result<(), AtBootError> {
    let marks = Marks {
        of_machine: member.paths.run().join("booted"),
        of_module: member.module_dir(module)?.join("booted"),
    };
    let look = {
        let marks = marks.clone();
        blocking(move || marks.look()).await?
    };
    if look.is_first {
        // The mark comes at once, because from now on what people type counts.
        decide(member, module, package, service.boot, ask).await?;
        blocking(move || marks.note(&look.boot)).await?;
    }
    let up = uptime();
    if look.has_booted && up < service.boot_delay {
        return Err(AtBootError::TooEarly(service.boot_delay - up));
    }
    Ok(())
}

async fn decide(
    member: &Arc<Member>,
    module: &ModuleName,
    package: PackageHash,
    boot: Boot,
    ask: &AskServer,
) -> Result<(), AtBootError> {
    let (wanted, word) = match boot {
        Boot::AsBefore => return Ok(()),
        Boot::Started => (Wanted::Started, "on"),
        Boot::Stopped => (Wanted::Stopped, "off"),
    };
    // Without a majority this never comes, and the only whole copy may have to start all the same.
    let mut fresh = member.start_is_applied();
    let _ = timeout(PROPOSAL_DEADLINE, fresh.wait_for(|is_fresh| *is_fresh)).await;
    let state = member.state();
    let Some(record) = state.outline(module) else {
        return Ok(());
    };
    if record.package != package {
        return Err(AtBootError::Outdated);
    }
    let me = member.id();
    if record.wanted_on(me) == wanted
        || wanted == Wanted::Started && maintenance::blocks(&state, me)
    {
        return Ok(());
    }
    let ask = |server| ask(Arc::clone(member), module.clone(), server);
    if wanted == Wanted::Stopped
        && let Some(mirror) = state.modules.get(module)
        && let Some(primary) = awaited_primary(mirror, me, ask).await
    {
        return Err(AtBootError::Needed(member.name_of(primary)));
    }
    let command = Command::SetWanted(SetWanted {
        module: module.clone(),
        server: me,
        wanted,
    });
    let proposal = member.proposal(
        command,
        &Cause::Boot(format!("\"{word}\" of the configuration")).to_string(),
    );
    let noted = member
        .consensus
        .propose_and_apply(proposal, PROPOSAL_DEADLINE, PROPOSAL_DEADLINE)
        .await;
    noted
        .map(drop)
        .map_err(|error| AtBootError::NotNoted(word, error))
}

/// The primary that must lead before this server stops. A stopped secondary does not count any more, and its copy may be the only one to
/// return from a power cut.
async fn awaited_primary<F: Future<Output = Option<RemoteStatus>>>(
    record: &MirrorRecord,
    me: ServerId,
    ask: impl FnOnce(ServerId) -> F,
) -> Option<ServerId> {
    let primary = record
        .primary
        .filter(|primary| *primary != me && record.in_sync.contains(&me))?;
    ask(primary)
        .await
        .is_none_or(|word| !word.leads)
        .then_some(primary)
}

fn uptime() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    Duration::from_secs(u64::try_from(now.tv_sec).unwrap_or_default())
}

/// Two files with the name of a boot. The one of the machine is gone after the next boot, that of the module stays.
#[derive(Clone)]
struct Marks {
    of_machine: PathBuf,
    of_module: PathBuf,
}

/// What the marks say.
struct Look {
    boot: String,
    /// The module was here before this boot, and nobody has decided about it since.
    is_first: bool,
    /// The module was here before this boot.
    has_booted: bool,
}

/// Follows the name of a boot in the mark of a module that was here before it.
const HAS_BOOTED: &str = " booted";
/// The agents of all modules look at the same time, and the first one names the boot.
static NAMING: Mutex<()> = Mutex::new(());

impl Marks {
    /// A module that was just installed has not seen a boot; the first look notes that.
    fn look(&self) -> io::Result<Look> {
        let boot = self.name_of_boot()?;
        let last = read(&self.of_module)?;
        let (last, has_booted) = match &last {
            None => {
                StateFile::new(&self.of_module).write(boot.as_bytes())?;
                (boot.as_str(), false)
            }
            Some(mark) => match mark.strip_suffix(HAS_BOOTED) {
                Some(last) => (last, true),
                None => (mark.as_str(), false),
            },
        };
        let is_first = last != boot;
        Ok(Look {
            is_first,
            has_booted: has_booted || is_first,
            boot,
        })
    }

    fn note(&self, boot: &str) -> io::Result<()> {
        StateFile::new(&self.of_module).write(format!("{boot}{HAS_BOOTED}").as_bytes())
    }

    fn name_of_boot(&self) -> io::Result<String> {
        let _one_at_a_time = NAMING.lock();
        if let Some(name) = read(&self.of_machine)? {
            return Ok(name);
        }
        let name = format!("{:016x}", rand::random::<u64>());
        StateFile::new(&self.of_machine).write(name.as_bytes())?;
        Ok(name)
    }
}

fn read(path: &Path) -> io::Result<Option<String>> {
    Ok(StateFile::new(path)
        .parse::<String>()?
        .filter(|it| !it.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks(place: &Path, module: &str) -> Marks {
        Marks {
            of_machine: place.join("run"),
            of_module: place.join(module),
        }
    }

    /// Goal: only a boot of the machine counts, not the installation of the module and not a restart of the daemon.
    #[test]
    fn a_boot_is_seen_until_it_is_noted() {
        let place = tempfile::tempdir().unwrap();
        let marks = marks(place.path(), "module");
        let look = || {
            let look = marks.look().unwrap();
            (look.is_first, look.has_booted)
        };
        assert_eq!(look(), (false, false), "just installed");
        assert_eq!(look(), (false, false), "the daemon restarts");
        std::fs::remove_file(&marks.of_machine).unwrap();
        assert_eq!(look(), (true, true), "the machine has booted");
        assert_eq!(look(), (true, true), "nobody has decided yet");
        marks.note(&marks.look().unwrap().boot).unwrap();
        assert_eq!(look(), (false, true), "the daemon restarts");
        std::fs::remove_file(&marks.of_machine).unwrap();
        assert_eq!(look(), (true, true));
    }

    /// Goal: when many modules look at once, none takes a later restart of the daemon for a boot.
    #[test]
    fn all_modules_see_the_same_boot() {
        let place = tempfile::tempdir().unwrap();
        let all: Vec<Marks> = (0..32)
            .map(|number| marks(place.path(), &format!("module{number}")))
            .collect();
        std::thread::scope(|scope| {
            for marks in &all {
                scope.spawn(|| marks.look().unwrap());
            }
        });
        assert!(all.iter().all(|marks| !marks.look().unwrap().is_first));
    }

    /// Goal: a primary that answers without its disk does not become the only copy that counts.
    #[tokio::test]
    async fn regression_a_secondary_stops_at_boot_only_when_the_primary_leads() {
        let (me, peer) = (ServerId(1), ServerId(2));
        let table: [(&[ServerId], _, _); 4] = [
            (&[me, peer], None, Some(peer)),
            (&[me, peer], Some(false), Some(peer)),
            (&[me, peer], Some(true), None),
            (&[peer], None, None),
        ];
        for (in_sync, leads, expected) in table {
            let record = crate::services::story::record(7, Some(peer), in_sync);
            let word = leads.map(|leads| RemoteStatus {
                leads,
                ..RemoteStatus::default()
            });
            let awaited = awaited_primary(&record, me, |_| std::future::ready(word)).await;
            assert_eq!(awaited, expected, "{in_sync:?} {leads:?}");
        }
    }
}
