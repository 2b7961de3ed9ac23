//! Reading the bodies of answers: whole up to a limit, or as a stream.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use reqwest::Response;
use tokio::time::timeout;
use trow_api_oci::ByteStream;

/// Why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyError {
    /// It is longer than the limit.
    TooLong,
    /// It broke off, or took too long.
    Broken,
}

/// The whole body, if it has at most `max` bytes and ends within `limit`.
pub(super) async fn whole(response: Response, max: usize, limit: Duration) -> Result<Bytes, BodyError> {
    if response.content_length().is_some_and(|length| length > max as u64) {
        return Err(BodyError::TooLong);
    }
    let mut stream = response.bytes_stream();
    let mut bytes = BytesMut::new();
    // One limit for the whole body: otherwise many tiny pieces could take for ever.
    let all = async {
        while let Some(piece) = stream.next().await {
            let piece = piece.map_err(|_| BodyError::Broken)?;
            if bytes.len() + piece.len() > max {
                return Err(BodyError::TooLong);
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.freeze())
    };
    timeout(limit, all).await.unwrap_or(Err(BodyError::Broken))
}

/// The body as it arrives; it fails when nothing comes for `limit`. `permit` is dropped with it.
pub(super) fn stream(response: Response, limit: Duration, permit: impl Send + 'static) -> ByteStream {
    let state = Some((response.bytes_stream().boxed(), permit));
    Box::pin(futures::stream::unfold(state, move |state| async move {
        let (mut stream, permit) = state?;
        match timeout(limit, stream.next()).await {
            Ok(Some(Ok(piece))) => Some((Ok(piece), Some((stream, permit)))),
            Ok(Some(Err(_))) => Some((Err(broken("upstream transfer interrupted")), None)),
            Ok(None) => None,
            Err(_) => Some((Err(broken("upstream transfer stalled")), None)),
        }
    }))
}

fn broken(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, why)
}
