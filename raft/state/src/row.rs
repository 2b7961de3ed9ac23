//! Row types of the metadata store and their encodings.
//!
//! A row must encode to the same bytes on every node, because the state hash is computed from them.

mod proposer;
mod record;
mod retention;
mod revision;
mod robot;
mod undo;

use bytes::Bytes;
use prost::Message as _;
use trow_raft_types::codec::{digest_bytes, digest_from};
use trow_raft_types::command::NewManifest;
use trow_raft_types::{
    ClusterId, Digest, Generation, Marks, Member, MemberState, NodeId, Owner, Partition, PushOrder,
    SourceOrder,
};

use crate::StateError;
use crate::proto;
pub(crate) use proposer::Proposer;
pub use record::{RecordRow, RecordSummary};
pub use retention::Moment;
pub use revision::RevisionRow;
pub use robot::RobotRow;
pub use undo::{ChangeInfo, DeletedManifest, DeletionBatches, FormerTag};

/// A durable blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobRow {
    /// The length in bytes.
    pub size: u64,
    /// Non-owners that must store the blob until W owners do, in ascending order.
    pub away: Vec<NodeId>,
    /// Whether every member reported the blob missing. Clients are told that a lost blob does not exist.
    pub lost: bool,
    /// The cluster time in milliseconds since which the blob has had no links.
    pub unlinked_since: Option<u64>,
    /// The log index of the last entry with evidence of a replica.
    pub evidence_at: u64,
}

/// A blob's link in a repository. Times are cluster time in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkRow {
    /// The time at which the link was created.
    pub linked_at: u64,
    /// The start of the grace period: when the link was last requested or lost its last reference.
    pub wanted_at: u64,
}

/// A manifest in a repository. [`super::View::body`] returns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestRow {
    /// The media type with which the manifest is served.
    pub media_type: String,
    /// `artifactType`, or the config's media type.
    pub artifact_type: Option<String>,
    /// The digest of the manifest's `subject`.
    pub subject: Option<Digest>,
    /// The time of the first push by the proposer's clock, in Unix milliseconds.
    pub pushed_at: u64,
    /// The actor that first pushed the manifest.
    pub by: String,
    /// The length of the manifest in bytes.
    pub size: u64,
    /// The log index of the entry that stored the manifest.
    pub index: u64,
    /// The required blobs, in ascending order.
    pub blobs: Vec<Digest>,
    /// The required child manifests, in ascending order.
    pub children: Vec<Digest>,
    /// Layers that may be absent from the repository, but are treated like `blobs` if present. In ascending order.
    pub foreign_layers: Vec<Digest>,
    /// The position in push order, or `None` if stored below feature level 10.
    pub order: Option<PushOrder>,
    /// The properties that imports have recorded.
    pub marks: Marks,
    /// The children that were deleted by force, in ascending order. They may have been pushed again since.
    pub deleted_children: Vec<Digest>,
}

/// The estimated size in bytes of a cached manifest's tag in the store.
pub(super) const TAG_WEIGHT: u64 = 1 << 10;
/// The estimated size in bytes of a manifest's row, and of each reference to a blob or child.
const EDGE_WEIGHT: u64 = 256;

impl ManifestRow {
    /// Returns every blob that the manifest references, whether or not it was pushed.
    pub fn referenced_blobs(&self) -> impl Iterator<Item = &Digest> {
        self.blobs.iter().chain(&self.foreign_layers)
    }

    /// Returns the position in push order. Older rows fall back to the log index of their last change.
    pub fn push_order(&self) -> PushOrder {
        self.order.unwrap_or(PushOrder::at(self.index))
    }

    /// Returns the manifest's estimated size in the store, in bytes.
    pub fn weight(&self) -> u64 {
        weight(self.size, &self.blobs, &self.children)
    }

    /// Returns the [`ManifestRow::weight`] that `manifest` will have once it is stored.
    pub fn weight_of(manifest: &NewManifest) -> u64 {
        weight(manifest.bytes.len() as u64, &manifest.blobs, &manifest.children)
    }
}

fn weight(size: u64, blobs: &[Digest], children: &[Digest]) -> u64 {
    size + EDGE_WEIGHT * (1 + blobs.len() + children.len()) as u64
}

