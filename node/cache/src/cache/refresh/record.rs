//! Records cached manifests and their tags in the metadata store, in the background.
//!
//! The number and rate of attempts are limited. An unrecorded manifest is served from memory, and the next
//! request for it triggers another attempt.

mod attempt;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::Retryable as _;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, broadcast};
use tracing::debug;
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, RepoName, Tag, Visibility};

use super::response_cache::ResponseCache;
use crate::cache::local_manifests::{LocalManifests, RecordedTag};
use crate::cache::metrics::{ManifestMetrics, RecordResult};
use crate::cache::single_flight::SingleFlight;
use attempt::{AttemptOutcome, Proposer};

/// The size limit in bytes for a recorded manifest, about a hundred times the usual size. Larger ones could be used to
/// fill the log and metadata store of every node.
const RECORDED_MAX: usize = 1 << 20;
/// The maximum number of concurrent proposals, which share the Raft log with pushes.
const CONCURRENCY: usize = 32;
/// The maximum total size of manifests waiting to be recorded, in bytes.
const PENDING_BYTES_MAX: usize = 32 << 20;
/// The delays between attempts.
const RETRY_DELAYS: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(10), Duration::from_secs(20)];
/// The minimum time before a failed record is attempted again.
const FAILURE_TTL: Duration = Duration::from_secs(60);
/// The maximum number of tracked failures.
const FAILURES_MAX: usize = 8192;
/// The maximum number of moved tags that wait for a subscriber.
const MOVES_MAX: usize = 1024;

/// A manifest to record, optionally with a tag.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewRecord {
    /// The manifest.
    pub digest: Digest,
    /// The tag that points to the manifest, with its revision from before the upstream request.
    pub tag: Option<(Tag, u64)>,
}

impl NewRecord {
    /// Creates a record for a manifest without a known tag.
    pub fn manifest(digest: Digest) -> NewRecord {
        NewRecord { digest, tag: None }
    }
}

/// A recorded change of a tag's digest.
#[derive(Clone, Debug)]
pub struct TagMove {
    pub name: UpstreamName,
    pub tag: Tag,
    pub from: RecordedTag,
    pub to: RecordedTag,
}

type Key = (RepoName, NewRecord);

/// Records cached manifests and tags in the metadata store.
pub struct Recorder {
    proposer: Proposer,
    local: Arc<LocalManifests>,
    responses: Arc<ResponseCache>,
    meter: ManifestMetrics,
    permits: Semaphore,
    byte_permits: Arc<Semaphore>,
    /// Records in progress (`None`), and failed ones with the time of their failure.
    known: Mutex<HashMap<Key, Option<Instant>>>,
    marking: SingleFlight<(RepoName, Digest), bool>,
    moves: broadcast::Sender<TagMove>,
}

impl Recorder {
    /// Creates a recorder that reads manifests from `local` and notifies `answers` when a tag is recorded.
    pub fn new(
        cluster_state: ClusterState,
        local: Arc<LocalManifests>,
        answers: Arc<ResponseCache>,
        meter: ManifestMetrics,
    ) -> Recorder {
        Recorder {
            proposer: Proposer { cluster_state, meter: meter.clone() },
            local,
            responses: answers,
            meter,
            permits: Semaphore::new(CONCURRENCY),
            byte_permits: Arc::new(Semaphore::new(PENDING_BYTES_MAX)),
            known: Mutex::default(),
            marking: SingleFlight::default(),
            moves: broadcast::Sender::new(MOVES_MAX),
        }
    }

