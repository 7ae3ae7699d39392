//! The one certificate of all consoles of a cluster.
//!
//! It has an issuer of its own, because a joining server would take any certificate of the cluster's authority for that of a member.
//! The issuer stays when the certificate is renewed, so scripts that trust it go on working.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use api::console::v1::KeptCertificate;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::authority::{AUTHORITY_VALID, days, der, valid_for};
use super::{SecurityError, in_pairs, random, sha256};

const VALID: Duration = days(365);
const RENEWED_BEFORE: Duration = days(30);
const FURTHER_NAMES_MAX: usize = 32;

/// Why a certificate of an operator cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error("the first file holds no certificate in PEM")]
    NoCertificate,
    #[error("the second file holds no private key in PEM, or one with a passphrase")]
    NoKey,
    #[error("the key does not belong to the first certificate of the file, or is too weak")]
    OtherKey,
    #[error("the certificate has expired")]
    Expired,
}

/// Why the names of an operator cannot stand in the certificate.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadNames {
    #[error("{0:?} is neither a host name nor an IP address")]
    Malformed(String),
    #[error("the certificate takes at most {FURTHER_NAMES_MAX} further names")]
    TooMany,
}

/// The names as the certificate keeps them: in lower case, sorted, and each once. Empty ones are skipped.
pub fn further_names(typed: &[String]) -> Result<Vec<String>, BadNames> {
    let names: BTreeSet<String> = typed
        .iter()
        .map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase())
        .filter(|name| !name.is_empty())
        .collect();
    if names.len() > FURTHER_NAMES_MAX {
        return Err(BadNames::TooMany);
    }
    let is_malformed = |name: &&String| ServerName::try_from(name.as_str()).is_err();
    if let Some(name) = names.iter().find(is_malformed) {
        return Err(BadNames::Malformed(name.chars().take(80).collect()));
    }
    Ok(names.into_iter().collect())
}

/// True when the cluster has made the certificate, and it lacks one of the `names`, ends soon, or was made under a clock that was ahead.
pub fn is_due(kept: &KeptCertificate, names: &BTreeSet<String>, now_unix_ms: u64) -> bool {
    let left = Duration::from_millis(kept.until_unix_ms.saturating_sub(now_unix_ms));
    let is_untimely = left < RENEWED_BEFORE || left > VALID + days(1);
    !kept.is_own && (is_untimely || names.iter().any(|name| !kept.names.contains(name)))
}

/// Makes a certificate for these names and addresses and the further ones that are kept, and an issuer if there is none.
pub fn issue(
    kept: &mut KeptCertificate,
    names: &BTreeSet<String>,
    now_unix_ms: u64,
) -> Result<(), SecurityError> {
    let now = UNIX_EPOCH + Duration::from_millis(now_unix_ms);
    if kept.issuer_pem.is_empty() {
        let name = format!("Sidekick consoles {}", hex::encode(random::<8>()?));
        make_issuer(kept, valid_for(AUTHORITY_VALID, now)?, name).map_err(
            SecurityError::making("create the issuer of the console certificate"),
        )?;
    }
    let all: BTreeSet<String> = names.iter().chain(&kept.further_names).cloned().collect();
    sign(kept, valid_for(VALID, now)?, all.into_iter().collect())
        .map_err(SecurityError::making("create the console certificate"))?;
    kept.is_own = false;
    kept.until_unix_ms = now_unix_ms + VALID.as_secs() * 1000;
    Ok(())
}

fn make_issuer(
    kept: &mut KeptCertificate,
    mut params: CertificateParams,
    name: String,
) -> Result<(), rcgen::Error> {
    let key = crate::generate_key()?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.distinguished_name.push(DnType::CommonName, name);
    kept.issuer_pem = params.self_signed(&key)?.pem();
    kept.issuer_key_pem = key.serialize_pem();
    Ok(())
}

fn sign(
    kept: &mut KeptCertificate,
    mut params: CertificateParams,
    names: Vec<String>,
) -> Result<(), rcgen::Error> {
    let issuer =
        Issuer::from_ca_cert_pem(&kept.issuer_pem, KeyPair::from_pem(&kept.issuer_key_pem)?)?;
    let key = crate::generate_key()?;
    params.subject_alt_names = CertificateParams::new(names.clone())?.subject_alt_names;
    params
        .distinguished_name
        .push(DnType::CommonName, "Sidekick console");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    kept.certificate_pem = params.signed_by(&key, &issuer)?.pem() + &kept.issuer_pem;
    kept.key_pem = key.serialize_pem();
    kept.names = names;
    Ok(())
}

