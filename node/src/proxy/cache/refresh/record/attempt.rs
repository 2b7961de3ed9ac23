//! One attempt to record a cached manifest or a tag of it: what to propose, and what came of it.
//!
//! Always holds: a tag is recorded only if it is still where it was when the upstream was asked.

use tracing::{debug, warn};
use trow_raft_consensus::ProposeError;
use trow_raft_state::StateError;
use trow_raft_state::limits::{CACHED_MAX, CACHED_TAGS_MAX};
use trow_raft_types::command::{NewManifest, SYSTEM, TagCondition};
use trow_raft_types::{Command, Digest, Outcome, Rejection, RepoName, Tag};

use super::NewRecord;
use crate::blobs::AgreedState;
use crate::proxy::cache::meter::{Meter, Recorded};

/// What came of an attempt.
pub enum Attempt {
    /// The state has it, as of this log index.
    Done(u64),
    /// The tag was moved by somebody else.
    Moved,
    /// The state will not take it.
    Never,
    /// It may work the next time.
    Later,
}

/// Proposes to the agreed state.
pub struct Proposer {
    pub agreed: AgreedState,
    pub meter: Meter,
}

impl Proposer {
    /// Proposes it, unless the state has it already or could not take it.
    pub async fn attempt(&self, repo: &RepoName, record: &NewRecord, manifest: &NewManifest) -> Attempt {
        match self.already(repo, record) {
            Ok(Some(attempt)) => return attempt,
            Ok(None) => {}
            Err(error) => return unreadable(&error),
        }
        let command = match self.command(repo, record, manifest) {
            Ok(Some(command)) => command,
            Ok(None) => {
                self.meter.recorded(Recorded::Failed);
                debug!(%repo, digest = %record.digest, "cache metadata limit reached, keeping manifest or tag in memory only");
                return Attempt::Never;
            }
            Err(error) => return unreadable(&error),
        };
        match (self.agreed.propose)(SYSTEM, command).await {
            Ok(applied) => match applied.outcome {
                Outcome::Done => {
                    self.meter.recorded(Recorded::Stored);
                    Attempt::Done(applied.index)
                }
                Outcome::Rejected(refusal) => self.refused(repo, record, &refusal),
            },
            Err(error @ ProposeError::TooLarge(_)) => {
                self.meter.recorded(Recorded::Failed);
                debug!(%repo, digest = %record.digest, %error, "failed to record cached manifest, keeping it in memory only");
                Attempt::Never
            }
            // This also happens while a node joins, or just before the feature level rises.
            Err(_) => Attempt::Later,
        }
    }

    fn refused(&self, repo: &RepoName, record: &NewRecord, refusal: &Rejection) -> Attempt {
        match refusal {
            Rejection::ConditionFailed { .. } => {
                self.meter.recorded(Recorded::Dropped);
                Attempt::Moved
            }
            // The manifest was just purged. The next attempt sends its bytes again.
            Rejection::NotFound => Attempt::Later,
            // The leader makes room and logs that (`proxy/expiry.rs`).
            Rejection::TooMany { .. } => {
                self.meter.recorded(Recorded::Failed);
                debug!(%repo, digest = %record.digest, %refusal, "cache metadata limit reached, keeping manifest in memory only");
                Attempt::Never
            }
            refusal => {
                self.meter.recorded(Recorded::Failed);
                warn!(%repo, digest = %record.digest, %refusal, "metadata store rejected cached manifest, keeping it in memory only");
                Attempt::Never
            }
        }
    }

    /// The outcome, if the state has it already or the tag was moved by somebody else.
    fn already(&self, repo: &RepoName, record: &NewRecord) -> Result<Option<Attempt>, StateError> {
        let state = (self.agreed.view)()?;
        let Some((tag, seen)) = &record.tag else {
            let row = state.manifest(repo, &record.digest)?;
            return Ok(row.map(|row| Attempt::Done(row.index)));
        };
        let row = state.tag(repo, tag)?;
        let revision = row.as_ref().map_or(0, |row| row.revision);
        Ok(match row {
            Some(row) if row.digest == record.digest => Some(Attempt::Done(row.revision)),
            _ if revision > *seen => {
                self.meter.recorded(Recorded::Dropped);
                Some(Attempt::Moved)
            }
            _ => None,
        })
    }

    /// The command to propose. `None` if the state has no room, since even a refused entry takes space in
    /// every log.
    fn command(
        &self,
        repo: &RepoName,
        record: &NewRecord,
        manifest: &NewManifest,
    ) -> Result<Option<Command>, StateError> {
        let state = (self.agreed.view)()?;
        let (repo, digest) = (repo.clone(), record.digest);
        if record.tag.is_some() && state.tag_count(&repo, &digest)? >= CACHED_TAGS_MAX {
            return Ok(None);
        }
        if state.requested_at(&repo, &digest)?.is_some()
            && let Some((tag, seen)) = record.tag.clone()
        {
            // The state has the manifest's bytes already, and the entry has the tag alone.
            return Ok(Some(Command::TagCached { repo, digest, tag, seen }));
        }
        if state.cached_bytes()? + trow_raft_state::ManifestRow::weight_of(manifest) > CACHED_MAX {
            return Ok(None);
        }
        Ok(Some(Command::PutCached { repo, manifest: manifest.clone(), tag: record.tag.clone() }))
    }

    /// Proposes to remove a tag, if it still points to `manifest`.
    pub async fn delete_tag(&self, repo: RepoName, tag: Tag, manifest: Digest) {
        let condition = Some(TagCondition::Is(manifest));
        let command = Command::DeleteTag { repo: repo.clone(), tag: tag.clone(), condition };
        if let Err(error) = (self.agreed.propose)(SYSTEM, command).await {
            debug!(%repo, %tag, %error, "postponed deleting cached tag");
        }
    }
}

fn unreadable(error: &StateError) -> Attempt {
    debug!(cause = %error, "failed to read the metadata store");
    Attempt::Later
}
