//! The admin token. During a rotation, there are two.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The minimum length of a token, in bytes.
const LENGTH_MIN: usize = 16;

/// The SHA-256 of an admin token.
pub(super) type AdminHash = [u8; 32];

/// The accepted admin tokens. Only their hashes are kept. Cheap to clone; clones share the tokens.
#[derive(Clone)]
pub struct AdminToken(Arc<RwLock<Vec<AdminHash>>>);

/// The reason why the content of `admin.token` is invalid. It never quotes the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAdminToken {
    /// There is no token, or there are too many.
    #[error("expected one token, or two on separate lines, but found {0}")]
    Count(usize),
    /// The token on this line could be guessed.
    #[error("line {0} is shorter than {LENGTH_MIN} characters")]
    TooShort(usize),
}

impl AdminToken {
    /// Accepts the tokens in the content of `admin.token`. If that is invalid, all of it is one token, unless it has
    /// only comments.
    pub fn new(text: &str) -> Self {
        let tokens = match AdminToken::parse(text) {
            Ok(tokens) => tokens,
            Err(InvalidAdminToken::Count(0)) => Vec::new(),
            Err(_) => vec![text.trim()],
        };
        AdminToken(Arc::new(RwLock::new(hashes(&tokens))))
    }

    /// Returns the tokens in the content of `admin.token`. Blank and repeated lines are ignored, and so are lines that
    /// start with `#`, unless that is the only line and has no spaces.
    ///
    /// # Errors
    /// See [`InvalidAdminToken`].
    pub fn parse(text: &str) -> Result<Vec<&str>, InvalidAdminToken> {
        let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
        let mut lines: Vec<_> = (1..).zip(lines).filter(|(_, line)| !line.is_empty()).collect();
        let (is_one_word, mut seen) =
            (matches!(&lines[..], [(_, line)] if !line.contains(' ')), HashSet::new());
        lines.retain(|(_, line)| (is_one_word || !line.starts_with('#')) && seen.insert(*line));
        match lines.iter().find(|(_, line)| line.len() < LENGTH_MIN) {
            _ if !(1..=2).contains(&lines.len()) => Err(InvalidAdminToken::Count(lines.len())),
            Some((number, _)) => Err(InvalidAdminToken::TooShort(*number)),
            None => Ok(lines.into_iter().map(|(_, line)| line).collect()),
        }
    }

    /// Replaces the tokens, and returns whether they have changed.
    pub fn replace(&self, tokens: &[&str]) -> bool {
        let new = hashes(tokens);
        std::mem::replace(&mut *self.0.write(), new.clone()) != new
    }

    pub(super) fn hashes(&self) -> Vec<AdminHash> {
        self.0.read().clone()
    }

    /// Returns whether `test` holds for any token.
    pub(super) fn any(&self, test: impl Fn(&AdminHash) -> bool) -> bool {
        self.0.read().iter().any(test)
    }

    /// Returns the hash of `text` if it is an admin token, comparing in constant time.
    pub(super) fn find(&self, text: &[u8]) -> Option<AdminHash> {
        let hash: AdminHash = Sha256::digest(text).into();
        self.any(|known| known.ct_eq(&hash).into()).then_some(hash)
    }
}

fn hashes(tokens: &[&str]) -> Vec<AdminHash> {
    // The two lines may be one token that a base64 encoder has wrapped.
    let joined = (tokens.len() > 1).then(|| tokens.join("\n"));
    tokens.iter().copied().chain(joined.as_deref()).map(|token| Sha256::digest(token).into()).collect()
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminToken(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_or_two_tokens_however_it_was_saved() {
        let (a, b, odd) = ("a".repeat(16), "b".repeat(16), "#".repeat(16));
        for (text, expected) in [
            (format!("{a}\n"), Ok(vec![&*a])),
            (format!("\u{feff}{a}\r\n\r\n {b} \r\n"), Ok(vec![&*a, &*b])),
            (format!("# {a}\n{b}"), Ok(vec![&*b])),
            (format!("{odd}\n"), Ok(vec![&*odd])),
            (format!("{a}\n\nshort"), Err(InvalidAdminToken::TooShort(3))),
            (format!("{a}\n{b}\n{b}"), Ok(vec![&*a, &*b])),
            (format!("{a}\n{b}\n{a}{b}"), Err(InvalidAdminToken::Count(3))),
            (format!("# rotated {a}\n"), Err(InvalidAdminToken::Count(0))),
            ("\n".to_owned(), Err(InvalidAdminToken::Count(0))),
        ] {
            assert_eq!(AdminToken::parse(&text), expected, "{text:?}");
        }
    }
}
