//! Gathers the evidence for deleting collected blobs, surplus replicas and quarantined files.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::{Instant, sleep};
use trow_api_admin::types::file_count::FileCount;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Evidence, Hasher, NodeId};

use super::RemovalError;
use crate::ClusterState;
use crate::peer_ops::PeerOps;
use crate::store::{Deleted, SMALL, Store, StoreError};

/// A replica verified within this time, such as a freshly pushed one, is not read again unless it is the only
/// one.
const VERIFIED_MAX_AGE: Duration = Duration::from_secs(30);
/// Outdated confirmations are renewed for this many blobs at a time, few enough to delete before the owners fence again.
const RENEWAL_BATCH: usize = 16;

/// The owners' confirmations of each blob.
type Confirmations = HashMap<Digest, Vec<Evidence>>;

/// Deletes files of one store. Cheap to clone.
#[derive(Clone)]
pub(super) struct Unlinker {
    pub(super) store: Store,
    pub(super) state: ClusterState,
    pub(super) others: PeerOps,
}

impl Unlinker {
    /// Deletes the collected or surplus blobs and returns them. The store must have been fenced.
    ///
    /// A file that cannot be deleted does not block the others. Its error is stored in `failed`.
    pub(super) async fn unlink(
        &self,
        digests: &[Digest],
        failed: &mut Option<StoreError>,
    ) -> Result<Vec<Digest>, RemovalError> {
        let mut confirmed = self.confirm_with_owners(digests).await?;
        self.discard_unverified(digests, &mut confirmed).await?;
        let mut unlinked = Vec::new();
        for chunk in digests.chunks(RENEWAL_BATCH) {
            self.renew_outdated(chunk, &mut confirmed).await?;
            for digest in chunk {
                match self.delete(digest, confirmed.remove(digest).unwrap_or_default()).await {
                    Ok(deleted) if deleted == Deleted::default() => {}
                    Ok(_) => unlinked.push(*digest),
                    Err(err) => *failed = Some(err),
                }
            }
        }
        Ok(unlinked)
    }

    async fn delete(&self, digest: &Digest, confirmed: Vec<Evidence>) -> Result<Deleted, StoreError> {
        let state = self.state.clone();
        let deleted = self.store.delete(digest, move |blob| {
            let view = state.view().ok()?;
            blob.collected(&view, &state.collected).or_else(|| blob.replicated(&view, state.me, &confirmed))
        });
        deleted.await
    }

    /// Deletes the quarantined files of a blob if all of its owners have a replica.
    pub(super) async fn unlink_quarantined(&self, digest: &Digest) -> Result<FileCount, RemovalError> {
        let state = self.state.clone();
        if state.view()?.blob(digest)?.is_none() {
            return Ok(FileCount::default());
        }
        let mut confirmed = self.confirm_with_owners(&[*digest]).await?;
        // An owner verifies its own replica below.
        if !state.view()?.partition(digest.partition())?.owned_by(state.me) {
            self.discard_unverified(&[*digest], &mut confirmed).await?;
        }
        let mut confirmed = confirmed.remove(digest).unwrap_or_default();
        // This disk has returned corrupt data before, so its replica counts only after a full verification.
        if let Ok(Some(true)) = self.store.verify_paced(digest, |_| async {}).await {
            confirmed.extend(self.store.confirm(digest).await?.map(|held| held.evidence(state.me)));
        }
        let deleted = self.store.delete(digest, move |blob| blob.replaced(&state.view().ok()?, &confirmed));
        Ok(deleted.await?.quarantined)
    }

    /// Requests fresh evidence from the other owners for each blob that the metadata lists.
    async fn confirm_with_owners(&self, digests: &[Digest]) -> Result<Confirmations, RemovalError> {
        let mut questions: HashMap<NodeId, Vec<Digest>> = HashMap::new();
        {
            let view = self.state.view()?;
            for digest in digests {
                if view.blob(digest)?.is_some() {
                    for owner in view.partition(digest.partition())?.owners {
                        questions.entry(owner.node).or_default().push(*digest);
                    }
                }
            }
        }
        questions.remove(&self.state.me);
        let mut confirmed = Confirmations::new();
        self.confirm(questions, &mut confirmed).await;
        Ok(confirmed)
    }

