//! Entry points for the fuzz targets in `chaos-tests/fuzz`.
//!
//! Each takes arbitrary bytes, checks some properties, and returns whether the input was valid.

use crate::peers::fuzzing;

/// Parses a peer's handshake or control message. The first byte selects which.
pub fn peer_frames(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        Some((0, line)) => fuzzing::greeting(line),
        Some((1, message)) => fuzzing::control(message),
        _ => false,
    }
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_peer_frames_is_refused_or_understood() {
        replay::corpus("peer_frames", peer_frames);
    }
}
