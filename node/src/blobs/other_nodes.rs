//! The other nodes, as repair and removal use them: to fetch blobs, and to ask who holds them.
//!
//! Tests have their own, see `sim.rs`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use trow_api_oci::ByteStream;
use trow_raft_consensus::SinceContact;
use trow_raft_types::{Digest, Evidence, NodeId};

/// Gets all bytes of a blob from a node. The caller verifies them.
pub type FetchFn =
    Arc<dyn Fn(NodeId, Digest) -> BoxFuture<'static, Result<ByteStream, String>> + Send + Sync>;

/// Asks a node to acknowledge blobs. The answers are in the order of the digests, and `None` where the node does not hold
/// the blob. After an error it is not known what it holds.
pub type ConfirmFn = Arc<
    dyn Fn(NodeId, Vec<Digest>) -> BoxFuture<'static, Result<Vec<Option<Evidence>>, String>> + Send + Sync,
>;

/// Asks a node whether its file of a blob is intact. It reads the whole file, unless it has verified it within the given time.
pub type VerifyFn =
    Arc<dyn Fn(NodeId, Digest, Duration) -> BoxFuture<'static, Result<bool, String>> + Send + Sync>;

/// The other nodes. Every call ends within a bounded time.
#[derive(Clone)]
pub struct OtherNodes {
    /// Gets a blob.
    pub fetch: FetchFn,
    /// Asks for evidence.
    pub confirm: ConfirmFn,
    /// Asks for a complete check.
    pub verify: VerifyFn,
    /// How long each has been silent.
    pub silence: SinceContact,
}

impl OtherNodes {
    /// Asks several nodes at once, each about its digests. A node that does not answer has no answers in the result.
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