/// A tag's current target and history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagRow {
    /// The digest of the target manifest.
    pub digest: Digest,
    /// Log index of the entry that last moved the tag.
    pub revision: u64,
    /// The time of that move by the proposer's clock, in Unix milliseconds. For display.
    pub at: u64,
    /// The actor that moved the tag.
    pub by: String,
    /// Previous targets, newest first, limited to [`trow_raft_types::limits::TAG_HISTORY`].
    pub history: Vec<TagMove>,
    /// The last move's position in push order, or `None` if it occurred below feature level 10.
    pub order: Option<PushOrder>,
}

impl TagRow {
    /// Returns the position in push order, like [`ManifestRow::push_order`].
    pub fn push_order(&self) -> PushOrder {
        self.order.unwrap_or(PushOrder::at(self.revision))
    }
}

fn encode_order(order: PushOrder) -> proto::PushOrder {
    let (source, position) = order.source.map(|source| (source.id.0, source.position)).unzip();
    proto::PushOrder { index: order.index, source, position: position.unwrap_or_default() }
}

fn decode_order(order: proto::PushOrder) -> PushOrder {
    let source = order.source.map(|id| SourceOrder { id: ClusterId(id), position: order.position });
    PushOrder { index: order.index, source }
}

/// A previous target of a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagMove {
    /// The digest of the target manifest.
    pub digest: Digest,
    /// The log index of the entry that moved the tag to this target.
    pub revision: u64,
    /// The time of that move by the proposer's clock, in Unix milliseconds.
    pub at: u64,
    /// The actor that moved the tag.
    pub by: String,
}

/// A revision of a policy document, such as the admission or retention policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRow {
    /// Log index of the entry that set it.
    pub revision: u64,
    /// The document, exactly as submitted.
    pub document: Bytes,
}

/// The keys of the current policy that signed a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VerdictRow {
    /// Log index of the entry that last added a key.
    pub(super) index: u64,
    /// The key names, in ascending order.
    pub(super) signed_by: Vec<String>,
}

/// A secret that only the nodes can decrypt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedRow {
    /// The log index of the entry that stored the secret.
    pub index: u64,
    /// The encrypted secret.
    pub ciphertext: Bytes,
}

/// A row type with a binary encoding.
pub(super) trait Row: Sized {
    /// The table's name, for errors.
    const TABLE: &'static str;
    /// Encodes the row.
    fn encode(&self) -> Vec<u8>;
    /// Decodes a row, or returns `None` if `bytes` is invalid.
    fn decode(bytes: &[u8]) -> Option<Self>;
    /// Like `decode`, but returns a fatal error if `bytes` is invalid.
    fn read(bytes: &[u8]) -> Result<Self, StateError> {
        Self::decode(bytes).ok_or(StateError::Row { table: Self::TABLE })
    }
}

impl Row for BlobRow {
    const TABLE: &'static str = "blob";
    fn encode(&self) -> Vec<u8> {
        proto::Blob {
            size: self.size,
            away: self.away.iter().map(|node| node.0).collect(),
            lost: self.lost,
            unlinked_since: self.unlinked_since,
            evidence_at: self.evidence_at,
        }
        .encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Blob::decode(bytes).ok()?;
        Some(BlobRow {
            size: row.size,
            away: row.away.into_iter().map(NodeId).collect(),
            lost: row.lost,
            unlinked_since: row.unlinked_since,
            evidence_at: row.evidence_at,
        })
    }
}

impl Row for LinkRow {
    const TABLE: &'static str = "link";
    fn encode(&self) -> Vec<u8> {
        proto::Link { linked_at: self.linked_at, wanted_at: self.wanted_at }.encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Link::decode(bytes).ok()?;
        Some(LinkRow { linked_at: row.linked_at, wanted_at: row.wanted_at })
    }
}

impl Row for ManifestRow {
    const TABLE: &'static str = "manifest";
    fn encode(&self) -> Vec<u8> {
        proto::Manifest {
            media_type: self.media_type.clone(),
            artifact_type: self.artifact_type.clone(),
            subject: self.subject.as_ref().map(digest_bytes),
            pushed_at: self.pushed_at,
            size: self.size,
            index: self.index,
            blobs: self.blobs.iter().map(digest_bytes).collect(),
            children: self.children.iter().map(digest_bytes).collect(),
            by: self.by.clone(),
            foreign_layers: self.foreign_layers.iter().map(digest_bytes).collect(),
            visibility: self.marks.visibility_code(),
            lacks_children: self.marks.is_sparse,
            deleted_children: self.deleted_children.iter().map(digest_bytes).collect(),
            order: self.order.map(encode_order),
        }
        .encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Manifest::decode(bytes).ok()?;
        let digests =
            |list: Vec<Bytes>| list.iter().map(|one| digest_from(one).ok()).collect::<Option<Vec<_>>>();
        Some(ManifestRow {
            media_type: row.media_type,
            artifact_type: row.artifact_type,
            subject: match row.subject {
                Some(bytes) => Some(digest_from(&bytes).ok()?),
                None => None,
            },
            pushed_at: row.pushed_at,
            by: row.by,
            size: row.size,
            index: row.index,
            blobs: digests(row.blobs)?,
            children: digests(row.children)?,
            foreign_layers: digests(row.foreign_layers)?,
            marks: Marks::decode(row.visibility, row.lacks_children),
            deleted_children: digests(row.deleted_children)?,
            order: row.order.map(decode_order),
        })
    }
}

