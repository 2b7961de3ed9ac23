use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;

/// Sources that each serve their own version of a blob in pieces of some size, and fail at some offset.
struct Script(VecDeque<(Verification, Vec<u8>, usize, usize)>);

impl Sources for Script {
    async fn open(&mut self, range: Range<u64>) -> io::Result<Source> {
        let (verification, blob, piece, end) = self.0.pop_front().ok_or(io::ErrorKind::NotFound)?;
        let rest = blob.get(range.start as usize..end).unwrap_or_default();
        let pieces: Vec<_> = rest.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        Ok(Source { node: NodeId(1), body: Box::pin(stream::iter(pieces)), verification, may_resume: true })
    }

    fn on_interrupted(&mut self, _: Interruption) -> io::Result<()> {
        Ok(())
    }

    fn cache_small(&mut self, _: Bytes) {}
}

/// Returns the bytes that a client receives, and whether the read succeeds.
fn read(blob: &[u8], sources: Script) -> (Vec<u8>, bool) {
    let size = blob.len() as u64;
    let (mut reader, mut received) =
        (ResumingReader::new(sources, Digest::sha256(blob), size, 0..size), Vec::new());
    loop {
        match reader.next().now_or_never().expect("the sources never wait") {
            Ok(Some(bytes)) => received.extend(bytes),
            end => return (received, end.is_ok()),
        }
    }
}

#[test]
fn a_reader_does_not_hash_what_its_fill_verifies() {
    let from =
        |verification| read(b"expected", Script([(verification, b"received".to_vec(), 3, 8)].into())).1;
    assert!(from(Verification::AtEnd));
    assert!(!from(Verification::None));
}

proptest! {
    #[test]
    fn a_reader_that_loses_its_fill_completes_exactly_if_it_returned_the_right_bytes(
        [lost_at, second_end] in [1..100_usize, 0..100],
        pieces in [1..40_usize, 1..40, 1..40],
        wrong_byte in proptest::option::of(0..100_usize),
        next in proptest::sample::select(&[Verification::Done, Verification::AtEnd, Verification::None][..]),
    ) {
        let blob: Vec<u8> = (0..100).collect();
        let mut filled = blob.clone();
        wrong_byte.into_iter().for_each(|at| filled[at] ^= 1);
        let sources = [
            (Verification::AtEnd, filled, pieces[0], lost_at),
            (next, blob.clone(), pieces[1], second_end),
            (Verification::None, blob.clone(), pieces[2], 100),
        ];
        let (received, is_ok) = read(&blob, Script(sources.into()));
        prop_assert_eq!(is_ok, wrong_byte.is_none_or(|at| at >= lost_at));
        prop_assert!(if is_ok { received == blob } else { received.len() < blob.len() }, "{:?}", received);
    }
}
