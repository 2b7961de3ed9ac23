//! Entry points for the fuzz targets in `chaos-tests/fuzz`.
//!
//! Each takes arbitrary bytes, checks some properties, and returns whether the input was valid.

use crate::upstream;

/// The text of an upstream registry's `WWW-Authenticate` header.
pub fn challenges(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(upstream::fuzzing::challenge)
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_challenges_is_understood_to_its_end_or_not_at_all() {
        replay::corpus("challenges", challenges);
    }
}
