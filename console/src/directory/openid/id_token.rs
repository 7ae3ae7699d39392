//! Checks an ID token: `jsonwebtoken` its signature, issuer, audience and end, and this file what OpenID Connect adds.

use anyhow::{Context, anyhow, bail, ensure};
use api::console::v1::OpenId;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header, encode,
};
use serde_json::Value;

use super::freshness::Vendor;
use super::{CLOCK_TOLERANCE_S, es512};

const NOT_SIGNED: &str = "the ID token is not signed by any key of the provider";

/// What a token must fit.
pub(super) struct Expected<'a> {
    pub(super) settings: &'a OpenId,
    /// As the provider spells it.
    pub(super) issuer: &'a str,
    pub(super) keys: &'a [Jwk],
    pub(super) nonce: &'a str,
}

/// The keys of a JWK set. One of an unknown kind does not spoil the others.
pub(super) fn keys_in(set: &Value) -> Vec<Jwk> {
    let all = set["keys"].as_array().into_iter().flatten();
    all.cloned()
        .filter_map(|mut key| {
            // `jsonwebtoken` rejects a key that names this algorithm.
            if key["alg"] == es512::NAME {
                key["alg"].take();
            }
            serde_json::from_value(key).ok()
        })
        .collect()
}

/// Tokens with such a signature are signed with the secret of the client.
pub(super) fn is_symmetric(algorithm: Algorithm) -> bool {
    matches!(
        algorithm,
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512
    )
}

impl Expected<'_> {
    /// The claims of a token that fits.
    pub(super) fn claims_of(&self, token: &str) -> anyhow::Result<Value> {
        let claims = self.verified(token)?;
        let client = self.settings.client_id.as_str();
        ensure!(
            claims.get("azp").is_none_or(|party| party == client),
            "the ID token is for another client"
        );
        ensure!(
            claims["nonce"] == self.nonce,
            "the ID token belongs to another login"
        );
        Ok(claims)
    }

    fn verified(&self, token: &str) -> anyhow::Result<Value> {
        let mut validation = Validation::new(Algorithm::HS256);
        validation.leeway = CLOCK_TOLERANCE_S;
        validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
        validation.set_audience(&[self.settings.client_id.as_str()]);
        let mut issuers = vec![self.issuer];
        if Vendor::of(self.issuer) == Vendor::Google {
            // Google may leave the scheme out.
            issuers.push(self.issuer.trim_start_matches("https://"));
        }
        validation.set_issuer(&issuers);
        if es512::is_algorithm_of(token) {
            let claims = es512::verified_claims(token, self.keys).context(NOT_SIGNED)?;
            // `jsonwebtoken` validates claims only with a signature that it knows. This token never leaves the function.
            let secret = es512::NAME.as_bytes();
            let signed = encode(
                &Header::default(),
                &claims,
                &EncodingKey::from_secret(secret)?,
            )?;
            let decoded = decode(&signed, &DecodingKey::from_secret(secret)?, &validation);
            return Ok(decoded.map_err(|error| explained(&error))?.claims);
        }
        let header = decode_header(token).context("read the header of the ID token")?;
        validation.algorithms = vec![header.alg];
        for key in self.keys_for(&header) {
            match decode::<Value>(token, &key, &validation) {
                Ok(data) => return Ok(data.claims),
                Err(error) if is_other_key(&error) => {}
                Err(error) => return Err(explained(&error)),
            }
        }
        bail!(NOT_SIGNED)
    }

    /// The token names its algorithm, so a public key must never serve as a shared secret. `from_secret` refuses an empty one.
    fn keys_for(&self, header: &Header) -> Vec<DecodingKey> {
        let secret = self.settings.client_secret.as_bytes();
        match is_symmetric(header.alg) {
            true => Vec::from_iter(DecodingKey::from_secret(secret)),
            false => self
                .keys
                .iter()
                .filter(|key| header.kid.is_none() || key.common.key_id == header.kid)
                .filter_map(|key| DecodingKey::from_jwk(key).ok())
                .collect(),
        }
    }
}

fn is_other_key(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm
    )
}

