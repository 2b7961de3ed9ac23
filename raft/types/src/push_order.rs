//! The order in which tags and manifests were pushed, without relying on clocks.

use std::fmt;
use std::str::FromStr;

use crate::id::ClusterId;

/// The place of a tag or manifest in the order of pushes. Undelete, restore and recovery preserve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushOrder {
    /// The log index at which it first arrived in this registry.
    pub index: u64,
    /// Its place in the registry that it was copied from; `None` for an ordinary push.
    pub source: Option<SourceOrder>,
}

/// The place of a copy in the order of its source. Only positions of the same source can be compared.
///
/// The text form is the id, a dot and the position, such as `00c0ffee00c0ffee.1207`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceOrder {
    /// The cluster that received the original push. Without a position, an id shared by the copies that tie.
    pub id: ClusterId,
    /// The log index of the original push, or 0 if the order is unknown.
    pub position: u64,
}

/// The text is not a [`SourceOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a push order must be 16 lower-case hex digits, a dot and a number")]
pub struct InvalidOrder;

impl PushOrder {
    /// The order of an ordinary push at this log index.
    pub fn at(index: u64) -> PushOrder {
        PushOrder { index, source: None }
    }

    /// The order that a copy made from `cluster` carries; `None` if it is unknown.
    pub fn for_copy(self, cluster: ClusterId) -> Option<SourceOrder> {
        Some(self.source.unwrap_or(SourceOrder { id: cluster, position: self.index }))
            .filter(SourceOrder::is_known)
    }
}

impl SourceOrder {
    /// The order shared by a batch of copies whose source has no known order.
    pub fn unknown(batch: u64) -> SourceOrder {
        SourceOrder { id: ClusterId(batch), position: 0 }
    }

    /// Whether it has a position.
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
