//! The order in which tags and manifests were pushed, without relying on clocks.

use std::fmt;
use std::str::FromStr;

use crate::id::ClusterId;

/// The position of a tag or manifest in the push order. Undelete, restore and recovery preserve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushOrder {
    /// The log index at which it was first pushed to this registry.
    pub index: u64,
    /// Its position in the registry that it was copied from, or `None` for an ordinary push.
    pub source: Option<SourceOrder>,
}

/// The position of a copied image in its source's push order. Only positions from the same source are
/// comparable.
///
/// The text form is the ID, a dot and the position, such as `00c0ffee00c0ffee.1207`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceOrder {
    /// The cluster that received the original push. If the position is unknown, an ID shared by tied copies.
    pub id: ClusterId,
    /// The log index of the original push, or 0 if the order is unknown.
    pub position: u64,
}

/// An error for an invalid [`SourceOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a push order must be 16 lower-case hex digits, a dot and a number")]
pub struct InvalidOrder;

impl PushOrder {
    /// Returns the order of an ordinary push at this log index.
    pub fn at(index: u64) -> PushOrder {
        PushOrder { index, source: None }
    }

    /// Returns the order to attach to a copy made from `cluster`, or `None` if it is unknown.
    pub fn for_copy(self, cluster: ClusterId) -> Option<SourceOrder> {
        Some(self.source.unwrap_or(SourceOrder { id: cluster, position: self.index }))
            .filter(SourceOrder::is_known)
    }
}

impl SourceOrder {
    /// Returns the order shared by a batch of copies whose source has no known order.
    pub fn unknown(batch: u64) -> SourceOrder {
        SourceOrder { id: ClusterId(batch), position: 0 }
    }

    /// Returns whether this is a later position than `other` in the same source.
    pub fn is_after(self, other: SourceOrder) -> bool {
        self.id == other.id && self.position > other.position
    }

    /// Returns whether the position is known.
    pub fn is_known(&self) -> bool {
        self.position > 0
    }
}

impl fmt::Display for SourceOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.position)
    }
}

impl FromStr for SourceOrder {
    type Err = InvalidOrder;

    fn from_str(text: &str) -> Result<SourceOrder, InvalidOrder> {
        let (id, position) = text.split_once('.').ok_or(InvalidOrder)?;
        let (id, position) = id.parse().ok().zip(position.parse().ok()).ok_or(InvalidOrder)?;
        Ok(SourceOrder { id, position })
    }
}
