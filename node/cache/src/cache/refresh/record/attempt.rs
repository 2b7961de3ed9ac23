//! A single attempt to record a cached manifest or tag: builds the command and interprets its outcome.
//!
//! **Invariant:** a tag is recorded only if it has not moved since before the upstream request.

use tracing::{debug, warn};
use trow_blobs::ClusterState;
use trow_raft_consensus::ProposeError;
use trow_raft_state::StateError;
use trow_raft_state::limits::{CACHED_MAX, CACHED_TAGS_MAX};
use trow_raft_types::command::{NewManifest, SYSTEM, TagCondition};
use trow_raft_types::{Command, Digest, Outcome, Rejection, RepoName, Tag};

use super::NewRecord;
use crate::cache::metrics::{ManifestMetrics, RecordResult};

/// The outcome of an attempt.
pub enum AttemptOutcome {
    /// The record is in the metadata store as of this log index.
    Done(u64),
    /// The tag was moved concurrently.
    Moved,
    /// The metadata store will not accept the record.
    Rejected,
    /// A retry may succeed.
    Retry,
}

/// Proposes cache changes through Raft.
pub struct Proposer {
    pub cluster_state: ClusterState,
    pub meter: ManifestMetrics,
}

impl Proposer {
    /// Proposes the record, unless the metadata store already has it or would reject it.
    pub async fn attempt(
        &self,
        repo: &RepoName,
        record: &NewRecord,
        manifest: &NewManifest,
    ) -> AttemptOutcome {
        match self.known_outcome(repo, record, manifest) {
            Ok(Some(attempt)) => return attempt,
            Ok(None) => {}
            Err(error) => return unreadable(&error),
        }
        let command = match self.command(repo, record, manifest) {
            Ok(Some(command)) => command,
            Ok(None) => {
                self.meter.count_record(RecordResult::Failed);
                debug!(%repo, digest = %record.digest, "cache metadata limit reached, keeping manifest or tag in memory only");
                return AttemptOutcome::Rejected;
            }
            Err(error) => return unreadable(&error),
        };
        match self.cluster_state.propose(SYSTEM, command).await {
            Ok(applied) => match applied.outcome {
                Outcome::Done => {
                    self.meter.count_record(RecordResult::Stored);
                    AttemptOutcome::Done(applied.index)
                }
                Outcome::Rejected(rejection) => self.handle_rejection(repo, record, &rejection),
            },
            Err(error @ ProposeError::TooLarge(_)) => {
                self.meter.count_record(RecordResult::Failed);
                debug!(%repo, digest = %record.digest, %error, "failed to record cached manifest, keeping it in memory only");
                AttemptOutcome::Rejected
            }
            // This also happens while a node joins, or just before the feature level rises.
            Err(_) => AttemptOutcome::Retry,
        }
    }

    fn handle_rejection(&self, repo: &RepoName, record: &NewRecord, rejection: &Rejection) -> AttemptOutcome {
        match rejection {
            Rejection::ConditionFailed { .. } => {
                self.meter.count_record(RecordResult::Dropped);
                AttemptOutcome::Moved
            }
            // The manifest was just purged. The next attempt sends its bytes again.
            Rejection::NotFound => AttemptOutcome::Retry,
            // The leader frees space and logs the condition (see `expiry.rs`).
            Rejection::TooMany { .. } => {
                self.meter.count_record(RecordResult::Failed);
                debug!(%repo, digest = %record.digest, %rejection, "cache metadata limit reached, keeping manifest in memory only");
                AttemptOutcome::Rejected
            }
            rejection => {
                self.meter.count_record(RecordResult::Failed);
                warn!(%repo, digest = %record.digest, %rejection, "metadata store rejected cached manifest, keeping it in memory only");
                AttemptOutcome::Rejected
            }
        }
    }

    /// Returns the outcome if the record already exists or the tag was moved concurrently.
    fn known_outcome(
        &self,
        repo: &RepoName,
        record: &NewRecord,
        manifest: &NewManifest,
    ) -> Result<Option<AttemptOutcome>, StateError> {
        let state = self.cluster_state.view()?;
        let Some((tag, seen)) = &record.tag else {
            let row = state.manifest(repo, &record.digest)?;
            let row = row.filter(|row| manifest.marks.or(row.marks) == row.marks);
            return Ok(row.map(|row| AttemptOutcome::Done(row.index)));
        };
        let row = state.tag(repo, tag)?;
        let revision = row.as_ref().map_or(0, |row| row.revision);
        Ok(match row {
            Some(row) if row.digest == record.digest => Some(AttemptOutcome::Done(row.revision)),
            _ if revision > *seen => {
                self.meter.count_record(RecordResult::Dropped);
                Some(AttemptOutcome::Moved)
            }
            _ => None,
        })
    }

    /// Returns the command to propose, or `None` if a metadata limit is reached. Even a rejected entry would
    /// take space in every node's log.
    fn command(
        &self,
        repo: &RepoName,
        record: &NewRecord,
        manifest: &NewManifest,
    ) -> Result<Option<Command>, StateError> {
        let state = self.cluster_state.view()?;
        let (repo, digest) = (repo.clone(), record.digest);
        if record.tag.is_some() && state.tag_count(&repo, &digest)? >= CACHED_TAGS_MAX {
            return Ok(None);
        }
        let is_stored = state.requested_at(&repo, &digest)?.is_some();
        if is_stored && let Some((tag, seen)) = record.tag.clone() {
            // The manifest's body is already stored, so the entry carries only the tag.
            return Ok(Some(Command::TagCached { repo, digest, tag, seen }));
        }
        if !is_stored
            && state.cached_bytes()? + trow_raft_state::ManifestRow::weight_of(manifest) > CACHED_MAX
        {
            return Ok(None);
        }
        Ok(Some(Command::PutCached { repo, manifest: manifest.clone(), tag: record.tag.clone() }))
    }

    /// Proposes to remove a tag, if it still points to `manifest`.
    pub async fn delete_tag(&self, repo: RepoName, tag: Tag, manifest: Digest) {
        let condition = Some(TagCondition::Is(manifest));
        let command = Command::DeleteTag { repo: repo.clone(), tag: tag.clone(), condition };
        if let Err(error) = self.cluster_state.propose(SYSTEM, command).await {
            debug!(%repo, %tag, %error, "postponed deleting cached tag");
        }
    }
}

fn unreadable(error: &StateError) -> AttemptOutcome {
    debug!(cause = %error, "failed to read the metadata store");
    AttemptOutcome::Retry
}
