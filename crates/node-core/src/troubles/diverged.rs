//! Alerts for acknowledged writes that a split-brain, a force or a modified copy has taken out of service.
//!
//! The source of truth is the disk of the server that has them. The document [`SAVED_TREES`] stands in while that server is unreachable.

use api::alerts::Kind;
use api::peer::v1::{SavedSet, SavedTree, SavedTrees, SavedTreesDocument};
use consensus::state::{ClusterState, MirrorRecord, ModuleName, ServerId};
use prost::Message as _;

use super::readiness::{listed, offer_acceptance};
use super::{Finding, Findings, HealthInput, Sign, acceptances};

/// The document with the saved trees of all servers. It is not sealed, so a witness shows them too.
pub const SAVED_TREES: &str = "saved-trees";

/// The content of [`SAVED_TREES`]. If it is unreadable, each server writes its entries again.
pub fn recorded_trees(state: &ClusterState) -> Vec<SavedTrees> {
    let document = state.documents.get(SAVED_TREES);
    let decoded = document.and_then(|it| SavedTreesDocument::decode(it.content.as_slice()).ok());
    decoded.unwrap_or_default().all
}

pub(super) fn judge(input: &HealthInput<'_>, found: &mut Findings) {
    let (recorded, accepted) = (recorded_trees(input.state), acceptances(input.state));
    for record in input.state.modules.values() {
        for server in record.hosts() {
            found.troubles.extend(unsaved(input, record, server));
            if let Some(mut finding) = replaced(input, record, server) {
                offer_acceptance(input.state, &accepted, &mut finding.trouble);
                found.troubles.push(finding);
            }
            let key = (record.installation, server.0);
            let trees = (input.report(&record.name, server))
                .and_then(|report| report.saved.as_ref())
                .or_else(|| {
                    recorded
                        .iter()
                        .find(|it| (it.installation, it.server) == key)
                })
                .or_else(|| input.last_report(&record.name, server)?.saved.as_ref());
            for tree in trees.iter().flat_map(|it| &it.trees) {
                let mut finding = saved(record.name.as_str(), &input.state.name_of(server), tree);
                offer_acceptance(input.state, &accepted, &mut finding.trouble);
                found.troubles.push(finding);
            }
        }
    }
}

impl HealthInput<'_> {
    /// The sets of saved files that `server` has last reported for `module`.
    pub fn saved_sets(
        &self,
        module: &ModuleName,
        server: ServerId,
    ) -> impl Iterator<Item = &SavedSet> {
        let disks = self
            .reports
            .get(&server)
            .and_then(|it| it.member.disks.as_ref());
        disks
            .into_iter()
            .flat_map(|it| &it.saved_sets)
            .filter(move |set| set.module == module.as_str())
    }
}

/// Files that were saved for lack of a proof (R24).
fn replaced(input: &HealthInput<'_>, record: &MirrorRecord, server: ServerId) -> Option<Finding> {
    let sets = || {
        input
            .saved_sets(&record.name, server)
            .filter(|set| set.needs_review)
    };
    let names = listed(sets().map(|set| set.directory.clone()))?;
    let (module, member) = (record.name.as_str(), input.state.name_of(server));
    let fields = [("module", module), ("member", &member), ("names", &names)];
    let next =
        format!("skcli module diverged {module}    # lists them, and shows how to discard them");
    let finding = Finding::new(
        Kind::FilesReplaced,
        &format!("{module}:{member}"),
        &fields,
        &next,
    );
    Some(finding.after(0, sets().map(|set| set.at_unix_ms).max()))
}

fn saved(module: &str, member: &str, tree: &SavedTree) -> Finding {
    let fields = [
        ("module", module),
        ("member", member),
        ("set", &tree.set.to_string()),
        ("directory", tree.directories.first().map_or("", |it| it)),
        ("names", &tree.directories.join(", ")),
    ];
    let subject = match tree.number {
        1 => format!("{module}:{member}:{}", tree.set),
        number => format!("{module}:{member}:{}.{number}", tree.set),
    };
    let next = format!("skcli module diverged {module}");
    at_risk(Kind::WritesDiverged, &subject, &fields, &next).after(0, Some(tree.at_unix_ms))
}

fn unsaved(input: &HealthInput<'_>, record: &MirrorRecord, server: ServerId) -> Option<Finding> {
    let set = record.diverged.get(&server)?.0;
    let unsaved = input.last_report(&record.name, server)?.unsaved.as_ref()?;
    let (module, member) = (record.name.as_str(), input.state.name_of(server));
    let fields = [
        ("module", module),
        ("member", &member),
        ("set", &set.to_string()),
        ("detail", &unsaved.detail),
    ];
    let mut next = format!("skcli module diverged {module}");
    if unsaved.has_failed {
        // The slash follows a symbolic link. With `--parents` the target must exist, so the placeholder itself discards nothing.
        let sources = record.directories.iter().map(|path| format!("{path}/"));
        let sources = module::shell_words(&Vec::from_iter(sources));
        next = format!(
            "(cd / && cp -a --parents {sources} /OTHER/DISK && sync -f /OTHER/DISK) && {next} --server {member} --discard {set}    # on {member}"
        );
    }
    let subject = format!("{module}:{member}");
    Some(at_risk(Kind::WritesUnsaved, &subject, &fields, &next))
}

/// The sign is not `down`, because the module serves its clients.
fn at_risk(kind: Kind, subject: &str, fields: &[(&str, &str)], next: &str) -> Finding {
    Finding {
        sign: Sign::AtRisk,
        ..Finding::new(kind, subject, fields, next)
    }
}
