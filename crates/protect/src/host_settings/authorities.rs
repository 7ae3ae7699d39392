//! The certificate authorities that an administrator has added. An application reads them through a bundle that each server generates.

use std::path::{Path, PathBuf};

use program::Program;

use super::text_of;
use crate::error::{Error, Result};
use crate::tree;

/// Those of the RHEL family and of Debian.
const STORES: [Store; 2] = [
    Store {
        directory: "/etc/pki/ca-trust/source/anchors",
        bundle: "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        program: "update-ca-trust",
    },
    Store {
        directory: "/usr/local/share/ca-certificates",
        bundle: "/etc/ssl/certs/ca-certificates.crt",
        program: "update-ca-certificates",
    },
];
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

pub(super) struct Store {
    directory: &'static str,
    bundle: &'static str,
    program: &'static str,
}

pub(super) fn store() -> Result<Store> {
    let is_present = |store: &Store| Path::new(store.bundle).exists();
    STORES.into_iter().find(is_present).ok_or_else(|| {
        Error::new(
            "it has no store of certificate authorities",
            "install ca-certificates there, and repeat the command",
        )
    })
}

/// The paths of their files, relative to the store.
pub(super) fn all() -> Vec<String> {
    let mut names = Vec::new();
    if let Ok(store) = store() {
        let top = Path::new(store.directory);
        // What cannot be read is in no bundle either.
        let _ = tree::walk(
            top,
            |_| false,
            |path, _| {
                let name = path.strip_prefix(top).ok().and_then(Path::to_str);
                names.extend(name.filter(|_| path.is_file()).map(str::to_owned));
                Ok(())
            },
        );
    }
    names
}

/// `None` without a store, or if `name` would leave it.
pub(super) fn file(name: &str) -> Option<PathBuf> {
    let top = Path::new(store().ok()?.directory);
    let is_plain = name.split('/').all(|part| !["", ".", ".."].contains(&part));
    is_plain.then(|| top.join(name))
}

/// Those certificates in the file `name` that are in effect. It may hold a private key too, which must not leave the server.
pub(super) fn read(name: &str) -> String {
    let bundle = store().map(|store| text_of(store.bundle));
    let text = file(name).map(text_of);
    trusted(&text.unwrap_or_default(), &bundle.unwrap_or_default())
}

/// The lines of each certificate in `text`.
fn bodies(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let starts = text.split(BEGIN).skip(1);
    starts.filter_map(|rest| Some(rest.split_once(END)?.0.split_whitespace().collect()))
}

fn trusted(text: &str, bundle: &str) -> String {
    let known = Vec::from_iter(bodies(bundle).map(|lines| lines.concat()));
    let trusted = bodies(text).filter(|lines| known.contains(&lines.concat()));
    trusted
        .map(|lines| format!("{BEGIN}\n{}\n{END}\n", lines.join("\n")))
        .collect()
}

pub(super) fn trust(file: &Path, certificates: &str) -> Result<()> {
    tree::replace(file, certificates.as_bytes())?;
    Program::new(store()?.program, &[]).run()?;
    Ok(())
}

#[test]
fn only_the_certificates_of_the_bundle_are_read() {
    let key = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n";
    let saved = format!(
        "subject=Office\r\n{BEGIN}\r\nAAAA\r\nBBBB\r\n{END}\r\n{key}{BEGIN}\nNEW\n{END}\n{BEGIN}\ncut"
    );
    let found = trusted(&saved, &format!("{BEGIN}\nAAAABBBB\n{END}\n"));
    assert_eq!(found, format!("{BEGIN}\nAAAA\nBBBB\n{END}\n"));
    assert_eq!(file("../../../../etc/shadow"), None);
}
