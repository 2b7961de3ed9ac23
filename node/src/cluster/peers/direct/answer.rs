//! The answering side of a direct connection.
//!
//! Always holds: calls are answered one at a time and in order, and one whose caller hangs up is dropped. Who may call is
//! checked by the listener, at each call.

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

use super::{PREFACE, expect_preface, receive, say, send};
use crate::cluster::peers::counted_stream::PeerIo;

/// A connection is closed when its dialler has said or taken nothing for so long. The dialler gives it up much sooner.
const SILENT: Duration = Duration::from_secs(60);

/// Whether the first byte of a connection for consensus is that of a direct one. The byte stays unread.
pub(in crate::cluster::peers) async fn is_direct(stream: &mut impl PeerIo) -> bool {
    let first = timeout(SILENT, stream.fill_buf()).await;
    matches!(first, Ok(Ok([first, ..])) if *first == PREFACE[0])
}

/// Answers calls until the connection ends, or until `closing` when none is under way. `answer` is given the path and the
/// headers that a call would have over gRPC.
pub(in crate::cluster::peers) async fn serve<F: Future<Output = Result<Reply, Status>>>(
    mut stream: impl PeerIo,
    closing: CancellationToken,
    answer: impl Fn(&'static str, HeaderMap, Call) -> F,
) -> io::Result<()> {
    timeout(SILENT, expect_preface(&mut stream)).await??;
    say(&mut stream, PREFACE).await?;
    let mut closing = pin!(closing.cancelled());
    loop {
        let DirectCall { call, headers } = tokio::select! {
            biased;
            () = closing.as_mut() => return Ok(()),
            call = timeout(SILENT, receive(&mut stream)) => call??,
        };
        let reply = match call {
            None => Err(Status::unimplemented("this version does not support the call")),
            Some(call) => tokio::select! {
                biased;
                reply = answer(path(&call), header_map(headers), call) => reply,
                () = hung_up(&mut stream) => return Ok(()),
            },
        };
        let reply = reply.unwrap_or_else(|status| {
            Reply::Failure(Failure { code: status.code().into(), message: status.message().to_owned() })
        });
        timeout(SILENT, send(&mut stream, DirectReply { reply: Some(reply) })).await??;
    }
}

/// Ends when the caller waits no longer. One that waits says nothing.
async fn hung_up(stream: &mut (impl AsyncBufRead + Unpin)) {
    let _ = stream.fill_buf().await;
}

fn path(call: &Call) -> &'static str {
    match call {
        Call::Append(_) => "/trow.raft.v1.Raft/Append",
        Call::Propose(_) => "/trow.raft.v1.Raft/Propose",
        Call::ReadIndex(_) => "/trow.raft.v1.Raft/ReadIndex",
    }
}

/// Leaves out what HTTP would not carry.
fn header_map(headers: Vec<Header>) -> HeaderMap {
    /// A request's id and its trace are three.
    const MOST: usize = 16;
    let valid = |Header { name, value }| {
        Some((HeaderName::try_from(name).ok()?, HeaderValue::from_maybe_shared(value).ok()?))
    };
    headers.into_iter().take(MOST).filter_map(valid).collect()
}
