//! Secrets of robot accounts. They have 256 random bits, so a fast hash is sufficient for storing them.

use sha2::{Digest, Sha256};

/// The prefix of all secrets, which lets secret scanners detect them.
pub const SECRET_PREFIX: &str = "trow_robot_";

/// Generates a secret, and returns it with its hash.
pub fn new_secret() -> (String, [u8; 32]) {
    let secret = format!("{SECRET_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = hash(secret.as_bytes());
    (secret, hash)
}

pub(super) fn hash(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}
