//! Reads the body of an upload request.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::watch;
use trow_api_oci::ByteStream;

use crate::peers::wire::Fault;

/// The idle timeout of a client's body.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the next bytes of a body, or `None` at the end. For `interrupts`, see
/// [`Session::interrupts`](super::sessions::Session::interrupts).
///
/// # Errors
/// [`Fault::BrokeOff`] if the body fails or is idle for `idle`. [`Fault::Unavailable`] if another request
/// interrupts this one.
pub async fn next(
    body: &mut ByteStream,
    interrupts: &mut watch::Receiver<u64>,
    idle: Duration,
) -> Result<Option<Bytes>, Fault> {
    let next = tokio::select! {
        // The channel is never closed: the session holds its sender.
        _ = interrupts.wait_for(|waiting| *waiting > 0) => {
            return Err(Fault::unavailable("another request for the same upload interrupted this one"));
        }
        next = tokio::time::timeout(idle, body.next()) => next,
    };
    match next {
        Ok(Some(Ok(bytes))) => Ok(Some(bytes)),
        Ok(None) => Ok(None),
        Ok(Some(Err(error))) => Err(Fault::BrokeOff { why: error.to_string() }),
        Err(_) => Err(Fault::BrokeOff { why: format!("no data received for {idle:?}") }),
    }
}

/// Reads and discards the rest of a body. A client that is still sending does not read the response.
pub async fn drain(mut body: ByteStream) {
    while let Ok(Some(Ok(_))) = tokio::time::timeout(IDLE_TIMEOUT, body.next()).await {}
}