    /// Requests a new confirmation from each owner that has fenced its store since it confirmed one of `digests`.
    ///
    /// While clients push, owners fence every few seconds, and confirming and verifying a batch can take longer than that.
    /// Only existing confirmations are renewed, so a blob that was not verified still has none.
    async fn renew_outdated(
        &self,
        digests: &[Digest],
        confirmed: &mut Confirmations,
    ) -> Result<(), RemovalError> {
        let mut questions: HashMap<NodeId, Vec<Digest>> = HashMap::new();
        {
            let view = self.state.view()?;
            for digest in digests {
                for evidence in confirmed.get(digest).into_iter().flatten() {
                    if view.member(evidence.node)?.is_some_and(|owner| owner.generation > evidence.generation)
                    {
                        questions.entry(evidence.node).or_default().push(*digest);
                    }
                }
            }
        }
        self.confirm(questions, confirmed).await;
        Ok(())
    }

    /// Requests evidence from each node for its digests, and adds it to `confirmed`.
    async fn confirm(&self, questions: HashMap<NodeId, Vec<Digest>>, confirmed: &mut Confirmations) {
        for (node, answers) in self.others.confirm_all(questions).await {
            if answers.is_empty() {
                // The request failed. Otherwise, each later renewal would wait for this node again.
                confirmed.values_mut().for_each(|given| given.retain(|evidence| evidence.node != node));
            }
            for (digest, evidence) in answers {
                confirmed.entry(digest).or_default().extend(evidence);
            }
        }
    }

    /// Discards the confirmations of each large blob, unless every owner has confirmed it and one has verified it.
    ///
    /// Confirming a large blob reads none of its bytes. An incomplete set is discarded too, because the owner that is
    /// missing from it may be removed before the deletion.
    async fn discard_unverified(
        &self,
        digests: &[Digest],
        confirmed: &mut Confirmations,
    ) -> Result<(), RemovalError> {
        for digest in digests {
            let Some(given) = confirmed.get(digest) else { continue };
            let owners: Vec<NodeId> = {
                let view = self.state.view()?;
                if view.blob(digest)?.is_some_and(|row| row.size <= SMALL) {
                    continue;
                }
                view.partition(digest.partition())?.owners.iter().map(|owner| owner.node).collect()
            };
            let has_all = owners.iter().all(|owner| given.iter().any(|it| it.node == *owner));
            if !has_all || !self.is_intact_on_any(&owners, *digest).await {
                confirmed.remove(digest);
            }
        }
        Ok(())
    }

    /// Whether one of the owners has verified all bytes of the blob.
    async fn is_intact_on_any(&self, owners: &[NodeId], digest: Digest) -> bool {
        let max_age = if owners.len() > 1 { VERIFIED_MAX_AGE } else { Duration::ZERO };
        // The digest picks the owner that is asked first, which spreads the load.
        let first = usize::from(digest.as_bytes()[8]);
        for turn in 0..owners.len() {
            let (owner, began) = (owners[(first + turn) % owners.len()], Instant::now());
            let verified = (self.others.verify)(owner, digest, max_age).await;
            let is_intact = match verified {
                Ok(is_intact) => is_intact,
                // Earlier versions cannot verify on request.
                Err(_) => self.downloads_intact(owner, digest).await,
            };
            // This leaves the owner's disk to clients for at least half of the time.
            sleep(began.elapsed()).await;
            if is_intact {
                return true;
            }
        }
        false
    }

    /// Reads the whole blob from a node and checks its digest.
    async fn downloads_intact(&self, node: NodeId, digest: Digest) -> bool {
        let Ok(mut body) = (self.others.fetch)(node, digest).await else { return false };
        let mut hasher = Hasher::new(digest.algorithm());
        while let Some(bytes) = body.next().await {
            let Ok(bytes) = bytes else { return false };
            hasher.update(&bytes);
        }
        hasher.finish() == digest
    }

    /// Reports blobs that are marked as lost but exist on this node, for example after a long outage. Their owners
    /// then fetch them.
    pub(super) async fn report_found(&self, digests: &[Digest]) -> Result<(), RemovalError> {
        let mut blobs = Vec::new();
        for digest in digests {
            let is_lost = self.state.view()?.blob(digest)?.is_some_and(|row| row.lost);
            if is_lost && let Ok(Some(held)) = self.store.confirm(digest).await {
                blobs.push((*digest, vec![held.evidence(self.state.me)]));
            }
        }
        if !blobs.is_empty() {
            tracing::info!(count = blobs.len(), "found lost blobs on this node, replicating them");
            self.state.propose(SYSTEM, Command::SettleBlobs { blobs }).await?;
        }
        Ok(())
    }
}
