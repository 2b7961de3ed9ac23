//! Passes a blob from the source to a client.

use std::io::{self, ErrorKind};
use std::ops::Range;

use futures::{TryStreamExt as _, stream};
use trow_api_oci::ByteStream;
use trow_cache::upstream::BlobStream;
use trow_raft_types::{Digest, Hasher};

use crate::error::CopyError;

/// Rejects a blob that is empty at the source although it should not be. A response without a body cannot fail later.
pub(super) fn check_size(size: Option<u64>, digest: &Digest) -> Result<Option<u64>, CopyError> {
    match size {
        Some(0) if *digest != Digest::of(digest.algorithm(), &[]) => {
            Err(CopyError::Broken(format!("the source's file of the blob {digest} is empty")))
        }
        size => Ok(size),
    }
}

/// Streams `range` of a blob of `size` bytes. The last chunk of a whole blob is withheld unless the digest matches.
pub(super) fn relay(blob: BlobStream, range: Range<u64>, size: u64, digest: Digest) -> ByteStream {
    let Range { start, end } = range;
    let hasher = (start == 0 && end == size).then(|| Hasher::new(digest.algorithm()));
    Box::pin(stream::try_unfold((blob, hasher), move |(mut blob, mut hasher)| async move {
        while blob.from < end {
            let chunk = blob.body.try_next().await?.ok_or(ErrorKind::UnexpectedEof)?;
            // A registry that ignores ranges sends the blob from its start.
            let index = |offset: u64| offset.saturating_sub(blob.from).min(chunk.len() as u64) as usize;
            let wanted = chunk.slice(index(start)..index(end));
            blob.from += chunk.len() as u64;
            hasher.iter_mut().for_each(|hasher| hasher.update(&wanted));
            if hasher.take_if(|_| blob.from >= end).is_some_and(|hasher| hasher.finish() != digest) {
                return Err(io::Error::new(
                    ErrorKind::InvalidData,
                    "the source's blob does not match its digest",
                ));
            }
            if !wanted.is_empty() {
                return Ok(Some((wanted, (blob, hasher))));
            }
        }
        Ok(None)
    }))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    /// Returns the bytes that the client receives, and whether the stream ends without an error.
    async fn receive(sent: &'static [&'static str], range: Range<u64>) -> (String, bool) {
        let body = Box::pin(stream::iter(sent).map(|chunk| Ok(chunk.as_bytes().into())));
        let stream = relay(BlobStream { size: Some(6), from: 0, body }, range, 6, Digest::sha256(b"abcdef"));
        let chunks: Vec<_> = stream.collect().await;
        let text = chunks.iter().flatten().map(|chunk| String::from_utf8_lossy(chunk)).collect();
        (text, chunks.iter().all(Result::is_ok))
    }

    #[tokio::test]
    async fn a_client_never_receives_a_complete_blob_with_wrong_bytes() {
        assert_eq!(receive(&["abc", "def"], 0..6).await, ("abcdef".into(), true));
        assert_eq!(receive(&["Xbc", "def"], 0..6).await, ("Xbc".into(), false));
        assert_eq!(receive(&["abc"], 0..6).await, ("abc".into(), false));
    }

    #[test]
    fn only_the_empty_blob_may_be_empty() {
        assert!(check_size(Some(0), &Digest::sha256(b"")).is_ok());
        assert!(check_size(Some(0), &Digest::sha256(b"abc")).is_err());
    }

    #[tokio::test]
    async fn a_range_is_cut_from_a_source_that_ignores_it() {
        assert_eq!(receive(&["ab", "cd", "ef"], 3..5).await, ("de".into(), true));
    }
}
