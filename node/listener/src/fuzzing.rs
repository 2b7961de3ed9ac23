//! The entry point for the request framing target in `chaos-tests/fuzz`.

use super::framing::{BadHead, Framing, HeadProblem, Position};

/// A small limit, so that some heads exceed it.
const HEAD_MAX: usize = 512;

/// Checks the bytes of a client's connection, and returns whether they are valid. The first byte is the size of
/// the pieces in which they arrive.
pub fn request_heads(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        Some((piece, stream)) => heads(stream, usize::from(*piece).max(1)),
        None => false,
    }
}

/// Asserts that input parses the same way whole and in chunks of `piece` bytes.
pub(crate) fn heads(bytes: &[u8], piece: usize) -> bool {
    let (mut whole, mut pieces) = (Framing::new(HEAD_MAX), Framing::new(HEAD_MAX));
    let one = whole.feed(bytes);
    let mut at = 0;
    let mut two = Ok(());
    for part in bytes.chunks(piece) {
        two = pieces.feed(part);
        if two.is_err() {
            break;
        }
        at += part.len();
        assert!(pieces.unfinished() <= at && pieces.unfinished() <= HEAD_MAX + 1);
    }
    match (one, two) {
        (Ok(()), Ok(())) => {
            assert_eq!(whole.position(), pieces.position());
            assert_eq!(whole.unfinished(), pieces.unfinished());
            whole.position() != Position::Opaque && !bytes.is_empty()
        }
        (Err(one), Err(two)) => {
            assert_eq!((one.why, &one.head), (two.why, &two.head));
            assert!(one.from < bytes.len() && bytes[one.from..].starts_with(&one.head));
            assert_justified(&one);
            false
        }
        (one, two) => panic!("in one piece {one:?}, in pieces of {piece} {two:?}"),
    }
}

/// Asserts that the reason for a rejection matches the head.
fn assert_justified(bad: &BadHead) {
    let head = bad.head.to_ascii_lowercase();
    let has = |name: &[u8]| head.windows(name.len()).any(|part| part == name);
    match bad.why {
        HeadProblem::Lengths => assert!(has(b"content-length")),
        HeadProblem::Encoding => assert!(has(b"transfer-encoding")),
        HeadProblem::Host => assert!(head.ends_with(b"\n")),
        HeadProblem::Method => assert!(head.len() == 1 && !head[0].is_ascii_alphanumeric()),
        HeadProblem::TooLarge => assert!(head.len() > HEAD_MAX),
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
