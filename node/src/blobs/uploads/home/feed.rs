//! Bytes on their way to one mirror, while a body arrives.

use std::io;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use trow_api_oci::http::task;
use trow_raft_types::{NodeId, RepoName};

use crate::blobs::fault::peer_fault;
use crate::blobs::peers::wire::{Fault, Length};
use crate::blobs::peers::{PeerBlobs, PeerError, body_of};
use crate::blobs::uploads::mirror::client;
use crate::blobs::uploads::request::Upload;

/// Bytes sent on at once.
pub const PIECE: usize = 256 << 10;
/// Pieces that may wait for one mirror: 1 MiB at most. Beyond that a slow mirror slows the sender down.
const IN_FLIGHT: usize = 4;

/// One body on its way to one mirror.
pub struct Feed {
    /// The mirror.
    pub node: NodeId,
    peers: PeerBlobs,
    pieces: mpsc::Sender<io::Result<Bytes>>,
    reply: JoinHandle<Result<Length, PeerError>>,
}

impl Feed {
    /// Begins to send at byte `at`.
    pub fn new(peers: &PeerBlobs, node: NodeId, repo: &RepoName, ticket: &str, at: u64) -> Feed {
        let (pieces, received) = mpsc::channel(IN_FLIGHT);
        let (caller, repo, ticket) = (peers.clone(), repo.clone(), ticket.to_owned());
        let reply = task::spawn(async move {
            let upload = Upload { repo: &repo, ticket: &ticket };
            client::append(&caller, node, upload, at, body_of(ReceiverStream::new(received))).await
        });
        Feed { node, peers: peers.clone(), pieces, reply }
    }

    /// Sends one piece; `false` when the mirror takes no more.
    pub async fn send(&self, piece: Bytes) -> bool {
        self.peers.pass(self.node, &self.pieces, Ok(piece)).await
    }

    /// Ends the body; says how many bytes the mirror has.
    ///
    /// # Errors
    /// What the mirror answered, or that it did not.
    pub async fn finish(self) -> Result<u64, Fault> {
        drop(self.pieces);
        match self.reply.await {
            Ok(Ok(Length { length })) => Ok(length),
            Ok(Err(error)) => Err(peer_fault(error)),
            Err(stopped) => Err(Fault::unavailable(stopped)),
        }
    }

    /// Breaks the body off.
    pub fn abort(self) {
        self.reply.abort();
    }
}
