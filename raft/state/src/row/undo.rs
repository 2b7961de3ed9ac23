//! The rows of what was deleted or moved, and can be put back.

use bytes::Bytes;
use prost::Message as _;

use super::{ManifestRow, Row, TagRow};
use crate::proto;

/// When and by whom something was deleted or moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The log index.
    pub index: u64,
    /// State time in milliseconds.
    pub time: u64,
    /// The proposer's clock in milliseconds since 1970; for display.
    pub at: u64,
    /// Who did it.
    pub by: String,
}

/// A deleted manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedManifest {
    /// Its deletion.
    pub ending: Ending,
    /// The row that it had.
    pub manifest: ManifestRow,
    /// Its exact bytes.
    pub body: Bytes,
    /// How it was listed among the referrers of its subject.
    pub descriptor: Option<Bytes>,
}

/// Where a tag was before it was moved or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerTag {
    /// The move or the deletion.
    pub ending: Ending,
    /// The row that it had; with its history only if it was deleted.
    pub tag: TagRow,
    /// False if it was moved.
    pub was_deleted: bool,
}

impl Ending {
    fn coded(&self) -> Option<proto::Ending> {
        Some(proto::Ending { index: self.index, time: self.time, at: self.at, by: self.by.clone() })
    }

    fn of(proto::Ending { index, time, at, by }: proto::Ending) -> Ending {
        Ending { index, time, at, by }
    }
}

impl Row for DeletedManifest {
    const TABLE: &'static str = "deleted";
    fn encode(&self) -> Vec<u8> {
        proto::DeletedManifest {
            ending: self.ending.coded(),
            manifest: self.manifest.encode().into(),
            body: self.body.clone(),
            descriptor: self.descriptor.clone(),
        }
        .encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::DeletedManifest::decode(bytes).ok()?;
        Some(DeletedManifest {
            ending: Ending::of(row.ending?),
            manifest: ManifestRow::decode(&row.manifest)?,
            body: row.body,
            descriptor: row.descriptor,
        })
    }
}

impl Row for FormerTag {
    const TABLE: &'static str = "former_tag";
    fn encode(&self) -> Vec<u8> {
        let (ending, tag) = (self.ending.coded(), self.tag.encode().into());
        proto::FormerTag { ending, tag, was_deleted: self.was_deleted }.encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::FormerTag::decode(bytes).ok()?;
        Some(FormerTag {
            ending: Ending::of(row.ending?),
            tag: TagRow::decode(&row.tag)?,
            was_deleted: row.was_deleted,
        })
    }
}
