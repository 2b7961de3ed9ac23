//! Makes a request wait for the copies that it depends on.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use trow_api_spec::manifest::parse::ParsedManifest;
use trow_raft_state::replication::Lane;
use trow_raft_types::replication::{QueueCause, WorkItem};
use trow_raft_types::{Digest, Reference};

use super::Relay;
use crate::blob;
use crate::context::DOWNLOADS;
use crate::error::CopyError;

const PUSH_TIMEOUT: Duration = Duration::from_secs(60);
const DELETION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of urgent items that a pull looks through.
const URGENT_MAX: usize = 1000;

/// Limits the time that a request waits. The copies continue.
pub(super) async fn limited(copy: impl Future<Output = Result<(), CopyError>>) -> Result<(), CopyError> {
    let late = |_| {
        CopyError::Local("the request depends on content that is still being copied; try again".to_owned())
    };
    timeout(PUSH_TIMEOUT, copy).await.map_err(late)?
}

impl Relay {
    /// Fails if the rule copies nothing at the moment.
    fn check_running(&self) -> Result<(), CopyError> {
        let rule = &self.repo.rule;
        if rule.rule.is_paused || self.repo.view().is_held(&rule.row()?)? {
            let why = format!(
                "the push depends on content that is not copied, and the rule {} is paused or held",
                rule.rule.name
            );
            return Err(CopyError::Local(why));
        }
        Ok(())
    }

    /// Has the leader copy references next, and waits for them.
    pub(super) async fn copy_references(&self, references: Vec<Reference>) -> Result<(), CopyError> {
        self.check_running()?;
        self.prioritize(references.clone()).await?;
        for item in references.into_iter().map(|reference| self.repo.item(reference)) {
            loop {
                let queued = self.repo.view().queued(self.repo.rule.id, &item)?;
                match queued {
                    None => break,
                    Some(row) if row.is_in(Lane::Failed) => {
                        return Err(CopyError::Local(format!("failed to copy {item}: {}", row.reason)));
                    }
                    Some(_) => sleep(POLL_INTERVAL).await,
                }
            }
        }
        Ok(())
    }

    /// Waits until a blob is here, or no image that a client has pulled from the repository is being copied.
    pub(super) async fn wait_for_copy(&self, blob: &Digest) -> Result<(), CopyError> {
        let is_copying = || {
            let urgent = self.repo.view().lane(self.repo.rule.id, Lane::Urgent, URGENT_MAX)?;
            Ok::<_, CopyError>(
                urgent.iter().any(|item| item.repo == self.repo.local) && self.check_running().is_ok(),
            )
        };
        while self.repo.local_blob(blob)?.is_none() && is_copying()? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Copies the parts of a pushed manifest that only the source has. Stops at one that the source lacks too.
    pub(super) async fn copy_missing(
        &self,
        parsed: &ParsedManifest,
        missing: &[Digest],
    ) -> Result<(), CopyError> {
        // A client that retags an image has just pulled it, so the leader is copying it.
        let itself = Reference::Digest(parsed.manifest.digest);
        let queued = self.repo.view().queued(self.repo.rule.id, &self.repo.item(itself.clone()))?;
        if queued.is_some_and(|row| !row.is_in(Lane::Failed)) {
            return self.copy_references(vec![itself]).await;
        }
        let (mut children, mut blobs) = (Vec::new(), Vec::new());
        for digest in missing {
            let exists = if parsed.manifest.children.contains(digest) {
                children.push(Reference::Digest(*digest));
                self.resolve(&Reference::Digest(*digest)).await?.is_some()
                    || self.repo.state(&Reference::Digest(*digest))?.target.is_some()
            } else {
                blobs.push((*digest, parsed.sizes[digest]));
                !self.repo.is_purged(digest, 0)? && self.source_size(digest).await?.is_some()
            };
            if !exists {
                return Ok(());
            }
        }
        self.check_running()?;
        // No manifest at the source may name these blobs, if the client uploaded them there just before DNS changed.
        let repo = self.repo.clone();
        let copy_blobs = tokio::spawn(async move {
            let copies = stream::iter(blobs).map(|(digest, size)| blob::copy(&repo, digest, size));
            copies.buffer_unordered(DOWNLOADS).try_collect::<Vec<_>>().await
        });
        if !children.is_empty() {
            self.copy_references(children).await?;
        }
        match copy_blobs.await.map_err(|_| CopyError::Stale)? {
            // The push then fails with the ordinary error for a missing blob.
            Ok(_) | Err(CopyError::Broken(_)) => Ok(()),
            Err(other) => Err(other),
        }
    }

    /// Has a new repository copied next, and waits briefly. Returns whether it is no longer new.
    pub(crate) async fn wait_until_known(&self) -> Result<bool, CopyError> {
        if self.is_new()? {
            self.repo.rule.enqueue(&[WorkItem::listing(&self.repo.local)], QueueCause::Deletion).await?;
        }
        let until = Instant::now() + DELETION_TIMEOUT;
        while self.is_new()? && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        Ok(!self.is_new()?)
    }
}
