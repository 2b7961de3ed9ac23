//! Entry points for the fuzz targets in `chaos-tests/fuzz`.
//!
//! Each takes arbitrary bytes, checks some properties, and returns whether the input was valid.

use crate::listener;

/// The bytes of a client's connection. The first byte is the size of the pieces in which they arrive.
pub fn request_heads(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        Some((piece, stream)) => listener::fuzzing::heads(stream, usize::from(*piece).max(1)),
        None => false,
    }
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_request_heads_is_followed_alike_in_any_pieces() {
        replay::corpus("request_heads", request_heads);
    }
}
