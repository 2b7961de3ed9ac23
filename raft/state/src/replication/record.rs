//! The record of what a remote's rules have seen, and of what was deleted or purged here since.
//!
//! All rules of one remote share a record. Below [`SHARED_RECORD_LEVEL`], each rule has its own, and it has only digests.
//!
//! [`SHARED_RECORD_LEVEL`]: trow_raft_types::command::SHARED_RECORD_LEVEL

use std::collections::BTreeSet;

use prost::Message as _;
use trow_raft_types::replication::LocalState;
use trow_raft_types::{Digest, Reference, RepoName};

use super::{RuleRow, repo_key, seen_key};
use crate::key::{self, Table};
use crate::row::Row;
use crate::rows::Rows;
use crate::{ChangeInfo, StateError, proto};

/// The key prefixes of a record's rows. New rows get the first. The others are from rules that had their own records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record(pub(crate) Vec<u64>);

/// What a record says about one reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The source's digest when a rule last handled the reference.
    pub digest: Digest,
    /// Whether no rule has handled the reference, and `digest` is the one that was deleted here.
    pub is_local: bool,
    /// The last deletion here since then.
    pub deletion: Option<ChangeInfo>,
    /// The subject of the deleted manifest, if it was a referrer.
    pub subject: Option<Digest>,
}

impl Row for Seen {
    const TABLE: &'static str = "seen";

    /// Encodes the digest, followed by the deletion if there is one.
    fn encode(&self) -> Vec<u8> {
        let deletion = self.deletion.clone().map(|ChangeInfo { index, time, at, by }| {
            let subject = self.subject.as_ref().map(key::digest).unwrap_or_default().into();
            proto::SeenDeletion { index, time, at, by, is_local: self.is_local, subject }.encode_to_vec()
        });
        [key::digest(&self.digest), deletion.unwrap_or_default()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Seen> {
        let (digest, rest) = key::split_digest(bytes)?;
        let proto::SeenDeletion { index, time, at, by, is_local, subject } =
            prost::Message::decode(rest).ok()?;
        Some(Seen {
            digest,
            is_local,
            subject: key::only_digest(&subject),
            deletion: (index > 0).then_some(ChangeInfo { index, time, at, by }),
        })
    }
}

impl RuleRow {
    /// Returns the name of the rule's remote.
    pub fn remote(&self) -> &str {
        self.identity.split(' ').nth(1).unwrap_or_default()
    }

    /// Returns the rule's record.
    pub fn record(&self) -> Record {
        Record(if self.records.is_empty() { vec![self.id] } else { self.records.clone() })
    }
}

impl Record {
    pub(crate) fn get(
        &self,
        rows: &impl Rows,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<Seen>, StateError> {
        self.0
            .iter()
            .find_map(|id| rows.row(Table::Seen, &seen_key(*id, repo, reference)).transpose())
            .transpose()
    }

    pub(crate) fn local_state(
        &self,
        rows: &impl Rows,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<LocalState, StateError> {
        let target = match reference {
            Reference::Tag(tag) => rows.tag(repo, tag)?.map(|row| row.digest),
            Reference::Digest(digest) => {
                rows.has(Table::Manifest, &key::repo_digest(repo, digest))?.then_some(*digest)
            }
        };
        // A local image that has returned must not pass for a copy, which would follow the source.
        let seen = self.get(rows, repo, reference)?.filter(|seen| !seen.is_local || target.is_none());
        Ok(LocalState { target, seen: seen.map(|seen| seen.digest) })
    }

    /// Returns the log index at which a manifest or blob was last purged, or 0.
    pub(crate) fn purged_at(&self, rows: &impl Rows, digest: &Digest) -> Result<u64, StateError> {
        self.0
            .first()
            .map_or(Ok(0), |id| rows.number(Table::PurgeRecord, &key::numbered(*id, &key::digest(digest))))
    }

    /// Returns the repositories that have rows.
    pub(crate) fn repos(&self, rows: &impl Rows) -> Result<BTreeSet<RepoName>, StateError> {
        let mut repos = BTreeSet::new();
        for id in &self.0 {
            let (prefix, mut from) = (key::index(*id), Some(key::index(*id).to_vec()));
            while let Some(start) = from.take() {
                rows.scan(Table::Seen, &start, None, &mut |key, _| {
                    if let Some((repo, _)) = key.strip_prefix(&prefix).and_then(key::split_repo) {
                        from = key::after_prefix(&repo_key(*id, &repo));
                        repos.insert(repo);
                    }
                    Ok(false)
                })?;
            }
        }
        Ok(repos)
    }
}
