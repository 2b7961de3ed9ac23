//! Entry points for the fuzz targets in `chaos-tests/fuzz`.
//!
//! Each takes arbitrary bytes, checks some properties, and returns whether the input was valid.

use crate::{peers, uploads};

/// Parses an upload's state as a client sends it back. The first byte selects the text of a `Location` header or
/// its sealed content.
pub fn upload_state(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        Some((0, text)) => uploads::fuzzing::text(text),
        Some((_, payload)) => uploads::fuzzing::payload(payload),
        None => false,
    }
}

/// Parses a part of a peer's request about blobs. The first byte selects which.
pub fn peer_frames(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        Some((2, query)) => peers::fuzzing::query(query),
        Some((3, body)) => peers::fuzzing::body(body),
        Some((4, range)) => peers::fuzzing::range(range),
        Some((5, manifest)) => peers::fuzzing::manifest(manifest),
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
    fn the_corpus_of_upload_states_opens_only_what_was_sealed() {
        replay::corpus("upload_state", upload_state);
    }

    #[test]
    fn the_corpus_of_peer_frames_is_refused_or_understood() {
        replay::corpus("peer_frames", peer_frames);
    }
}
