//! Streams a request body to one upload replica as it arrives.

use std::io;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use trow_api_oci::http::task;
use trow_raft_types::{NodeId, RepoName};

use crate::fault::peer_fault;
use crate::peers::wire::{Fault, ReplicaLength};
use crate::peers::{PeerBlobs, PeerError, streaming_body};
use crate::uploads::replica::client;
use crate::uploads::request::UploadRef;

/// The maximum size of one piece, in bytes.
pub const PIECE_SIZE: usize = 256 << 10;
/// The number of pieces queued per replica, at most 1 MiB. Beyond that, a slow replica applies backpressure.
const IN_FLIGHT: usize = 4;

/// A body that is being streamed to one replica.
pub struct ReplicaStream {
    /// The replica.
    pub node: NodeId,
    peers: PeerBlobs,
    pieces: mpsc::Sender<io::Result<Bytes>>,
    reply: JoinHandle<Result<ReplicaLength, PeerError>>,
}

impl ReplicaStream {
    /// Starts streaming at offset `at`.
    pub fn new(peers: &PeerBlobs, node: NodeId, repo: &RepoName, ticket: &str, at: u64) -> ReplicaStream {
        let (pieces, received) = mpsc::channel(IN_FLIGHT);
        let (caller, repo, ticket) = (peers.clone(), repo.clone(), ticket.to_owned());
        let reply = task::spawn(async move {
            let upload = UploadRef { repo: &repo, ticket: &ticket };
            client::append(&caller, node, upload, at, streaming_body(ReceiverStream::new(received))).await
        });
        ReplicaStream { node, peers: peers.clone(), pieces, reply }
    }

    /// Sends one piece. Returns `false` if the replica accepts no more data.
    pub async fn send(&self, piece: Bytes) -> bool {
        self.peers.enqueue(self.node, &self.pieces, Ok(piece)).await
    }

    /// Ends the body, and returns the number of bytes that the replica has.
    ///
    /// # Errors
    /// The replica returned an error or did not respond.
    pub async fn finish(self) -> Result<u64, Fault> {
        drop(self.pieces);
        match self.reply.await {
            Ok(Ok(ReplicaLength { length })) => Ok(length),
            Ok(Err(error)) => Err(peer_fault(error)),
            Err(stopped) => Err(Fault::unavailable(stopped)),
        }
    }

    /// Aborts the body.
    pub fn abort(self) {
        self.reply.abort();
    }
}
