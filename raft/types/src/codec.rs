//! Commands and their outcomes as protobuf, as they are in the log and in forwarded proposals.
//!
//! Unknown fields and commands are an error: if this node applied the rest, its state would silently differ
//! from that of the others.

pub mod decode;
pub mod encode;
mod refusal;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use prost::Message;

use crate::command::{Applied, Envelope, Outcome, max_level};
use crate::digest::{Algorithm, Digest, InvalidDigest};
use crate::id::NodeId;
use crate::proto;
use crate::request::{ClientRequest, TagPatterns};

/// The bytes are not an entry that this build can apply.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// Not protobuf.
    #[error("corrupt data: {0}")]
    Damaged(#[from] prost::DecodeError),
    /// A field or command of a later version.
    #[error("it contains {what} that this version does not support; upgrade Trow")]
    Unknown {
        /// What is unknown.
        what: &'static str,
    },
    /// Its feature level is above this build's.
    #[error("it requires feature level {level}, but this version supports {supported}; upgrade Trow", supported = crate::command::max_level())]
    Level {
        /// The entry's level.
        level: u32,
    },
    /// A value that cannot be.
    #[error("invalid {what}")]
    Invalid {
        /// Which value.
        what: &'static str,
    },
}

impl CodecError {
    /// Whether a later version may have written the bytes, and this one is too old for them.
    pub fn is_newer(&self) -> bool {
        matches!(self, CodecError::Unknown { .. } | CodecError::Level { .. })
    }
}

/// A digest as a protobuf field: its raw bytes. Their length tells the algorithm.
pub fn digest_bytes(digest: &Digest) -> Bytes {
    Bytes::copy_from_slice(digest.as_bytes())
}

/// The digest of a protobuf field.
pub fn digest_from(bytes: &[u8]) -> Result<Digest, InvalidDigest> {
    match bytes.len() {
        32 => Digest::new(Algorithm::Sha256, bytes),
        _ => Digest::new(Algorithm::Sha512, bytes),
    }
}

/// The bytes of an entry's command.
pub fn encode_envelope(envelope: &Envelope) -> Bytes {
    proto::Envelope {
        node: envelope.node.0,
        boot: envelope.boot,
        seq: envelope.seq,
        now: envelope.now,
        actor: envelope.actor.clone(),
        level: envelope.level,
        origin: encode::origin(&envelope.request.origin),
        fixed_tags: envelope.request.fixed_tags.0.clone(),
        command: Some(encode::command(&envelope.command)),
    }
    .encode_to_vec()
    .into()
}

/// The command of an entry's bytes. Shares `bytes` where it can.
///
/// # Errors
/// See [`CodecError`]. If the entry is committed, the process must end.
pub fn decode_envelope(bytes: Bytes) -> Result<Envelope, CodecError> {
    let envelope: proto::Envelope = exactly(bytes, "a field")?;
    if envelope.level > max_level() {
        return Err(CodecError::Level { level: envelope.level });
    }
    let command = envelope.command.ok_or(CodecError::Unknown { what: "a command" })?;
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
            fixed_tags: TagPatterns(envelope.fixed_tags),
        },
    })
}

/// The bytes of an outcome.
pub fn encode_applied(applied: &Applied) -> Bytes {
    let refusal = match &applied.outcome {
        Outcome::Done => None,
        Outcome::Refused(refusal) => Some(refusal::encode(refusal)),
    };
    proto::Applied { index: applied.index, refusal }.encode_to_vec().into()
}

/// The outcome of `bytes`.
///
/// # Errors
/// See [`CodecError`].
pub fn decode_applied(bytes: Bytes) -> Result<Applied, CodecError> {
    let applied: proto::Applied = exactly(bytes, "a field")?;
    let outcome = match applied.refusal {
        None => Outcome::Done,
        Some(refusal) => Outcome::Refused(refusal::decode(refusal)?),
    };
    Ok(Applied { index: applied.index, outcome })
}

/// Decodes a message, and refuses fields that this build does not know.
///
/// prost ignores them. But it encodes each message in only one way, so a message that would be encoded
/// shorter than it was read had unknown fields.
fn exactly<M: Message + Default>(bytes: Bytes, what: &'static str) -> Result<M, CodecError> {
    let len = bytes.len();
    let message = M::decode(bytes)?;
    if message.encoded_len() == len { Ok(message) } else { Err(CodecError::Unknown { what }) }
}
