//! Keeps the blobs of pinned images and images in use when nodes leave, and when pushed images are deleted.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::sleep;
use trow_api_spec::UpstreamName;
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, MemberState, NodeId};

use super::{UpstreamBlobs, replication};
use crate::in_use::protected;

/// The interval at which the members are compared, and at which missing origins are recorded.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
const ORIGINS_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between attempts to catch up with the cluster after startup.
const CATCH_UP_RETRY: Duration = Duration::from_secs(1);

impl UpstreamBlobs {
    /// Maintains the replicas and origins of protected blobs. Never returns.
    pub async fn protect(&self) {
        let replicas = async {
            let mut members = BTreeSet::new();
            loop {
                sleep(MEMBERS_INTERVAL).await;
                if let Err(error) = self.replace_replicas(&mut members).await {
                    tracing::debug!(%error, "failed to replicate protected cached blobs, will retry");
                }
            }
        };
        let origins = async {
            // After a restart, the local metadata may lack the latest pins, even those that this node acknowledged.
            while self.cluster_state.confirmed().await.is_err() {
                sleep(CATCH_UP_RETRY).await;
            }
            loop {
                if let Err(error) = self.record_origins().await {
                    tracing::debug!(%error, "failed to record origins of protected blobs, will retry");
                }
                sleep(ORIGINS_INTERVAL).await;
            }
        };
        tokio::join!(replicas, origins);
    }

    /// Replicates this node's protected blobs to a second node if the active members differ from the `known` ones.
    async fn replace_replicas(&self, known: &mut BTreeSet<NodeId>) -> Result<(), StateError> {
        let members = self.cluster_state.view()?.members()?.into_iter();
        let active: BTreeSet<_> =
            members.filter(|it| it.state == MemberState::Active).map(|it| it.id).collect();
        if *known != active {
            self.replicate_protected().await?;
        }
        *known = active;
        Ok(())
    }

    /// Replicates this node's protected blobs to a second node. Returns the number of blobs for which that failed.
    pub async fn replicate_protected(&self) -> Result<usize, StateError> {
        let view = self.cluster_state.view()?;
        let blobs = blocking(move || protected::blobs_with_pinned(&view)).await?.into_iter();
        let cached: HashSet<Digest> =
            blobs.map(|(_, blob)| blob).filter(|blob| self.local.store.cached().contains(blob)).collect();
        let copy = |blob| {
            replication::copy(self.ring.me(), &self.ring, &self.peers, &self.local.origins, (blob, true))
        };
        let copies = stream::iter(cached).map(copy).buffer_unordered(replication::CONCURRENCY);
        Ok(copies.filter(|is_copied| std::future::ready(!is_copied)).count().await)
    }

    /// Records an origin for the pushed blobs that protected private images use without a download, so that they become
    /// cache entries when they are collected.
    ///
    /// The origin is the repository that the blob was pushed to. The upstream has only listed the blob, which must not
    /// grant access to it.
    async fn record_origins(&self) -> Result<(), StateError> {
        if !self.registries.had_credentials() {
            return Ok(());
        }
        let (view, local, registries) =
            (self.cluster_state.view()?, self.local.clone(), self.registries.clone());
        blocking(move || {
            for (repo, blob) in protected::blobs_with_pinned(&view)? {
                if !local.store.cached().contains(&blob)
                    && let Some(name) =
                        UpstreamName::from_stored(&repo).filter(|it| registries.is_private(it))
                    && local.size(&name, &blob).is_some()
                    && local.store.cached().origin(&blob).is_none()
                    && let Some(pushed_to) = view.repos_of(&blob)?.into_iter().next()
                {
                    local.store.cached().set_origin(&blob, pushed_to);
                }
            }
            Ok(())
        })
        .await
    }
}
