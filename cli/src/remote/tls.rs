//! The options that say by what a console is recognised.

pub(super) use http_client::{ConsoleTrust as Trust, certificate_refusal as refusal};

use crate::failure::Failure;

pub(super) const GET_CERTIFICATE: &str =
    "skcli console certificate > ca.pem    # on a server; then pass that file as --ca-file";

pub(super) fn authorities(pem: String) -> Result<Trust, Failure> {
    Trust::authorities(pem)
        .ok_or_else(|| Failure::usage("--ca-file contains no PEM certificate", GET_CERTIFICATE))
}

pub(super) fn fingerprint(text: &str) -> Result<Trust, Failure> {
    Trust::fingerprint(text).ok_or_else(|| {
        Failure::usage(
            "--fingerprint must have 64 hexadecimal digits",
            "skcli console certificate --json    # on a server",
        )
    })
}
