//! Reads the files of a tar archive in place.
//!
//! - **Invariant:** a name from an archive is never passed to the file system. Nothing is unpacked, and links are
//!   resolved among the archive's own entries.

mod compression;
mod scan;
mod spool;
#[cfg(test)]
pub mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) use compression::Compression;

use super::{Content, LayoutError};

/// The maximum number of links followed for one name, as in Linux.
const LINKS_MAX: usize = 40;

/// An open tar archive.
#[derive(Debug)]
pub(super) struct Archive {
    /// The path for messages.
    pub(super) path: PathBuf,
    file: Arc<File>,
    /// The entries by name, without leading, trailing or repeated slashes.
    entries: BTreeMap<String, Item>,
}

#[derive(Debug)]
enum Item {
    File(Range<u64>),
    /// A symbolic link, whose target is relative to its directory.
    Symlink(String),
    /// A hard link, whose target is relative to the archive's root.
    HardLink(String),
    Directory,
    /// A device, pipe or sparse file.
    Unsupported,
}

impl Archive {
    /// Opens the archive at `path`, or on standard input if that is `-`. If it is compressed or not seekable, it is
    /// first copied to a temporary file in `temp_dir`.
    pub(super) fn open(
        path: &Path,
        temp_dir: Option<&Path>,
        warnings: &mut Vec<String>,
    ) -> Result<Archive, LayoutError> {
        let (file, path) = spool::seekable_tar(path, temp_dir)?;
        let entries = scan::entries(&file, &path, warnings)?;
        Ok(Archive { path, file: Arc::new(file), entries })
    }

    /// Returns the directories that contain one of the `markers`. Each is empty or ends with a slash.
    pub(super) fn directories_with(&self, markers: &[&str]) -> BTreeSet<String> {
        let dirs = self
            .entries
            .keys()
            .filter_map(|name| markers.iter().find_map(|marker| name.strip_suffix(marker)));
        dirs.filter(|dir| dir.is_empty() || dir.ends_with('/')).map(str::to_owned).collect()
    }

    pub(super) fn open_file(&self, name: &str) -> Result<Content, LayoutError> {
        let path = self.path.join(name);
        match self.resolve(name).map(|resolved| self.entries.get(&resolved)) {
            None => Err(LayoutError::Outside(self.path.clone(), name.to_owned())),
            Some(None) => Err(LayoutError::Missing(path)),
            Some(Some(Item::File(range))) => {
                Ok(Content::part_of(Arc::clone(&self.file), range.clone(), path))
            }
            Some(Some(_)) => {
                Err(LayoutError::invalid(&path, "it must be a regular file, and not a sparse one"))
            }
        }
    }

    /// Returns whether there is an entry for `name`. A link that leads outside counts, so that opening it fails.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.resolve(name).is_none_or(|resolved| self.entries.contains_key(&resolved))
    }

    /// Returns the names directly under `dir`, which is empty or ends with a slash.
    pub(super) fn list(&self, dir: &str) -> Vec<String> {
        let below = self.entries.range(dir.to_owned()..).map_while(|(name, _)| name.strip_prefix(dir));
        below.filter(|name| !name.contains('/')).map(str::to_owned).collect()
    }

    /// Follows the links in `name`. Returns `None` if they lead outside the archive, or in a circle.
    fn resolve(&self, name: &str) -> Option<String> {
        let (mut unresolved, mut resolved, mut links) = (Vec::from_iter(name.rsplit('/')), String::new(), 0);
        while let Some(part) = unresolved.pop() {
            let parent = resolved.len();
            match part {
                "" | "." => continue,
                ".." if resolved.is_empty() => return None,
                ".." => {
                    resolved.truncate(resolved.rfind('/').unwrap_or(0));
                    continue;
                }
                _ if resolved.is_empty() => resolved.push_str(part),
                _ => resolved.extend(["/", part]),
            }
            let (target, base) = match self.entries.get(&resolved) {
                Some(Item::Symlink(target)) if target.starts_with('/') => return None,
                Some(Item::Symlink(target)) => (target, parent),
                Some(Item::HardLink(target)) => (target, 0),
                _ => continue,
            };
            links += 1;
            if links > LINKS_MAX {
                return None;
            }
            resolved.truncate(base);
            unresolved.extend(target.rsplit('/'));
        }
        Some(resolved)
    }
}
