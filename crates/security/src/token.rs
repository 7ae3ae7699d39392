//! Join tokens, which an operator carries from a member to a new server.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;

use super::{SecurityError, random, sha256};

const PREFIX: &str = "sk1-";
/// 128 bits of the fingerprint are enough: nobody can make another certificate with the same ones.
const FINGERPRINT_BYTES: usize = 16;
const SECRET_BYTES: usize = 16;
const BYTES: usize = FINGERPRINT_BYTES + SECRET_BYTES;

/// A one-time token. The joiner recognises the cluster by the fingerprint, and the cluster recognises the joiner by the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    fingerprint: [u8; FINGERPRINT_BYTES],
    secret: [u8; SECRET_BYTES],
}

/// Why a text is not a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It does not begin as a token does.
    #[error("this is not a join token: it does not start with {PREFIX}")]
    Prefix,
    /// It is shorter or longer than a token.
    #[error(
        "this is not a complete join token: {actual} characters follow {PREFIX}, not {expected}"
    )]
    Length {
        /// How many there should be.
        expected: usize,
        /// How many there are.
        actual: usize,
    },
    /// It has characters that no token has.
    #[error("this is not a join token: it contains invalid characters")]
    Encoding,
}

impl JoinToken {
    /// A fresh token of the cluster whose authority has this fingerprint.
    ///
    /// # Errors
    /// `NoRandomness`.
    pub fn generate(ca_fingerprint: [u8; 32]) -> Result<JoinToken, SecurityError> {
        let mut fingerprint = [0; FINGERPRINT_BYTES];
        fingerprint.copy_from_slice(&ca_fingerprint[..FINGERPRINT_BYTES]);
        let secret = random()?;
        Ok(JoinToken {
            fingerprint,
            secret,
        })
    }

    /// The invitation of the machine `name`, which everybody with the `shared` secret can compute. It is of no use in a cluster with
    /// another authority, and does not give the shared secret away.
    #[must_use]
    pub fn derive(shared: &str, ca_fingerprint: [u8; 32], name: &str, number: u64) -> JoinToken {
        let mut mac =
            hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, shared.as_bytes()));
        mac.update(b"sidekick invitation 1");
        mac.update(&ca_fingerprint);
        mac.update(&number.to_be_bytes());
        mac.update(name.as_bytes());
        let mut token = JoinToken {
            fingerprint: [0; FINGERPRINT_BYTES],
            secret: [0; SECRET_BYTES],
        };
        token
            .fingerprint
            .copy_from_slice(&ca_fingerprint[..FINGERPRINT_BYTES]);
        token
            .secret
            .copy_from_slice(&mac.sign().as_ref()[..SECRET_BYTES]);
        token
    }

    /// What the cluster keeps of an invitation. It differs from `hash`, so an invitation is no ordinary token, and it lets in only `name`.
    #[must_use]
    pub fn hash_for(&self, name: &str) -> [u8; 32] {
        sha256(&[self.secret.as_slice(), b"/".as_slice(), name.as_bytes()].concat())
    }

    /// SHA-256 of the secret, which the cluster keeps instead of the secret itself.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        sha256(&self.secret)
    }

    /// What the cluster keeps of the token of a restricted witness. The joiner cannot choose which of the hashes is known.
    #[must_use]
    pub fn restricted_hash(&self) -> [u8; 32] {
        sha256(&[self.secret.as_slice(), b" restricted"].concat())
    }

    /// True when this is the certificate (DER) of the token's authority.
    pub(super) fn names_authority(&self, certificate: &[u8]) -> bool {
        self.is_of(sha256(certificate))
    }

    /// The same for the fingerprint of an authority.
    #[must_use]
    pub fn is_of(&self, ca_fingerprint: [u8; 32]) -> bool {
        ca_fingerprint[..FINGERPRINT_BYTES] == self.fingerprint
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [self.fingerprint, self.secret].concat();
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// Keeps the secret out of logs.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({PREFIX}...)")
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(TokenError::Prefix)?;
        let expected = (BYTES * 8).div_ceil(6);
        let actual = encoded.chars().count();
        if actual != expected {
            return Err(TokenError::Length { expected, actual });
        }
        let bytes = URL_SAFE_NO_PAD
            .decode(encoded)
            .map_err(|_| TokenError::Encoding)?;
        let bytes: [u8; BYTES] = bytes.try_into().map_err(|_| TokenError::Encoding)?;
        let mut token = JoinToken {
            fingerprint: [0; FINGERPRINT_BYTES],
            secret: [0; SECRET_BYTES],
        };
        token
            .fingerprint
            .copy_from_slice(&bytes[..FINGERPRINT_BYTES]);
        token.secret.copy_from_slice(&bytes[FINGERPRINT_BYTES..]);
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_paper() {
        let token = JoinToken::generate([7; 32]).unwrap();
        let text = format!("  {token}\n");
        let read: JoinToken = text.parse().unwrap();
        assert_eq!(read, token);
        assert_eq!(read.hash(), token.hash());
        assert_ne!(JoinToken::generate([7; 32]).unwrap(), token);
        assert!(!format!("{token:?}").contains(&token.to_string()));
    }

    #[test]
    fn an_invitation_fits_one_secret_one_authority_and_one_name() {
        let token = JoinToken::derive("secret", [7; 32], "s2", 0);
        assert_eq!(token, JoinToken::derive("secret", [7; 32], "s2", 0));
        let hash = token.hash_for("s2");
        for other in [
            JoinToken::derive("another", [7; 32], "s2", 0),
            JoinToken::derive("secret", [8; 32], "s2", 0),
            JoinToken::derive("secret", [7; 32], "s3", 0),
            JoinToken::derive("secret", [7; 32], "s2", 1),
        ] {
            assert_ne!(other.hash_for("s2"), hash);
        }
        assert_ne!(token.hash_for("s1"), hash);
        assert_ne!(token.hash(), hash);
        assert_ne!(token.hash(), token.hash_for(""));
    }

    #[test]
    fn what_is_no_token_says_why() {
        let whole = JoinToken::generate([7; 32]).unwrap().to_string();
        let parsed = |text: &str| text.parse::<JoinToken>().unwrap_err();
        assert_eq!(parsed(""), TokenError::Prefix);
        assert_eq!(parsed("hello"), TokenError::Prefix);
        assert_eq!(parsed(&whole[1..]), TokenError::Prefix);
        let length = |actual| TokenError::Length {
            expected: 43,
            actual,
        };
        assert_eq!(parsed(&whole[..whole.len() - 1]), length(42));
        assert_eq!(parsed(&format!("{whole}a")), length(44));
        assert_eq!(parsed("sk1-"), length(0));
        let strange = format!("sk1-{}", "!".repeat(43));
        assert_eq!(parsed(&strange), TokenError::Encoding);
        let wide = format!("sk1-{}", "é".repeat(43));
        assert_eq!(parsed(&wide), TokenError::Encoding);
    }
}
