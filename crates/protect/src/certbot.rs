//! The certificates that certbot renews with an HTTP challenge. In a farm, that request can reach a server that does not have the response yet.

use std::collections::BTreeSet;
use std::path::Path;

use crate::tree;

const DIRECTORY: &str = "/etc/letsencrypt";
const HTTP_AUTHENTICATORS: [&str; 4] = ["apache", "nginx", "standalone", "webroot"];
const FILE_BYTES_MAX: u64 = 1 << 16;

/// The names of such certificates among the `paths` that the settings mention.
pub(crate) fn renewed_over_http<'a>(paths: impl IntoIterator<Item = &'a Path>) -> BTreeSet<String> {
    find(DIRECTORY.as_ref(), paths)
}

fn find<'a>(directory: &Path, paths: impl IntoIterator<Item = &'a Path>) -> BTreeSet<String> {
    let live = directory.join("live");
    let name = |path: &Path| {
        Some(
            path.strip_prefix(&live)
                .ok()?
                .iter()
                .next()?
                .to_str()?
                .to_owned(),
        )
    };
    let mut names = BTreeSet::from_iter(paths.into_iter().filter_map(name));
    names.retain(|name| uses_http(&directory.join(format!("renewal/{name}.conf"))));
    names
}

/// certbot cannot renew a certificate whose file is unreadable either.
fn uses_http(file: &Path) -> bool {
    let text = tree::read_settings(file, FILE_BYTES_MAX);
    let mut options = text.lines().filter_map(|it| it.split_once('='));
    options.any(|(name, value)| {
        name.trim() == "authenticator" && HTTP_AUTHENTICATORS.contains(&value.trim())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certificate_in_use_with_an_http_challenge_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path();
        for (name, text) in [
            ("http", "[renewalparams]\r\nauthenticator = webroot\r\n"),
            (
                "dns",
                "# authenticator = nginx\nauthenticator = dns-rfc2136\ninstaller = nginx",
            ),
            ("unused", "authenticator = nginx"),
        ] {
            tree::replace(&top.join(format!("renewal/{name}.conf")), text.as_bytes()).unwrap();
        }
        let paths =
            ["http", "dns", "imported"].map(|it| top.join("live").join(it).join("fullchain.pem"));
        let found = find(top, paths.iter().map(AsRef::as_ref));
        assert_eq!(Vec::from_iter(found), ["http"]);
    }
}
