//! The protobuf encoding of commands and outcomes, used in the log and in forwarded proposals.
//!
//! Unknown fields and commands are errors. A node that ignored them would silently diverge from the others.

pub mod decode;
pub mod encode;
mod record;
mod rejection;
mod replication;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use prost::Message;

use crate::command::{Applied, Envelope, Outcome, max_level};
use crate::digest::{Algorithm, Digest, InvalidDigest};
use crate::id::NodeId;
use crate::proto;
use crate::request::{ClientRequest, TagPatterns};
use crate::token_seed::TokenSeed;

/// An error decoding an entry or an outcome.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The bytes are not valid protobuf.
    #[error("corrupt data: {0}")]
    Corrupt(#[from] prost::DecodeError),
    /// The message contains a field or command from a later version.
    #[error("it contains {what} that this version does not support; upgrade Trow")]
    Unknown {
        /// A description of the unknown element.
        what: &'static str,
    },
    /// The entry's feature level is higher than this build supports.
    #[error("it requires feature level {level}, but this version supports {supported}; upgrade Trow", supported = crate::command::max_level())]
    Level {
        /// The entry's level.
        level: u32,
    },
    /// A field has an invalid value.
    #[error("invalid {what}")]
    Invalid {
        /// A description of the field.
        what: &'static str,
    },
}

impl CodecError {
    /// Returns whether the bytes may have been written by a later version that this build does not support.
    pub fn is_newer(&self) -> bool {
        matches!(self, CodecError::Unknown { .. } | CodecError::Level { .. })
    }
}

/// Encodes a digest as its raw bytes. The length identifies the algorithm.
pub fn digest_bytes(digest: &Digest) -> Bytes {
    Bytes::copy_from_slice(digest.as_bytes())
}

/// Decodes a digest from its raw bytes.
pub fn digest_from(bytes: &[u8]) -> Result<Digest, InvalidDigest> {
    match bytes.len() {
        32 => Digest::new(Algorithm::Sha256, bytes),
        _ => Digest::new(Algorithm::Sha512, bytes),
    }
}

/// Encodes the payload of a log entry.
pub fn encode_envelope(envelope: &Envelope) -> Bytes {
    proto::Envelope {
        node: envelope.node.0,
        boot: envelope.boot,
        seq: envelope.seq,
        now: envelope.now,
        actor: envelope.actor.clone(),
        level: envelope.level,
        origin: encode::origin(&envelope.request.origin),
        fixed_tags: envelope.request.immutable_tags.0.clone(),
        token_seed: envelope.request.token_seed.map(|seed| Bytes::copy_from_slice(&seed.0)),
        command: Some(encode::command(&envelope.command)),
    }
    .encode_to_vec()
    .into()
}

/// Decodes the payload of a log entry, sharing `bytes` instead of copying where possible.
///
/// # Errors
/// See [`CodecError`]. If the entry is committed, the process must exit.
pub fn decode_envelope(bytes: Bytes) -> Result<Envelope, CodecError> {
    let envelope: proto::Envelope = decode_strict(bytes, "a field")?;
    if envelope.level > max_level() {
        return Err(CodecError::Level { level: envelope.level });
    }
    let command = envelope.command.ok_or(CodecError::Unknown { what: "a command" })?;
    let seed = |bytes: Bytes| {
        bytes[..].try_into().map(TokenSeed).map_err(|_| CodecError::Invalid { what: "token seed" })
    };
    Ok(Envelope {
        node: NodeId(envelope.node),
        boot: envelope.boot,
        seq: envelope.seq,
        now: envelope.now,
        actor: envelope.actor,
        level: envelope.level,
        command: decode::command(command)?,
        request: ClientRequest {
            origin: envelope.origin.map(decode::origin).unwrap_or_default(),
            immutable_tags: TagPatterns(envelope.fixed_tags),
            token_seed: envelope.token_seed.map(seed).transpose()?,
        },
    })
}

/// Encodes the result of an applied command.
pub fn encode_applied(applied: &Applied) -> Bytes {
    let refusal = match &applied.outcome {
        Outcome::Done => None,
        Outcome::Rejected(refusal) => Some(rejection::encode(refusal)),
    };
    proto::Applied { index: applied.index, refusal }.encode_to_vec().into()
}

/// Decodes the result of an applied command.
///
/// # Errors
/// See [`CodecError`].
pub fn decode_applied(bytes: Bytes) -> Result<Applied, CodecError> {
    let applied: proto::Applied = decode_strict(bytes, "a field")?;
    let outcome = match applied.refusal {
        None => Outcome::Done,
        Some(refusal) => Outcome::Rejected(rejection::decode(refusal)?),
    };
    Ok(Applied { index: applied.index, outcome })
}

/// Decodes a message and rejects unknown fields.
///
/// prost ignores unknown fields, but its encoding is deterministic. A message whose re-encoded length is
/// shorter than the input therefore had unknown fields.
fn decode_strict<M: Message + Default>(bytes: Bytes, what: &'static str) -> Result<M, CodecError> {
    let len = bytes.len();
    let message = M::decode(bytes)?;
    if message.encoded_len() == len { Ok(message) } else { Err(CodecError::Unknown { what }) }
}
