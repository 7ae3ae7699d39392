//! Foresees the renames that fail once a directory is a mirror. The kernel refuses them before Sidekick sees them. Pure.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::data::is_needed_on_standby;

/// The risk of the first of `renames` that would cross the edge of a `replicated` directory.
pub(super) fn risk(
    renames: &BTreeSet<(PathBuf, PathBuf)>,
    replicated: &[PathBuf],
) -> Option<String> {
    let mirror_of = |path: &Path| replicated.iter().filter(|top| path.starts_with(top)).max();
    let (from, to) = renames
        .iter()
        .find(|(from, to)| mirror_of(from) != mirror_of(to))?;
    let common = from.ancestors().find(|parent| to.starts_with(parent))?;
    let remedy = match mirror_of(to) {
        _ if !is_needed_on_standby(common) && !super::is_shared(common) => {
            format!(
                "add {}",
                module::shell_words(&["--dir", &common.to_string_lossy()])
            )
        }
        Some(data) => format!(
            "first give it a directory in {} for those files, in its settings or with TMPDIR in `systemctl edit`; or use --whole-server",
            data.display()
        ),
        None => "first move that directory into the data, or use --whole-server".to_owned(),
    };
    Some(format!(
        "it renames files from {} to {}, which will be different file systems; unless it copies them after the error EXDEV, {remedy}",
        from.display(),
        to.display()
    ))
}

#[test]
fn a_rename_across_the_edge_of_a_mirror_has_a_remedy() {
    let replicated = ["/var/lib/shop", "/srv/a/in", "/srv/a/out"].map(PathBuf::from);
    for (from, to, expected) in [
        (
            "/var/tmp",
            "/var/lib/shop/files",
            "a directory in /var/lib/shop ",
        ),
        ("/srv/a/in", "/srv/a/out/2027", "add --dir /srv/a"),
        ("/var/lib/shop", "/var/log/shop", "move that directory"),
        ("/var/lib/shop/tmp", "/var/lib/shop/new", "none"),
        ("/var/log/shop", "/var/log/shop/old", "none"),
    ] {
        let found = risk(&[(from.into(), to.into())].into(), &replicated);
        let found = found.as_deref().unwrap_or("none");
        assert!(found.contains(expected), "{from}: {found}");
    }
}
