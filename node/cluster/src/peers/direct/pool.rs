//! The client side of direct connections: a small pool per peer, with one call per connection at a time.
//!
//! A call never waits for a connection. If none is idle, it uses gRPC and a new connection is opened in the
//! background. When a call receives no reply, all idle connections to that peer are closed and none is opened
//! for a while. Reconnecting to a peer that moved or was partitioned is therefore left to gRPC.
//!
//! Invariant: a connection is reused only after its last reply was read, so replies are never mismatched.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::AsyncBufReadExt as _;
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataMap;
use trow_raft_consensus::metadata::DirectConnection;
use trow_raft_consensus::proto::raft::direct_call::Call;
use trow_raft_consensus::proto::raft::direct_reply::Reply;
use trow_raft_consensus::proto::raft::{DirectCall, DirectReply, Header};
use trow_raft_types::NodeId;

use super::{PREFACE, expect_preface, receive, send, write_and_flush};
use crate::peers::dial::{self, PeerStream};
use crate::peers::local::LocalNode;
use crate::peers::traffic::Kind;

/// The maximum number of connections per peer. Further calls share one gRPC connection.
const MAX_CONNECTIONS: usize = 8;
/// The idle time after which a connection is discarded.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The reply timeout, slightly longer than a leader waits for a commit. Most callers give up much sooner.
const REPLY_TIMEOUT: Duration = Duration::from_secs(11);
/// How long no connection is opened after a failure.
const FAILURE_BACKOFF: Duration = Duration::from_secs(5);

/// The direct connections to all peers. Cheap to clone.
#[derive(Clone)]
pub(in crate::peers) struct Pools {
    local: Arc<LocalNode>,
    pools: Arc<Mutex<HashMap<NodeId, Pool>>>,
}

#[derive(Default)]
struct Pool {
    /// Idle connections and the time at which each became idle, newest last.
    free: Vec<(Instant, Box<PeerStream>)>,
    /// The number of connections that are in use or being opened.
    busy: usize,
    is_opening: bool,
    failed_at: Option<Instant>,
}

/// The pool slot of a busy connection. Dropping it without a connection to return counts as a failure.
struct Slot {
    pools: Pools,
    node: NodeId,
    is_opening: bool,
    reusable: Option<Box<PeerStream>>,
}

impl Pools {
    pub(in crate::peers) fn new(local: Arc<LocalNode>) -> Pools {
        Pools { local, pools: Arc::default() }
    }

    /// Takes an idle connection to `node` for one call.
    pub(in crate::peers) fn take(&self, node: NodeId) -> Option<DirectConnection> {
        if self.local.closing.is_cancelled() {
            return None;
        }
        let mut pools = self.lock();
        let pool = pools.entry(node).or_default();
        let free = pool.take_free();
        if free.is_none() && !pool.may_open() {
            return None;
        }
        pool.busy += 1;
        pool.is_opening |= free.is_none();
        drop(pools);
        let place = Slot { pools: self.clone(), node, is_opening: free.is_none(), reusable: None };
        let Some(stream) = free else {
            tokio::spawn(place.open());
            return None;
        };
        Some(Box::new(move |call, headers| Box::pin(place.call(stream, call, headers))))
    }

    /// Closes the connections that exceeded the idle timeout, or all idle connections during shutdown.
    pub(in crate::peers) fn close_idle(&self) {
        let goes_on = !self.local.closing.is_cancelled();
        for pool in self.lock().values_mut() {
            pool.free.retain(|(since, _)| goes_on && since.elapsed() < IDLE_TIMEOUT);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<NodeId, Pool>> {
        self.pools.lock()
    }
}

impl Pool {
    fn take_free(&mut self) -> Option<Box<PeerStream>> {
        self.free.retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
        // There is nothing to read between calls, unless the peer has closed the connection.
        let open = |(_, mut stream): (_, Box<PeerStream>)| {
            stream.fill_buf().now_or_never().is_none().then_some(stream)
        };
        std::iter::from_fn(|| self.free.pop()).find_map(open)
    }

    fn may_open(&self) -> bool {
        !self.is_opening
            && self.busy < MAX_CONNECTIONS
            && self.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_BACKOFF)
    }
}

impl Slot {
    async fn open(mut self) {
        let open = async {
            let connection = dial::connect_node(&self.pools.local, self.node, Kind::Raft).await;
            let mut stream = Box::new(connection.map_err(io::Error::other)?.stream);
            write_and_flush(&mut stream, PREFACE).await?;
            expect_preface(&mut stream).await.map(|()| stream)
        };
        match with_timeout(open).await {
            Ok(stream) => self.reusable = Some(stream),
            Err(error) => {
                tracing::debug!(node = %self.node, cause = %error, "no direct connection to a peer")
            }
        }
    }

    async fn call(
        mut self,
        mut stream: Box<PeerStream>,
        call: Call,
        headers: MetadataMap,
    ) -> Result<Reply, Status> {
        let header = |(name, value): (&http::HeaderName, &http::HeaderValue)| Header {
            name: name.to_string(),
            value: Bytes::copy_from_slice(value.as_bytes()),
        };
        let call =
            DirectCall { call: Some(call), headers: headers.into_headers().iter().map(header).collect() };
        let exchange = async {
            send(&mut stream, call).await?;
            receive(&mut stream).await
        };
        let DirectReply { reply } =
            with_timeout(exchange).await.map_err(|error| Status::unavailable(error.to_string()))?;
        self.reusable = Some(stream);
        reply.ok_or_else(|| Status::internal("the reply is empty"))
    }
}

async fn with_timeout<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(REPLY_TIMEOUT, work).await?
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut pools = self.pools.lock();
        let Some(pool) = pools.get_mut(&self.node) else { return };
        pool.busy -= 1;
        pool.is_opening &= !self.is_opening;
        match self.reusable.take() {
            Some(stream) => pool.free.push((Instant::now(), stream)),
            None => (pool.free, pool.failed_at) = (Vec::new(), Some(Instant::now())),
        }
    }
}
