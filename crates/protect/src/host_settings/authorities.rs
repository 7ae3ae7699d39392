//! The certificate authorities that an administrator has added. An application reads them through a bundle that each server generates.

use std::path::{Path, PathBuf};

use program::Program;

use super::text_of;
use crate::error::{Error, Result};
use crate::tree;

/// The directory for them and the program that generates the bundle, in Debian and in the RHEL family.
const STORES: [(&str, &str); 2] = [
    ("/usr/local/share/ca-certificates", "update-ca-certificates"),
    ("/etc/pki/ca-trust/source/anchors", "update-ca-trust"),
];
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

pub(super) fn store() -> Result<(&'static Path, &'static str)> {
    let mut stores = STORES
        .into_iter()
        .map(|(top, update)| (Path::new(top), update));
    stores.find(|(top, _)| top.is_dir()).ok_or_else(|| {
        Error::new(
            "it has no store of certificate authorities",
            "install ca-certificates there, and repeat the command",
        )
    })
}

/// The paths of their files, relative to the store.
pub(super) fn all() -> Vec<String> {
    let mut names = Vec::new();
    if let Ok((top, _)) = store() {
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
    let (top, _) = store().ok()?;
    let is_plain = name.split('/').all(|part| !["", ".", ".."].contains(&part));
    is_plain.then(|| top.join(name))
}

/// The certificates in the file `name`. It may hold a private key too, which must not leave the server.
pub(super) fn read(name: &str) -> String {
    certificates(&file(name).map(text_of).unwrap_or_default())
}

fn certificates(text: &str) -> String {
    let bodies = text.split(BEGIN).skip(1);
    let bodies = bodies.filter_map(|rest| Some(rest.split_once(END)?.0.split_whitespace()));
    let lines = bodies.flat_map(|body| [BEGIN].into_iter().chain(body).chain([END]));
    lines.map(|line| format!("{line}\n")).collect()
}

/// The file is withdrawn if the bundle cannot be generated, so that the servers still differ.
pub(super) fn trust(file: &Path, certificates: &str) -> Result<()> {
    let (_, update) = store()?;
    tree::replace(file, certificates.as_bytes())?;
    let updated = Program::new(update, &[]).run();
    updated.inspect_err(|_| drop(tree::remove(file)))?;
    Ok(())
}

#[test]
fn only_certificates_are_read() {
    let key = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n";
    let saved = format!("subject=Office\r\n{BEGIN}\r\nAAAA\r\nBBBB\r\n{END}\r\n{key}{BEGIN}\ncut");
    assert_eq!(
        certificates(&saved),
        format!("{BEGIN}\nAAAA\nBBBB\n{END}\n")
    );
    assert_eq!(file("../../../../etc/shadow"), None);
}
