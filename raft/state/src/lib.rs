//! The replicated metadata and the rules that change it, independent of Raft and the network.
//!
//! [`State`] applies committed commands, and a [`View`] reads a consistent version of the result.
//! [`controller`] and [`placement`] compute the leader's membership and placement decisions.
//!
//! - **Invariant:** rows change only in [`State::apply`], in log order.
//! - **Invariant:** the effect of an entry depends only on the rows and the entry. Applying it reads no clock,
//!   no random numbers and no client input.
//! - **Invariant:** a batch is applied atomically, together with its log position.
//!
//! `docs/development/protocol.md` explains rules such as C1 and H3.

mod apply;
pub mod backup;
pub mod check;
pub mod controller;
pub mod drain_release;
mod error;
mod export;
mod file;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod hash;
mod import;
mod incoming;
mod indexes;
pub mod journal;
mod key;
pub mod level_rise;
pub mod limits;
pub mod lineage;
mod overlay;
mod pending;
pub mod placement;
mod policy_kind;
pub mod prefetch;
pub mod replication;
mod row;
mod rows;
mod store;
pub mod successor;
#[cfg(test)]
mod tests;
mod token_seed;
pub mod unsalvaged;
mod valid;
mod versions;
mod view;
mod writer;

/// The generated protobuf types of rows.
#[allow(clippy::all, reason = "generated code")]
mod proto {
    include!(concat!(env!("OUT_DIR"), "/trow.state.v1.rs"));
}

pub use apply::ApplyEntry;
pub use error::StateError;
pub use export::{Exported, FORMAT};
pub use file::FileOptions;
pub use import::Import;
pub use incoming::ImportError;
pub use indexes::IndexTags;
pub use level_rise::LevelRise;
pub use policy_kind::PolicyKind;
pub use row::{
    BlobRow, ChangeInfo, DeletedManifest, DeletionBatches, FormerTag, LinkRow, ManifestRow, Moment,
    PolicyRow, RecordRow, RecordSummary, RevisionRow, RobotRow, SealedRow, TagMove, TagRow,
};
pub use store::State;
pub use token_seed::StoredSeed;
pub use versions::Stamp;
pub use view::{
    AccessVersions, Cached, Page, Position, ReferrerVisitor, Undoable, UnlinkedBlob, UnusedLink, View,
};