/// Puts the chain and the key of an operator in place, if a console can serve with them.
pub fn install(
    kept: &mut KeptCertificate,
    chain_pem: &str,
    key_pem: &str,
    now_unix_ms: u64,
) -> Result<(), Unusable> {
    let chain_pem = certificates_of(chain_pem);
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain_pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| Unusable::NoCertificate)?;
    let (_, first) = chain
        .first()
        .and_then(|first| X509Certificate::from_der(first).ok())
        .ok_or(Unusable::NoCertificate)?;
    let until_unix_ms = u64::try_from(first.validity().not_after.timestamp()).unwrap_or(0) * 1000;
    let key_pem = key_pem.trim_start_matches('\u{feff}');
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| Unusable::NoKey)?;
    CertifiedKey::from_der(chain.clone(), key, &http_client::crypto_provider())
        .map_err(|_| Unusable::OtherKey)?;
    if until_unix_ms <= now_unix_ms {
        return Err(Unusable::Expired);
    }
    *kept = KeptCertificate {
        certificate_pem: chain_pem,
        key_pem: key_pem.to_owned(),
        is_own: true,
        names: Vec::new(),
        until_unix_ms,
        ..kept.clone()
    };
    Ok(())
}

/// The certificates alone, because the file may hold the key as well, and the chain is shown to everybody.
fn certificates_of(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let bodies = pem
        .split(BEGIN)
        .skip(1)
        .filter_map(|rest| rest.split_once(END));
    bodies
        .flat_map(|(body, _)| [BEGIN, body, END, "\n"])
        .collect()
}

/// SHA-256, as browsers show it.
pub fn fingerprint(kept: &KeptCertificate) -> String {
    der("the certificate", &kept.certificate_pem)
        .map(|certificate| in_pairs(&sha256(&certificate)))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const DAY: u64 = 86_400_000;

    fn names(names: &str) -> BTreeSet<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    fn issued() -> KeptCertificate {
        let mut kept = KeptCertificate::default();
        issue(&mut kept, &names("s1 10.0.0.1"), NOW).unwrap();
        kept
    }

    #[test]
    fn a_new_name_or_a_near_end_renews_the_certificate_and_keeps_its_issuer() {
        let first = issued();
        assert!(!is_due(&first, &names("s1"), NOW + 334 * DAY));
        assert!(is_due(&first, &names("s1"), NOW + 336 * DAY));
        assert!(is_due(&first, &names("s1"), NOW - 2 * DAY));
        assert!(is_due(&first, &names("s1 s2"), NOW));
        let mut second = first.clone();
        issue(&mut second, &names("s1 s2"), NOW).unwrap();
        assert_ne!(fingerprint(&first), fingerprint(&second));
        assert!(second.certificate_pem.ends_with(&first.issuer_pem));
    }

    #[test]
    fn further_names_are_checked_and_outlast_a_renewal() {
        let checked = |typed: &str| further_names(&Vec::from_iter(names(typed)));
        let mut kept = issued();
        kept.further_names = checked("HA.example.com. 192.0.2.7").unwrap();
        issue(&mut kept, &names("s1"), NOW).unwrap();
        assert_eq!(kept.names, ["192.0.2.7", "ha.example.com", "s1"]);
        assert_eq!(checked(""), Ok(Vec::new()));
        for wrong in ["https://ha", "ha:9454", "*.example.com", "h\u{e9}"] {
            assert_eq!(checked(wrong), Err(BadNames::Malformed(wrong.to_owned())));
        }
        let many: Vec<String> = (0..33).map(|number| format!("n{number}")).collect();
        assert_eq!(further_names(&many), Err(BadNames::TooMany));
    }

    #[test]
    fn only_a_certificate_that_works_is_installed() {
        let (own, before) = (issued(), issued());
        let (chain, key, mut kept) = (&own.certificate_pem, &own.key_pem, before.clone());
        assert_eq!(
            install(&mut kept, key, chain, NOW),
            Err(Unusable::NoCertificate)
        );
        assert_eq!(install(&mut kept, chain, chain, NOW), Err(Unusable::NoKey));
        assert_eq!(
            install(&mut kept, chain, &before.key_pem, NOW),
            Err(Unusable::OtherKey)
        );
        assert_eq!(
            install(&mut kept, chain, key, NOW + 366 * DAY),
            Err(Unusable::Expired)
        );
        assert_eq!(kept, before);
        let both_from_windows = format!("\u{feff}{key}{chain}").replace('\n', "\r\n");
        install(&mut kept, &both_from_windows, &both_from_windows, NOW).unwrap();
        assert_eq!(fingerprint(&kept), fingerprint(&own));
        assert!(!kept.certificate_pem.contains("PRIVATE") && !is_due(&kept, &names("s2"), NOW));
    }
}