    /// Returns a receiver for the tags that this node moves from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<TagMove> {
        self.moves.subscribe()
    }

    /// Starts recording a local manifest, unless that is already in progress or failed recently.
    pub fn record(self: &Arc<Self>, name: &UpstreamName, record: NewRecord) {
        let Some(manifest) = self.recordable(name, &record.digest) else { return };
        let bytes = manifest.bytes.len();
        // If too much is waiting, the next request for the manifest tries again.
        let Ok(room) = Arc::clone(&self.byte_permits).try_acquire_many_owned(bytes as u32) else { return };
        let (key, now) = ((name.as_stored().clone(), record), self.responses.now());
        {
            let mut known = self.known.lock();
            match known.get(&key) {
                Some(None) => return,
                Some(Some(since)) if now.saturating_duration_since(*since) < FAILURE_TTL => return,
                _ => {}
            }
            if known.len() >= FAILURES_MAX {
                known.retain(|_, failed| failed.is_none());
            }
            known.insert(key.clone(), None);
        }
        let (this, name) = (Arc::clone(self), name.clone());
        tokio::spawn(async move {
            let (repo, NewRecord { digest, tag }) = &key;
            let before =
                tag.as_ref().and_then(|(tag, _)| Some((tag.clone(), this.local.tag(repo, tag).ok()??)));
            let attempt = this.record_with_retries(&key, &manifest).await;
            if let (Some((tag, from)), &AttemptOutcome::Done(revision)) = (before, &attempt)
                && from.digest != *digest
            {
                let _ = this.moves.send(TagMove {
                    name,
                    tag,
                    from,
                    to: RecordedTag { digest: *digest, revision },
                });
            }
            drop(room);
            this.finish(key, attempt, now);
        });
    }

    /// Records a local manifest as public, and returns whether that succeeded. Concurrent callers share one attempt.
    pub async fn record_public(self: &Arc<Self>, name: &UpstreamName, digest: Digest) -> bool {
        let (this, name) = (Arc::clone(self), name.clone());
        let attempt = self.marking.join((name.as_stored().clone(), digest), move || async move {
            let Some(mut manifest) = this.recordable(&name, &digest) else { return false };
            manifest.marks.visibility = Some(Visibility::Public);
            let _permit = this.permits.acquire().await;
            let outcome =
                this.proposer.attempt(name.as_stored(), &NewRecord::manifest(digest), &manifest).await;
            matches!(outcome, AttemptOutcome::Done(_))
        });
        attempt.outcome().await.unwrap_or(false)
    }

    /// Returns a local manifest, if it would be valid as a push and is small enough.
    fn recordable(&self, name: &UpstreamName, digest: &Digest) -> Option<NewManifest> {
        let local = self.local.to_record(name, digest)?;
        let mut manifest = local.parsed?.manifest.clone();
        manifest.marks.visibility = local.is_public.then_some(Visibility::Public);
        (manifest.bytes.len() <= RECORDED_MAX).then_some(manifest)
    }

    async fn record_with_retries(&self, (repo, record): &Key, manifest: &NewManifest) -> AttemptOutcome {
        let attempt = || async {
            let _permit = self.permits.acquire().await.map_err(drop)?;
            match self.proposer.attempt(repo, record, manifest).await {
                AttemptOutcome::Retry => Err(()),
                outcome => Ok(outcome),
            }
        };
        attempt.retry(RETRY_DELAYS.into_iter()).await.unwrap_or_else(|()| {
            self.meter.count_record(RecordResult::Failed);
            debug!(%repo, digest = %record.digest, "postponed recording cached manifest");
            AttemptOutcome::Retry
        })
    }

    fn finish(&self, key: Key, attempt: AttemptOutcome, begun: Instant) {
        let revision = match attempt {
            AttemptOutcome::Retry | AttemptOutcome::Rejected => {
                self.known.lock().insert(key, Some(begun));
                return;
            }
            AttemptOutcome::Done(revision) => Some(revision),
            AttemptOutcome::Moved => None,
        };
        self.known.lock().remove(&key);
        let (repo, NewRecord { digest, tag }) = key;
        // The lookup drops the in-memory copy once the metadata store has the manifest.
        self.local.has(&repo, &digest);
        if let Some((tag, _)) = tag {
            self.responses.set_revision(&repo, &tag, &digest, revision);
        }
    }

    /// Deletes, in the background, a tag that the upstream deleted, if it still points to `manifest`.
    pub fn delete_tag(self: &Arc<Self>, repo: &RepoName, tag: &Tag, manifest: Digest) {
        let (this, repo, tag) = (Arc::clone(self), repo.clone(), tag.clone());
        tokio::spawn(async move {
            let Ok(_turn) = this.permits.acquire().await else { return };
            this.proposer.delete_tag(repo, tag, manifest).await;
        });
    }
}
