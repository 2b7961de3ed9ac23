//! A number of files and their total size.

use std::fmt;
use std::ops::AddAssign;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::{human_bytes, pluralize};

/// A number of files and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileCount {
    /// The number of files.
    pub files: u64,
    /// The total size in bytes.
    pub bytes: u64,
}

impl AddAssign for FileCount {
    fn add_assign(&mut self, other: FileCount) {
        self.files = self.files.saturating_add(other.files);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// Adds files by their sizes.
impl Extend<u64> for FileCount {
    fn extend<I: IntoIterator<Item = u64>>(&mut self, sizes: I) {
        sizes.into_iter().for_each(|bytes| *self += FileCount { files: 1, bytes });
    }
}

impl FromIterator<u64> for FileCount {
    fn from_iter<I: IntoIterator<Item = u64>>(sizes: I) -> FileCount {
        let mut count = FileCount::default();
        count.extend(sizes);
        count
    }
}

impl fmt::Display for FileCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", pluralize(self.files, "file"), human_bytes(self.bytes))
    }
}
