//! Requests to Azure Blob Storage, with a shared access signature (SAS).

use http::Method;

use super::web::Draft;
use crate::Error;
use crate::secret::{SecretFile, assignment, unquoted};

pub(super) fn sign(draft: &mut Draft, secret: &SecretFile) -> Result<(), Error> {
    let token = secret.lines().find_map(|(_, line)| token(line)).ok_or_else(|| {
        secret.error(
            "holds no SAS token: write that of the container into it (sp=...&sig=...); a store that speaks S3 is given as s3://BUCKET/PREFIX with --endpoint",
        )
    })?;
    draft.target = format!("{}?{token}", draft.target);
    if draft.method == Method::PUT {
        draft
            .headers
            .insert("x-ms-blob-type", "BlockBlob".to_owned());
    }
    Ok(())
}

/// The portal offers the token alone and in a URL; scripts keep it in a variable.
fn token(line: &str) -> Option<&str> {
    let value = match assignment(line) {
        Some((name, value)) if name.to_ascii_lowercase().ends_with("sas_token") => value,
        _ => unquoted(line),
    };
    let token = value.split_once('?').map_or(value, |(_, query)| query);
    token
        .split('&')
        .any(|part| part.starts_with("sig="))
        .then_some(token)
}