fn explained(error: &Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::InvalidIssuer => anyhow!("the ID token is from another issuer"),
        ErrorKind::InvalidAudience => anyhow!("the ID token is for another client"),
        ErrorKind::ExpiredSignature => anyhow!("the ID token has expired; compare the clocks"),
        ErrorKind::MissingRequiredClaim(claim) => anyhow!("the ID token lacks the claim {claim}"),
        _ => anyhow!("the ID token is malformed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
    use ring::hmac;
    use ring::rand::SystemRandom;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;
    use crate::clock::unix_ms;

    /// A key that signs, and the set that publishes it.
    fn key() -> (EncodingKey, Vec<Jwk>) {
        let der = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let pair = Ed25519KeyPair::from_pkcs8(der.as_ref()).unwrap();
        let x = BASE64.encode(pair.public_key().as_ref());
        let set = json!({"keys": [{"kty": "future"}, {"kty": "OKP", "crv": "Ed25519", "x": x}]});
        (EncodingKey::from_ed_der(der.as_ref()), keys_in(&set))
    }

    fn good() -> Value {
        let exp = unix_ms() / 1000 + 600;
        json!({"iss": "https://id", "sub": "7", "aud": ["other", "us"], "nonce": "once", "exp": exp})
    }

    fn is_taken(token: &str, keys: &[Jwk], secret: &str) -> bool {
        let settings = OpenId {
            client_id: "us".to_owned(),
            client_secret: secret.to_owned(),
            ..OpenId::default()
        };
        let expected = Expected {
            settings: &settings,
            issuer: "https://id",
            keys,
            nonce: "once",
        };
        expected.claims_of(token).is_ok()
    }

    #[test]
    fn a_token_counts_only_for_its_issuer_client_login_and_time() {
        let (key, keys) = key();
        let signed = |claims: &Value| encode(&Header::new(Algorithm::EdDSA), claims, &key).unwrap();
        assert!(is_taken(&signed(&good()), &keys, ""));
        for (claim, wrong) in [
            ("iss", json!("https://other")),
            ("iss", Value::Null),
            ("sub", Value::Null),
            ("aud", json!("other")),
            ("aud", Value::Null),
            ("azp", json!("other")),
            ("nonce", json!("other")),
            ("exp", json!(unix_ms() / 1000 - 62)),
            ("exp", Value::Null),
        ] {
            let mut claims = good();
            claims[claim] = wrong;
            assert!(!is_taken(&signed(&claims), &keys, ""), "{claims}");
        }
    }

    /// The sample was signed with `crypto.sign` of Node.js. The leading zero of its key's `x` is omitted.
    #[test]
    fn an_es512_token_gets_the_same_checks() {
        let sample: Value =
            serde_json::from_str(include_str!("../../../testdata/es512.json")).unwrap();
        let keys = keys_in(&sample);
        let accepts = |name: &str| is_taken(sample[name].as_str().unwrap(), &keys, "");
        assert!(accepts("valid"));
        for name in [
            "expired",
            "other_client",
            "other_issuer",
            "other_key",
            "unsigned",
        ] {
            assert!(!accepts(name), "{name}");
        }
    }

    #[test]
    fn a_token_needs_the_signature_of_the_provider() {
        let ((own, keys), (_, other_keys)) = (key(), key());
        let token = encode(&Header::new(Algorithm::EdDSA), &good(), &own).unwrap();
        assert!(!is_taken(&token, &other_keys, ""));
        assert!(is_taken(&token, &[other_keys, keys.clone()].concat(), ""));

        // `encode` refuses an empty secret, but a forger does not.
        let shared = |secret: &str| {
            let parts = [json!({"alg": "HS256"}), good()];
            let message = parts.map(|part| BASE64.encode(part.to_string())).join(".");
            let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
            format!(
                "{message}.{}",
                BASE64.encode(hmac::sign(&key, message.as_bytes()))
            )
        };
        assert!(is_taken(&shared("secret"), &keys, "secret"));
        assert!(!is_taken(&shared("other"), &keys, "secret"));
        assert!(!is_taken(&shared(""), &keys, ""));

        let [header, claims] =
            [json!({"alg": "none"}), good()].map(|part| BASE64.encode(part.to_string()));
        assert!(!is_taken(&format!("{header}.{claims}."), &keys, ""));
    }
}
