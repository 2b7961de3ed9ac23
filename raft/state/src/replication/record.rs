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

/// A record, as one rule reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The key prefixes of its rows. New rows get the first. The others are from rules that had their own records.
    pub(crate) ids: Vec<u64>,
    /// The rule's ID and [mapping](Seen::mapping), unless the rule is not set.
    pub(crate) reader: Option<(u64, String)>,
}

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
    /// For a tag, how the rule that handled it maps the source's names to local ones. Separate records lack this.
    pub mapping: Option<String>,
    /// Whether an administrator has confirmed since then that the source no longer serves it. In the record of a rule
    /// that pushes, whether the remote has deleted it.
    pub is_dismissed: bool,
}

impl Row for Seen {
    const TABLE: &'static str = "seen";

    /// Encodes the digest, followed by the other fields. Those take no space if they are empty.
    fn encode(&self) -> Vec<u8> {
        let mut details = proto::SeenDetails {
            is_local: self.is_local,
            is_dismissed: self.is_dismissed,
            subject: self.subject.as_ref().map(key::digest).unwrap_or_default().into(),
            mapping: self.mapping.clone(),
            ..Default::default()
        };
        if let Some(ChangeInfo { index, time, at, by }) = self.deletion.clone() {
            details = proto::SeenDetails { index, time, at, by, ..details };
        }
        [key::digest(&self.digest), details.encode_to_vec()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Seen> {
        let (digest, rest) = key::split_digest(bytes)?;
        let proto::SeenDetails { index, time, at, by, is_local, subject, mapping, is_dismissed } =
            prost::Message::decode(rest).ok()?;
        let deletion = (index > 0).then_some(ChangeInfo { index, time, at, by });
        Some(Seen { digest, is_local, deletion, subject: key::only_digest(&subject), mapping, is_dismissed })
    }
}

impl RuleRow {
    /// Returns the name of the rule's remote.
    pub fn remote(&self) -> &str {
        self.identity.split(' ').nth(1).unwrap_or_default()
    }

    /// Returns the rule's record.
    pub fn record(&self) -> Record {
        let ids = if self.records.is_empty() { vec![self.id] } else { self.records.clone() };
        Record { ids, reader: Some((self.id, self.mapping())) }
    }

    /// Returns the record of what was pushed to this rule's remote with its prefixes, which outlasts a change of the
    /// rule's name. Its ID is above every rule's.
    pub fn push_record(&self) -> Record {
        let hash = Digest::sha256(self.identity.as_bytes()).hex();
        let id = u64::from_str_radix(&hash[..15], 16).unwrap_or_default();
        Record { ids: vec![id | 1 << 63], reader: None }
    }

    /// Returns the rule's two prefixes without their common last components. Rules of one remote that cover the same
    /// local repository copy it from the same source if, and only if, this is equal.
    pub(crate) fn mapping(&self) -> String {
        let mut prefixes = self.identity.split(' ').skip(2);
        let [mut source, mut local]: [Vec<&str>; 2] =
            std::array::from_fn(|_| prefixes.next().unwrap_or_default().split_terminator('/').collect());
        while !source.is_empty() && source.last() == local.last() {
            source.pop();
            local.pop();
        }
        [source.join("/"), local.join("/")].join(" ")
    }
}

impl Record {
    pub(crate) fn get(
        &self,
        rows: &impl Rows,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<Seen>, StateError> {
        Ok(self.find(rows, repo, reference)?.map(|(_, seen)| seen))
    }

    /// Returns a row with its key prefix.
    pub(crate) fn find(
        &self,
        rows: &impl Rows,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<(u64, Seen)>, StateError> {
        for id in &self.ids {
            if let Some(seen) = rows.row(Table::Seen, &seen_key(*id, repo, reference))? {
                return Ok(Some((*id, seen)));
            }
        }
        Ok(None)
    }

    /// Returns whether the tag of a row is known to come from the reader's source repository.
    fn is_from_same_source(&self, id: u64, seen: &Seen) -> bool {
        self.reader.as_ref().is_none_or(|(rule, own)| match &seen.mapping {
            Some(mapping) => mapping == own,
            // A deletion moves a row to the first prefix.
            None => id == *rule && (seen.deletion.is_none() || self.ids.len() == 1),
        })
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
        // A copy follows the source. A local image that has returned must not pass for one, nor another source's copy.
        let seen = self.find(rows, repo, reference)?.filter(|(id, seen)| match (target, reference) {
            (None, _) => true,
            _ if seen.is_local => false,
            (Some(target), Reference::Tag(_)) => target != seen.digest || self.is_from_same_source(*id, seen),
            (Some(_), Reference::Digest(_)) => true,
        });
        Ok(LocalState { target, seen: seen.map(|(_, seen)| seen.digest) })
    }

    /// Returns the log index at which a manifest or blob was last purged, or 0.
    pub(crate) fn purged_at(&self, rows: &impl Rows, digest: &Digest) -> Result<u64, StateError> {
        self.ids
            .first()
            .map_or(Ok(0), |id| rows.number(Table::PurgeRecord, &key::numbered(*id, &key::digest(digest))))
    }

    /// Returns the repositories that have rows.
    pub(crate) fn repos(&self, rows: &impl Rows) -> Result<BTreeSet<RepoName>, StateError> {
        let mut repos = BTreeSet::new();
        for id in &self.ids {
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
