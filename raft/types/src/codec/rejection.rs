//! Encodes and decodes rejections.

use crate::codec::{CodecError, decode, digest_bytes, encode};
use crate::command::Rejection;
use crate::id::{ClusterId, NodeId};
use crate::proto::refusal::Why;
use crate::proto::{self, Nothing};

pub(super) fn encode(refusal: &Rejection) -> proto::Refusal {
    let digests = |list| proto::Digests { digests: encode::digests(list) };
    let why = match refusal {
        Rejection::StaleEvidence { needed } => Why::StaleEvidence(*needed),
        Rejection::SizeDiffers { known } => Why::SizeDiffers(*known),
        Rejection::BlobsUnknown { digests: list } => Why::BlobsUnknown(digests(list)),
        Rejection::ManifestsUnknown { digests: list } => Why::ManifestsUnknown(digests(list)),
        Rejection::NotFound => Why::NotFound(Nothing {}),
        Rejection::InUse => Why::InUse(Nothing {}),
        Rejection::ConditionFailed { current } => {
            Why::ConditionFailed(proto::TagCondition { is: current.as_ref().map(digest_bytes) })
        }
        Rejection::UnknownMember => Why::UnknownMember(Nothing {}),
        Rejection::NameTaken { by } => Why::NameTaken(by.0),
        Rejection::Removed => Why::Removed(Nothing {}),
        Rejection::StaleBase => Why::StaleBase(Nothing {}),
        Rejection::StaleSequence => Why::StaleSequence(Nothing {}),
        Rejection::AlreadyBootstrapped { cluster } => Why::AlreadyBorn(cluster.0),
        Rejection::LevelUnsupported => Why::LevelUnsupported(Nothing {}),
        Rejection::Invalid => Why::Invalid(Nothing {}),
        Rejection::TooMany { limit } => Why::TooMany(*limit),
        Rejection::RevisionDiffers { current } => Why::RevisionDiffers(*current),
        Rejection::Restoring => Why::Restoring(Nothing {}),
        Rejection::Secondary { primary } => Why::Secondary(primary.clone()),
        Rejection::TagStays { tag, digest } => {
            Why::TagStays(proto::TagStays { tag: tag.to_string(), digest: digest_bytes(digest) })
        }
    };
    proto::Refusal { why: Some(why) }
}

pub(super) fn decode(refusal: proto::Refusal) -> Result<Rejection, CodecError> {
    let why = refusal.why.ok_or(CodecError::Unknown { what: "an error code" })?;
    Ok(match why {
        Why::StaleEvidence(needed) => Rejection::StaleEvidence { needed },
        Why::SizeDiffers(known) => Rejection::SizeDiffers { known },
        Why::BlobsUnknown(list) => Rejection::BlobsUnknown { digests: decode::digests(&list.digests)? },
        Why::ManifestsUnknown(list) => {
            Rejection::ManifestsUnknown { digests: decode::digests(&list.digests)? }
        }
        Why::NotFound(_) => Rejection::NotFound,
        Why::InUse(_) => Rejection::InUse,
        Why::ConditionFailed(tag) => {
            Rejection::ConditionFailed { current: tag.is.as_deref().map(decode::digest).transpose()? }
        }
        Why::UnknownMember(_) => Rejection::UnknownMember,
        Why::NameTaken(by) => Rejection::NameTaken { by: NodeId(by) },
        Why::Removed(_) => Rejection::Removed,
        Why::StaleBase(_) => Rejection::StaleBase,
        Why::StaleSequence(_) => Rejection::StaleSequence,
        Why::AlreadyBorn(cluster) => Rejection::AlreadyBootstrapped { cluster: ClusterId(cluster) },
        Why::LevelUnsupported(_) => Rejection::LevelUnsupported,
        Why::Invalid(_) => Rejection::Invalid,
        Why::TooMany(limit) => Rejection::TooMany { limit },
        Why::RevisionDiffers(current) => Rejection::RevisionDiffers { current },
        Why::Restoring(_) => Rejection::Restoring,
        Why::Secondary(primary) => Rejection::Secondary { primary },
        Why::TagStays(it) => Rejection::TagStays {
            tag: it.tag.parse().map_err(|_| CodecError::Invalid { what: "tag" })?,
            digest: decode::digest(&it.digest)?,
        },
    })
}
