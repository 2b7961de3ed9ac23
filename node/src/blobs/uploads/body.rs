//! Reading the body of an upload's request.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::watch;
use trow_api_oci::ByteStream;

use crate::blobs::peers::wire::Fault;

/// A client's body that brings nothing for this long has broken off.
pub const IDLE: Duration = Duration::from_secs(60);

/// The next bytes of a body, `None` after the last. `interrupts` is the session's, see
/// [`Session::interrupts`](super::sessions::Session::interrupts).
///
/// # Errors
/// [`Fault::BrokeOff`], also when nothing comes for as long as `idle`; [`Fault::Unavailable`] when another
/// request interrupts this one.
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

/// Reads a body to its end and throws it away. A client that still sends does not read the answer.
pub async fn drain(mut body: ByteStream) {
    while let Ok(Some(Ok(_))) = tokio::time::timeout(IDLE, body.next()).await {}
}
