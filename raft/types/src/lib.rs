//! The value types that all of Trow shares, and the commands that change metadata.
//!
//! Digests, names and IDs are valid by construction. A [`Command`] contains only such values, and [`codec`]
//! defines how it is stored in the Raft log. This crate performs no I/O.
//!
//! `docs/development/protocol.md` explains rules such as C1 and H3.

pub mod clock;
pub mod codec;
pub mod command;
pub mod digest;
pub mod id;
pub mod limits;
pub mod marks;
pub mod member;
pub mod name;
pub mod planted;
pub mod push_order;
pub mod record;
pub mod replication;
mod repo_kind;
pub mod request;
pub mod robot;
mod token_seed;

/// The generated protobuf types of log entries.
#[allow(missing_docs, clippy::all, reason = "generated code")]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/trow.entry.v1.rs"));
}

pub use command::{Applied, Command, Envelope, Outcome, Rejection};
pub use digest::{Algorithm, Digest, Hasher, PartitionId};
pub use id::{BackupId, ClusterId, Generation, NodeId};
pub use marks::{Marks, Visibility};
pub use member::{Evidence, Member, MemberState, Owner, Partition};
pub use name::{Reference, RepoName, Tag};
pub use planted::{Planted, Variant};
pub use push_order::{PushOrder, SourceOrder};
pub use record::{RecordAudit, RecordChange, RecordClass, RecordKind, RecordName, Sharing};
pub use repo_kind::RepoKind;
pub use request::{ClientRequest, Origin, TagPatterns};
pub use robot::{Recipient, Robot, RobotSecret};
pub use token_seed::TokenSeed;
