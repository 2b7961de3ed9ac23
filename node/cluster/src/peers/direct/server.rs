//! The server side of a direct connection.
//!
//! Invariants: calls are served one at a time and in order, and a call is cancelled if its caller disconnects.
//! The listener authorizes each call.

use std::io;
use std::pin::pin;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use trow_raft_consensus::proto::raft::direct_call::Call;
use trow_raft_consensus::proto::raft::direct_reply::Reply;
use trow_raft_consensus::proto::raft::{DirectCall, DirectReply, Failure, Header};

use super::{PREFACE, expect_preface, receive, send, write_and_flush};
use crate::peers::counted_stream::PeerIo;

/// The read and write timeout, after which the connection is closed. The dialler gives up much sooner.
const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// Peeks at the first byte of a Raft connection and returns whether it is a direct connection.
pub(in crate::peers) async fn is_direct(stream: &mut impl PeerIo) -> bool {
    let first = timeout(IO_TIMEOUT, stream.fill_buf()).await;
    matches!(first, Ok(Ok([first, ..])) if *first == PREFACE[0])
}

/// Serves calls until the connection ends, or until `closing` is cancelled and no call is in flight. `answer`
/// receives the path and headers that the call would have over gRPC.
pub(in crate::peers) async fn serve<F: Future<Output = Result<Reply, Status>>>(
    mut stream: impl PeerIo,
    closing: CancellationToken,
    answer: impl Fn(&'static str, HeaderMap, Call) -> F,
) -> io::Result<()> {
    timeout(IO_TIMEOUT, expect_preface(&mut stream)).await??;
    write_and_flush(&mut stream, PREFACE).await?;
    let mut closing = pin!(closing.cancelled());
    loop {
        let DirectCall { call, headers } = tokio::select! {
            biased;
            () = closing.as_mut() => return Ok(()),
            call = timeout(IO_TIMEOUT, receive(&mut stream)) => call??,
        };
        let reply = match call {
            None => Err(Status::unimplemented("this version does not support the call")),
            Some(call) => tokio::select! {
                biased;
                reply = answer(path(&call), header_map(headers), call) => reply,
                () = disconnected(&mut stream) => return Ok(()),
            },
        };
        let reply = reply.unwrap_or_else(|status| {
            Reply::Failure(Failure { code: status.code().into(), message: status.message().to_owned() })
        });
        timeout(IO_TIMEOUT, send(&mut stream, DirectReply { reply: Some(reply) })).await??;
    }
}

/// Completes when the caller disconnects. A caller sends nothing while it waits for a reply.
async fn disconnected(stream: &mut (impl AsyncBufRead + Unpin)) {
    let _ = stream.fill_buf().await;
}

fn path(call: &Call) -> &'static str {
    match call {
        Call::Append(_) => "/trow.raft.v1.Raft/Append",
        Call::Propose(_) => "/trow.raft.v1.Raft/Propose",
        Call::ReadIndex(_) => "/trow.raft.v1.Raft/ReadIndex",
    }
}

/// Converts the headers, dropping any that are invalid in HTTP.
fn header_map(headers: Vec<Header>) -> HeaderMap {
    /// A request ID and its trace context need three headers.
    const MAX_HEADERS: usize = 16;
    let valid = |Header { name, value }| {
        Some((HeaderName::try_from(name).ok()?, HeaderValue::from_maybe_shared(value).ok()?))
    };
    headers.into_iter().take(MAX_HEADERS).filter_map(valid).collect()
}
