//! A list of the blobs in a registry: a header line, then one `repository@digest` per line.
//!
//! It is plain text, so that a person can review what leaves an air-gapped site.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use trow_raft_disk::atomic_file;
use trow_raft_types::{Digest, RepoName};

use super::{Content, LayoutError};

const HEADING: &str = "# Trow blob list, version 1";

/// For each blob, one repository that has it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BlobList(pub BTreeMap<Digest, RepoName>);

impl BlobList {
    /// Reads the list in `path`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or has an invalid line.
    pub fn read(path: &Path) -> Result<Self, LayoutError> {
        BlobList::parse(Content::open(path)?)
    }

    pub(super) fn parse(file: Content) -> Result<Self, LayoutError> {
        let path = &file.path.clone();
        let wrong = |number: usize, expected: &str| {
            LayoutError::invalid(
                path,
                format!("line {number} is not {expected}; create the list with `trow export --list`"),
            )
        };
        let mut lines = BufReader::new(file).lines();
        if lines.next().and_then(Result::ok).as_deref() != Some(HEADING) {
            return Err(wrong(1, &format!("{HEADING:?}")));
        }
        let mut list = BlobList::default();
        for (line, number) in lines.zip(2..) {
            let line = line.map_err(LayoutError::io(path))?;
            if !line.is_empty() {
                let (digest, repo) = parse_line(&line).ok_or_else(|| wrong(number, "REPOSITORY@DIGEST"))?;
                list.0.insert(digest, repo);
            }
        }
        Ok(list)
    }

    /// Atomically replaces the file `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), LayoutError> {
        // A device or a link, such as /dev/stdout, must not be replaced.
        let is_special = path.symlink_metadata().is_ok_and(|found| !found.is_file());
        let name = path.file_name().and_then(|name| name.to_str()).filter(|_| !is_special);
        let name = name.ok_or_else(|| LayoutError::invalid(path, "the list must be a regular file"))?;
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut text = format!("{HEADING}\n");
        text.extend(self.0.iter().map(|(digest, repo)| format!("{repo}@{digest}\n")));
        atomic_file::write(dir, name, text.as_bytes()).map_err(LayoutError::io(path))
    }
}

fn parse_line(line: &str) -> Option<(Digest, RepoName)> {
    let (repo, digest) = line.split_once('@')?;
    Some((digest.parse().ok()?, repo.parse().ok()?))
}
