//! Reads response bodies, either whole with a size limit or as a stream.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use reqwest::Response;
use tokio::time::timeout;
use trow_api_oci::ByteStream;

/// A failure to read a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyError {
    /// The body exceeds the size limit.
    TooLong,
    /// The transfer was interrupted.
    Interrupted,
    /// The transfer timed out.
    TimedOut,
}

/// Reads the whole body, provided that it has at most `max` bytes and ends within `limit`.
pub(super) async fn read_all(response: Response, max: usize, limit: Duration) -> Result<Bytes, BodyError> {
    if response.content_length().is_some_and(|length| length > max as u64) {
        return Err(BodyError::TooLong);
    }
    let mut stream = response.bytes_stream();
    let mut bytes = BytesMut::new();
    // One timeout covers the whole body. Otherwise many tiny chunks could take forever.
    let all = async {
        while let Some(piece) = stream.next().await {
            let piece = piece.map_err(|_| BodyError::Interrupted)?;
            if bytes.len() + piece.len() > max {
                return Err(BodyError::TooLong);
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.freeze())
    };
    timeout(limit, all).await.unwrap_or(Err(BodyError::TimedOut))
}

/// Streams the body, failing if no data arrives for `limit`. `permit` is dropped with the stream.
pub(super) fn stream(response: Response, limit: Duration, permit: impl Send + 'static) -> ByteStream {
    let state = Some((response.bytes_stream().boxed(), permit));
    Box::pin(futures::stream::unfold(state, move |state| async move {
        let (mut stream, permit) = state?;
        match timeout(limit, stream.next()).await {
            Ok(Some(Ok(piece))) => Some((Ok(piece), Some((stream, permit)))),
            Ok(Some(Err(_))) => Some((
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "upstream transfer interrupted")),
                None,
            )),
            Ok(None) => None,
            Err(_) => Some((Err(io::Error::new(io::ErrorKind::TimedOut, "upstream transfer stalled")), None)),
        }
    }))
}
