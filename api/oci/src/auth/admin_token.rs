//! The admin token.

use std::fmt;

use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The admin token. Only its hash is kept.
#[derive(Clone)]
pub struct AdminToken([u8; 32]);

impl AdminToken {
    /// Creates the token from the contents of `admin.token`, ignoring surrounding whitespace.
    pub fn new(text: &str) -> Self {
        AdminToken(Sha256::digest(text.trim().as_bytes()).into())
    }

    /// Returns the hash of the token.
    pub(super) fn hash(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns whether `text` is the admin token, comparing in constant time.
    pub(super) fn matches(&self, text: &[u8]) -> bool {
        let hash: [u8; 32] = Sha256::digest(text).into();
        self.0.ct_eq(&hash).into()
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminToken(..)")
    }
}
