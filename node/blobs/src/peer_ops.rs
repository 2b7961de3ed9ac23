//! The peer operations that repair and removal use: fetching, confirming and verifying blobs.
//!
//! They are functions rather than a trait, because tests replace single operations to inject faults.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use trow_api_oci::ByteStream;
use trow_raft_consensus::SinceContact;
use trow_raft_types::{Digest, Evidence, NodeId};

use crate::candidates::PeerLoad;

/// Fetches a whole blob from a node. The caller must verify it.
pub type FetchFn =
    Arc<dyn Fn(NodeId, Digest) -> BoxFuture<'static, Result<ByteStream, String>> + Send + Sync>;

/// Requests a node's evidence for blobs. The results are in the order of the digests, with `None` for blobs
/// that the node does not store. After an error, it is unknown which blobs it stores.
pub type ConfirmFn = Arc<
    dyn Fn(NodeId, Vec<Digest>) -> BoxFuture<'static, Result<Vec<Option<Evidence>>, String>> + Send + Sync,
>;

/// Asks a node whether its replica is intact. The node reads the whole file, unless it has verified it within
/// the given time.
pub type VerifyFn =
    Arc<dyn Fn(NodeId, Digest, Duration) -> BoxFuture<'static, Result<bool, String>> + Send + Sync>;

/// Returns a node's load according to its last status.
pub type LoadFn = Arc<dyn Fn(NodeId) -> PeerLoad + Send + Sync>;

/// Operations on peers. Every call completes within a bounded time.
#[derive(Clone)]
pub struct PeerOps {
    /// Fetches a blob.
    pub fetch: FetchFn,
    /// Requests evidence.
    pub confirm: ConfirmFn,
    /// Requests a full verification.
    pub verify: VerifyFn,
    /// Returns the time since the last contact with a peer.
    pub since_contact: SinceContact,
    /// Returns a peer's load.
    pub load: LoadFn,
}

impl PeerOps {
    /// Requests evidence from several nodes concurrently. The result list of a node that fails is empty.
    pub async fn confirm_all(
        &self,
        questions: impl IntoIterator<Item = (NodeId, Vec<Digest>)>,
    ) -> Vec<(NodeId, Vec<(Digest, Option<Evidence>)>)> {
        let answers = questions.into_iter().map(|(node, digests)| async move {
            match (self.confirm)(node, digests.clone()).await {
                Ok(confirmed) if confirmed.len() == digests.len() => {
                    (node, digests.into_iter().zip(confirmed).collect())
                }
                Ok(_) => (node, Vec::new()),
                Err(why) => {
                    tracing::debug!(%node, why, "failed to query peer for its blobs");
                    (node, Vec::new())
                }
            }
        });
        join_all(answers).await
    }
}
