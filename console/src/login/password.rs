//! Argon2id with 19 MiB and two passes, the least that OWASP names. The daemon keeps the hashes sealed.

use crate::crypto::{random, sha256};
use crate::problem::Problem;
use argon2::{Algorithm, Argon2, Block, Params, Version};
use base64::prelude::{BASE64_STANDARD_NO_PAD as BASE64, Engine as _};
use tokio::sync::Semaphore;

const CHARS_MIN: usize = 12;
/// A longer password would not fit into a login.
const CHARS_MAX: usize = 1024;
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
/// glibc keeps a freed block of up to 32 MiB for itself, and gives a larger one back. Pages that nobody touches cost nothing.
const RESERVED_KIB: usize = 33 * 1024;
const SALT_BYTES: usize = 16;
/// Further hashes wait, in their order.
static AT_A_TIME: Semaphore = Semaphore::const_new(2);

/// The PHC string for a new password.
pub(crate) async fn hash(password: String) -> Result<String, Problem> {
    check_length(&password)?;
    in_turn(password, random()).await
}

pub(crate) fn check_length(password: &str) -> Result<(), Problem> {
    if !(CHARS_MIN..=CHARS_MAX).contains(&password.chars().count()) {
        let why = format!(
            "a password must have at least {CHARS_MIN} characters, and at most {CHARS_MAX}"
        );
        return Err(Problem::invalid("the password was not set", why)
            .kind("password-length")
            .next("choose another password"));
    }
    Ok(())
}

/// Takes as long without a hash, so the time does not tell which names exist.
pub(crate) async fn verify(password: &str, hash: Option<&str>) -> Result<bool, Problem> {
    let hash = hash.unwrap_or_default();
    let salt = hash
        .rsplit('$')
        .nth(1)
        .and_then(|salt| BASE64.decode(salt).ok()?.try_into().ok());
    let computed = in_turn(password.to_owned(), salt.unwrap_or_default()).await?;
    // The time that it takes to compare digests tells nothing about the hash.
    Ok(sha256(computed.as_bytes()) == sha256(hash.as_bytes()))
}

/// The one refusal for a wrong name and for a wrong password.
pub(crate) fn wrong() -> Problem {
    Problem::unauthenticated("you are not logged in", "the name or the password is wrong")
        .kind("wrong-password")
        .next("try again, or ask an administrator for a new password")
}

async fn in_turn(password: String, salt: [u8; SALT_BYTES]) -> Result<String, Problem> {
    let permit = AT_A_TIME.acquire().await;
    let computing = tokio::task::spawn_blocking(move || {
        // The thread holds the permit, because it goes on when the client leaves.
        let _permit = permit;
        compute(&password, &salt)
            .expect("the parameters are valid, and a request is shorter than 4 GiB")
    });
    computing
        .await
        .map_err(|error| Problem::failed("the password was not checked", error.to_string()))
}

fn compute(password: &str, salt: &[u8]) -> argon2::Result<String> {
    let params = Params::new(MEMORY_KIB, PASSES, 1, None)?;
    let mut memory = Vec::with_capacity(RESERVED_KIB);
    memory.resize(params.block_count(), Block::new());
    let mut hash = [0; 32];
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params).hash_password_into_with_memory(
        password.as_bytes(),
        salt,
        &mut hash,
        memory,
    )?;
    let (salt, hash) = (BASE64.encode(salt), BASE64.encode(hash));
    Ok(format!(
        "$argon2id$v=19$m={MEMORY_KIB},t={PASSES},p=1${salt}${hash}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use argon2::{PasswordHash, PasswordVerifier as _};

    #[tokio::test]
    async fn a_hash_is_a_standard_one_and_fits_its_password_only() {
        assert!(hash("é".repeat(11)).await.is_err());
        let kept = hash("twelve signs".into()).await.unwrap();
        Argon2::default()
            .verify_password(b"twelve signs", &PasswordHash::new(&kept).unwrap())
            .unwrap();
        assert!(verify("twelve signs", Some(&kept)).await.unwrap());
        assert!(!verify("twelve signz", Some(&kept)).await.unwrap());
        assert!(!verify("", None).await.unwrap());
    }
}
