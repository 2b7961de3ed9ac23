//! Rows for deleted manifests and previous tag targets, which can be restored.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use trow_raft_types::command::{REPLICATION_ACTOR, SYSTEM};

use super::{ManifestRow, Row, TagRow};
use crate::proto;

/// The time and actor of a deletion or tag move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeInfo {
    /// The log index.
    pub index: u64,
    /// Cluster time in milliseconds.
    pub time: u64,
    /// The proposer's wall clock time in Unix milliseconds, for display.
    pub at: u64,
    /// The actor that made the change.
    pub by: String,
}

/// The log entries that deleted several manifests of a repository. It is collected from each deletion's log index.
#[derive(Debug)]
pub struct DeletionBatches(BTreeSet<u64>);

impl FromIterator<u64> for DeletionBatches {
    fn from_iter<I: IntoIterator<Item = u64>>(indexes: I) -> DeletionBatches {
        let mut seen = BTreeSet::new();
        DeletionBatches(indexes.into_iter().filter(|index| !seen.insert(*index)).collect())
    }
}

impl DeletionBatches {
    /// The maximum time between two batches of one request, in milliseconds.
    const GAP_MAX: u64 = 60_000;

    /// Returns whether an attachment was deleted on purpose: by its name, or before its subject by another request.
    pub fn is_revocation(&self, attachment: &ChangeInfo, subject: &ChangeInfo) -> bool {
        self.is_by_name(attachment) || self.precedes(attachment, subject)
    }

    /// Returns whether a client named what it deleted. Such a request deletes no other manifest.
    pub fn is_by_name(&self, change: &ChangeInfo) -> bool {
        !self.0.contains(&change.index) && change.by != SYSTEM && !change.by.starts_with(REPLICATION_ACTOR)
    }

    /// Returns whether `own` came before `later`, and from another request. Only a batch is continued by a later entry.
    pub fn precedes(&self, own: &ChangeInfo, later: &ChangeInfo) -> bool {
        let is_continued = self.0.contains(&own.index)
            && own.by == later.by
            && later.at.saturating_sub(own.at) <= Self::GAP_MAX;
        own.index < later.index && !is_continued
    }
}

/// A deleted manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedManifest {
    /// The time and actor of the deletion.
    pub change: ChangeInfo,
    /// The manifest's row before the deletion.
    pub manifest: ManifestRow,
    /// The manifest's exact bytes.
    pub body: Bytes,
    /// The manifest's descriptor in its subject's referrers list.
    pub descriptor: Option<Bytes>,
}

/// A tag's target before it was moved or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerTag {
    /// The time and actor of the move or deletion.
    pub change: ChangeInfo,
    /// The tag's previous row. Includes the history only if the tag was deleted.
    pub tag: TagRow,
    /// Whether the tag was deleted rather than moved.
    pub was_deleted: bool,
}

impl ChangeInfo {
    fn to_proto(&self) -> Option<proto::Ending> {
        Some(proto::Ending { index: self.index, time: self.time, at: self.at, by: self.by.clone() })
    }

    fn from_proto(proto::Ending { index, time, at, by }: proto::Ending) -> ChangeInfo {
        ChangeInfo { index, time, at, by }
    }
}

impl Row for DeletedManifest {
    const TABLE: &'static str = "deleted";
    fn encode(&self) -> Vec<u8> {
        proto::DeletedManifest {
            ending: self.change.to_proto(),
            manifest: self.manifest.encode().into(),
            body: self.body.clone(),
            descriptor: self.descriptor.clone(),
        }
        .encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::DeletedManifest::decode(bytes).ok()?;
        Some(DeletedManifest {
            change: ChangeInfo::from_proto(row.ending?),
            manifest: ManifestRow::decode(&row.manifest)?,
            body: row.body,
            descriptor: row.descriptor,
        })
    }
}

impl Row for FormerTag {
    const TABLE: &'static str = "former_tag";
    fn encode(&self) -> Vec<u8> {
        let (ending, tag) = (self.change.to_proto(), self.tag.encode().into());
        proto::FormerTag { ending, tag, was_deleted: self.was_deleted }.encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::FormerTag::decode(bytes).ok()?;
        Some(FormerTag {
            change: ChangeInfo::from_proto(row.ending?),
            tag: TagRow::decode(&row.tag)?,
            was_deleted: row.was_deleted,
        })
    }
}
