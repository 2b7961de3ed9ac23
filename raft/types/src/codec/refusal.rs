//! Encodes and decodes rejections.

use crate::codec::{CodecError, decode, digest_bytes, encode};
use crate::command::Refusal;
use crate::id::{ClusterId, NodeId};
use crate::proto::refusal::Why;
use crate::proto::{self, Nothing};

pub(super) fn encode(refusal: &Refusal) -> proto::Refusal {
    let digests = |list| proto::Digests { digests: encode::digests(list) };
    let why = match refusal {
        Refusal::StaleEvidence { needed } => Why::StaleEvidence(*needed),
        Refusal::SizeDiffers { known } => Why::SizeDiffers(*known),
        Refusal::BlobsUnknown { digests: list } => Why::BlobsUnknown(digests(list)),
        Refusal::ManifestsUnknown { digests: list } => Why::ManifestsUnknown(digests(list)),
        Refusal::NotFound => Why::NotFound(Nothing {}),
        Refusal::InUse => Why::InUse(Nothing {}),
        Refusal::ConditionFailed { current } => {
            Why::ConditionFailed(proto::TagCondition { is: current.as_ref().map(digest_bytes) })
        }
        Refusal::UnknownMember => Why::UnknownMember(Nothing {}),
        Refusal::NameTaken { by } => Why::NameTaken(by.0),
        Refusal::Removed => Why::Removed(Nothing {}),
        Refusal::StaleBase => Why::StaleBase(Nothing {}),
        Refusal::StaleSequence => Why::StaleSequence(Nothing {}),
        Refusal::AlreadyBootstrapped { cluster } => Why::AlreadyBorn(cluster.0),
        Refusal::LevelUnsupported => Why::LevelUnsupported(Nothing {}),
        Refusal::Invalid => Why::Invalid(Nothing {}),
        Refusal::TooMany { limit } => Why::TooMany(*limit),
        Refusal::RevisionDiffers { current } => Why::RevisionDiffers(*current),
        Refusal::Restoring => Why::Restoring(Nothing {}),
        Refusal::TagStays { tag, digest } => {
            Why::TagStays(proto::TagStays { tag: tag.to_string(), digest: digest_bytes(digest) })
        }
    };
    proto::Refusal { why: Some(why) }
}

pub(super) fn decode(refusal: proto::Refusal) -> Result<Refusal, CodecError> {
    let why = refusal.why.ok_or(CodecError::Unknown { what: "an error code" })?;
    Ok(match why {
        Why::StaleEvidence(needed) => Refusal::StaleEvidence { needed },
        Why::SizeDiffers(known) => Refusal::SizeDiffers { known },
        Why::BlobsUnknown(list) => Refusal::BlobsUnknown { digests: decode::digests(&list.digests)? },
        Why::ManifestsUnknown(list) => Refusal::ManifestsUnknown { digests: decode::digests(&list.digests)? },
        Why::NotFound(_) => Refusal::NotFound,
        Why::InUse(_) => Refusal::InUse,
        Why::ConditionFailed(tag) => {
            Refusal::ConditionFailed { current: tag.is.as_deref().map(decode::digest).transpose()? }
        }
        Why::UnknownMember(_) => Refusal::UnknownMember,
        Why::NameTaken(by) => Refusal::NameTaken { by: NodeId(by) },
        Why::Removed(_) => Refusal::Removed,
        Why::StaleBase(_) => Refusal::StaleBase,
        Why::StaleSequence(_) => Refusal::StaleSequence,
        Why::AlreadyBorn(cluster) => Refusal::AlreadyBootstrapped { cluster: ClusterId(cluster) },
        Why::LevelUnsupported(_) => Refusal::LevelUnsupported,
        Why::Invalid(_) => Refusal::Invalid,
        Why::TooMany(limit) => Refusal::TooMany { limit },
        Why::RevisionDiffers(current) => Refusal::RevisionDiffers { current },
        Why::Restoring(_) => Refusal::Restoring,
        Why::TagStays(it) => Refusal::TagStays {
            tag: it.tag.parse().map_err(|_| CodecError::Invalid { what: "tag" })?,
            digest: decode::digest(&it.digest)?,
        },
    })
}