impl Row for TagRow {
    const TABLE: &'static str = "tag";
    fn encode(&self) -> Vec<u8> {
        let now = proto::TagMove {
            digest: digest_bytes(&self.digest),
            revision: self.revision,
            at: self.at,
            by: self.by.clone(),
        };
        let before = self.history.iter().map(|one| proto::TagMove {
            digest: digest_bytes(&one.digest),
            revision: one.revision,
            at: one.at,
            by: one.by.clone(),
        });
        proto::Tag {
            moves: std::iter::once(now).chain(before).collect(),
            order: self.order.map(encode_order),
        }
        .encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Tag::decode(bytes).ok()?;
        let mut moves = Vec::with_capacity(row.moves.len());
        for one in row.moves {
            let digest = digest_from(&one.digest).ok()?;
            moves.push(TagMove { digest, revision: one.revision, at: one.at, by: one.by });
        }
        let mut moves = moves.into_iter();
        let now = moves.next()?;
        Some(TagRow {
            digest: now.digest,
            revision: now.revision,
            at: now.at,
            by: now.by,
            history: moves.collect(),
            order: row.order.map(decode_order),
        })
    }
}

impl Row for VerdictRow {
    const TABLE: &'static str = "verdict";
    fn encode(&self) -> Vec<u8> {
        proto::Verdict { index: self.index, signed_by: self.signed_by.clone() }.encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Verdict::decode(bytes).ok()?;
        Some(VerdictRow { index: row.index, signed_by: row.signed_by })
    }
}

impl Row for SealedRow {
    const TABLE: &'static str = "sealed";
    fn encode(&self) -> Vec<u8> {
        proto::Sealed { index: self.index, ciphertext: self.ciphertext.clone() }.encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Sealed::decode(bytes).ok()?;
        Some(SealedRow { index: row.index, ciphertext: row.ciphertext })
    }
}

impl Row for Partition {
    const TABLE: &'static str = "partition";
    fn encode(&self) -> Vec<u8> {
        let owners = self.owners.iter();
        proto::Partition {
            owners: owners
                .map(|one| proto::Owner { node: one.node.0, added_at: one.added_at, ready: one.ready })
                .collect(),
            sources: self.sources.iter().map(|node| node.0).collect(),
        }
        .encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row = proto::Partition::decode(bytes).ok()?;
        let owners = row.owners.into_iter();
        Some(Partition {
            owners: owners
                .map(|one| Owner { node: NodeId(one.node), added_at: one.added_at, ready: one.ready })
                .collect(),
            sources: row.sources.into_iter().map(NodeId).collect(),
        })
    }
}

/// Encodes a member's row, omitting the ID, which is the key.
pub(super) fn encode_member(member: &Member) -> Vec<u8> {
    proto::Member {
        name: member.name.clone(),
        zone: member.zone.clone(),
        state: member.state.number(),
        generation: member.generation.0,
        max_level: member.max_level,
        weight: member.weight,
        client: member.client.clone(),
        peer: member.peer.clone(),
    }
    .encode_to_vec()
}

/// Decodes the row of member `id`.
pub(super) fn decode_member(id: NodeId, bytes: &[u8]) -> Result<Member, StateError> {
    let unreadable = || StateError::Row { table: "member" };
    let row = proto::Member::decode(bytes).map_err(|_| unreadable())?;
    Ok(Member {
        id,
        name: row.name,
        zone: row.zone,
        state: MemberState::from_number(row.state).ok_or_else(unreadable)?,
        generation: Generation(row.generation),
        max_level: row.max_level,
        weight: row.weight,
        client: row.client,
        peer: row.peer,
    })
}
