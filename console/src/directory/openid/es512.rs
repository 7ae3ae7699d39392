//! ES512 signatures, which `jsonwebtoken` cannot verify.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk};
use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use serde_json::Value;

pub(super) const NAME: &str = "ES512";
const COORDINATE_BYTES: usize = 66;
const UNCOMPRESSED_POINT: u8 = 4;

pub(super) fn is_algorithm_of(token: &str) -> bool {
    let header = BASE64.decode(token.split('.').next().unwrap_or_default());
    serde_json::from_slice::<Value>(&header.unwrap_or_default()).is_ok_and(|it| it["alg"] == NAME)
}

/// If one of the keys has signed the token, returns its claims.
pub(super) fn verified_claims(token: &str, keys: &[Jwk]) -> Option<Value> {
    let (message, signature) = token.rsplit_once('.')?;
    let signature = Signature::from_slice(&BASE64.decode(signature).ok()?).ok()?;
    let mut keys = keys.iter().filter_map(verifying_key);
    keys.find(|key| key.verify(message.as_bytes(), &signature).is_ok())?;
    let (_, claims) = message.split_once('.')?;
    serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()
}

fn verifying_key(key: &Jwk) -> Option<VerifyingKey> {
    let AlgorithmParameters::EllipticCurve(key) = &key.algorithm else {
        return None;
    };
    let mut point = vec![UNCOMPRESSED_POINT];
    for coordinate in [&key.x, &key.y] {
        let bytes = BASE64.decode(coordinate).ok()?;
        // Half of all coordinates begin with a zero byte, which a provider may omit.
        point.resize(point.len() + COORDINATE_BYTES.checked_sub(bytes.len())?, 0);
        point.extend(bytes);
    }
    VerifyingKey::from_sec1_bytes(&point).ok()
}
