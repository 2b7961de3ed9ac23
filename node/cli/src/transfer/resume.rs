//! Resumes an interrupted download from the offset that it had reached.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use tokio::time::sleep;

use crate::client::registry::RETRY_DELAYS;

/// Streams the bytes in `range`. `open` starts a download at an offset, and its failures are final. A download that
/// breaks is opened again, until several attempts in a row deliver nothing.
pub fn resuming<S, E, F>(range: Range<u64>, open: impl Fn(u64) -> F) -> impl Stream<Item = Result<Bytes, E>>
where
    F: Future<Output = Result<S, E>>,
    S: Stream<Item = Result<Bytes, E>> + Unpin,
{
    let start = (open, None::<S>, range.start);
    stream::try_unfold(start, move |(open, mut download, offset)| async move {
        if offset >= range.end {
            return Ok(None);
        }
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let mut body = match download.take() {
                Some(body) => body,
                None => open(offset).await?,
            };
            match (body.next().await, delays.next()) {
                (Some(Ok(chunk)), _) => {
                    let offset = offset + chunk.len() as u64;
                    return Ok(Some((chunk, (open, Some(body), offset))));
                }
                (Some(Err(_)), Some(seconds)) => sleep(Duration::from_secs(seconds)).await,
                (Some(Err(error)), None) => return Err(error),
                (None, _) => return Ok(None),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures::TryStreamExt as _;

    use super::*;

    #[tokio::test]
    async fn a_broken_download_continues_at_its_offset() {
        let offsets = RefCell::new(Vec::new());
        let open = async |offset: u64| {
            offsets.borrow_mut().push(offset);
            let chunk = Bytes::copy_from_slice(&b"abcdef"[offset as usize..][..2]);
            Ok(stream::iter([Ok(chunk), Err("broken")]))
        };
        let chunks: Vec<Bytes> = resuming(2..6, open).try_collect().await.unwrap();
        assert_eq!((chunks.concat(), offsets.into_inner()), (b"cdef".to_vec(), vec![2, 4]));
    }
}
