//! Records cached manifests and their tags in the agreed state, in the background.
//!
//! The number and rate of attempts are limited. A manifest that is not recorded is served from memory, and
//! the next request for it tries again.

mod attempt;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tracing::debug;
use trow_api_spec::UpstreamName;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, RepoName, Tag};

use super::last_answers::LastAnswers;
use crate::blobs::AgreedState;
use crate::proxy::cache::local_manifests::LocalManifests;
use crate::proxy::cache::meter::{Meter, Recorded};
use attempt::{Attempt, Proposer};

/// The most concurrent proposals. They share the log with pushes.
const AT_ONCE: usize = 32;
/// The largest manifest that is recorded, in bytes: a hundred times the usual size. Larger ones could be used
/// to fill the log and state of every node.
const RECORDED_MAX: usize = 1 << 20;
/// Bytes of manifests that wait to be recorded at once.
const ROOM: usize = 32 << 20;
/// Pauses between attempts.
const PAUSES: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(10), Duration::from_secs(20)];
/// What could not be recorded is not tried again sooner.
const AGAIN: Duration = Duration::from_secs(60);
/// How many of those are remembered.
const REMEMBERED: usize = 8192;

/// What is to be recorded.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewRecord {
    /// The manifest.
    pub digest: Digest,
    /// The tag that points to it, with the revision that it had in the state before the upstream said so.
    pub tag: Option<(Tag, u64)>,
}

impl NewRecord {
    /// Of a manifest that no tag is known to point to.
    pub fn manifest(digest: Digest) -> NewRecord {
        NewRecord { digest, tag: None }
    }
}

type Key = (RepoName, NewRecord);

/// Records what was cached.
pub struct Recorder {
    proposer: Proposer,
    local: Arc<LocalManifests>,
    answers: Arc<LastAnswers>,
    meter: Meter,
    at_once: Semaphore,
    room: Arc<Semaphore>,
    /// Records in progress (`None`), and failed ones with the time of their failure.
    known: Mutex<HashMap<Key, Option<Instant>>>,
}

impl Recorder {
    /// Reads manifests from `local`, and tells `answers` when a tag is recorded.
    pub fn new(
        agreed: AgreedState,
        local: Arc<LocalManifests>,
        answers: Arc<LastAnswers>,
        meter: Meter,
    ) -> Recorder {
        Recorder {
            proposer: Proposer { agreed, meter: meter.clone() },
            local,
            answers,
            meter,
            at_once: Semaphore::new(AT_ONCE),
            room: Arc::new(Semaphore::new(ROOM)),
            known: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Option<Instant>>> {
        self.known.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Begins to record a manifest that is here, unless that is under way or failed a moment ago.
    pub fn record(self: &Arc<Self>, name: &UpstreamName, record: NewRecord) {
        let Some(manifest) = self.local.to_record(name, &record.digest) else { return };
        // Only manifests that would be valid as a push are recorded.
        let Some(parsed) = manifest.parsed else { return };
        let bytes = parsed.manifest.bytes.len();
        if bytes > RECORDED_MAX {
            return;
        }
        // If too much is waiting, the next request for the manifest tries again.
        let Ok(room) = Arc::clone(&self.room).try_acquire_many_owned(bytes as u32) else { return };
        let (key, now) = ((name.as_stored().clone(), record), self.answers.now());
        {
            let mut known = self.lock();
            match known.get(&key) {
                Some(None) => return,
                Some(Some(since)) if now.saturating_duration_since(*since) < AGAIN => return,
                _ => {}
            }
            if known.len() >= REMEMBERED {
                known.retain(|_, failed| failed.is_none());
            }
            known.insert(key.clone(), None);
        }
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let attempt = this.try_often(&key, &parsed.manifest).await;
            drop(room);
            this.finish(key, attempt, now);
        });
    }

    async fn try_often(&self, (repo, record): &Key, manifest: &NewManifest) -> Attempt {
        for pause in PAUSES.iter().map(Some).chain([None]) {
            let attempt = {
                let Ok(_turn) = self.at_once.acquire().await else { return Attempt::Later };
                self.proposer.attempt(repo, record, manifest).await
            };
            match (attempt, pause) {
                (Attempt::Later, Some(pause)) => tokio::time::sleep(*pause).await,
                (Attempt::Later, None) => {
                    self.meter.recorded(Recorded::Failed);
                    debug!(%repo, digest = %record.digest, "postponed recording cached manifest");
                }
                (attempt, _) => return attempt,
            }
        }
        Attempt::Later
    }

    fn finish(&self, key: Key, attempt: Attempt, begun: Instant) {
        let revision = match attempt {
            Attempt::Later | Attempt::Never => {
                self.lock().insert(key, Some(begun));
                return;
            }
            Attempt::Done(revision) => Some(revision),
            Attempt::Moved => None,
        };
        self.lock().remove(&key);
        let (repo, NewRecord { digest, tag }) = key;
        // Looking it up drops it from memory once the state has it.
        self.local.has(&repo, &digest);
        if let Some((tag, _)) = tag {
            self.answers.recorded(&repo, &tag, &digest, revision);
        }
    }

    /// Removes a tag that the upstream deleted, if it still points to `manifest`. Nobody waits for it.
    pub fn delete_tag(self: &Arc<Self>, repo: &RepoName, tag: &Tag, manifest: Digest) {
        let (this, repo, tag) = (Arc::clone(self), repo.clone(), tag.clone());
        tokio::spawn(async move {
            let Ok(_turn) = this.at_once.acquire().await else { return };
            this.proposer.delete_tag(repo, tag, manifest).await;
        });
    }
}
