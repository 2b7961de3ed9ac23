//! Lists the entries of a tar file by reading only its headers.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use tar::EntryType;

use super::Item;
use crate::LayoutError;

/// The size of a tar block, in bytes.
pub(super) const BLOCK: usize = 512;
/// The maximum size of one entry's headers in bytes. The tar reader loads them into memory.
const HEADERS_MAX: usize = 1 << 20;
/// The number of bytes after the end of an archive that are searched for a second one.
const PADDING_MAX: u64 = 1 << 20;
/// The maximum number of entries.
const ENTRIES_MAX: usize = 100_000;
/// The maximum length of an entry's name or link target in bytes.
const NAME_MAX: usize = 512;

/// Returns whether `start` begins with a valid tar header.
pub(super) fn is_tar(start: &[u8]) -> bool {
    let Some(block) = start.get(..BLOCK) else { return false };
    let header = tar::Header::from_byte_slice(block);
    let mut expected = header.clone();
    expected.set_cksum();
    header.cksum().is_ok_and(|sum| expected.cksum().is_ok_and(|expected| sum == expected))
}

/// Returns the entries of the archive. Of several entries with one name, the last counts.
pub(super) fn entries(
    file: &File,
    path: &Path,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, Item>, LayoutError> {
    let (allowance, hit_end) = (Cell::new(HEADERS_MAX), Cell::new(false));
    let failed = |error: io::Error| match hit_end.get() {
        true => LayoutError::Truncated(path.to_owned()),
        false => LayoutError::Corrupt(path.to_owned(), error.to_string().escape_debug().to_string()),
    };
    let mut reader = Headers { file, allowance: &allowance, hit_end: &hit_end };
    reader.rewind().map_err(LayoutError::io(path))?;
    let (mut archive, mut items) = (tar::Archive::new(reader), BTreeMap::new());
    for (count, entry) in archive.entries_with_seek().map_err(failed)?.enumerate() {
        let entry = entry.map_err(failed)?;
        allowance.set(HEADERS_MAX);
        if count == ENTRIES_MAX {
            let why = format!("it has more than {ENTRIES_MAX} entries; unpack it and import the directory");
            return Err(LayoutError::invalid(path, why));
        }
        match read_entry(&entry) {
            Ok((name, item)) => drop(items.insert(name, item)),
            Err(why) => {
                let name: String = String::from_utf8_lossy(&entry.path_bytes()).chars().take(100).collect();
                warnings.push(format!("ignoring the archive entry {name:?}, because {why}"));
            }
        }
    }
    // A complete archive ends with a block of zeros, after which the reader stops.
    if hit_end.get() {
        return Err(LayoutError::Truncated(path.to_owned()));
    }
    let mut rest = Vec::new();
    file.take(PADDING_MAX).read_to_end(&mut rest).map_err(LayoutError::io(path))?;
    if rest.chunks(BLOCK).any(is_tar) {
        return Err(LayoutError::invalid(
            path,
            "it contains several tar archives; import them one at a time",
        ));
    }
    Ok(items)
}

/// Returns an entry's normalized name and content, or the reason to ignore it.
fn read_entry(entry: &tar::Entry<'_, impl Read>) -> Result<(String, Item), &'static str> {
    let text = |bytes: &[u8]| match std::str::from_utf8(bytes) {
        Ok(text) if text.len() > NAME_MAX => Err("its name or link is too long"),
        Ok(text) if !text.contains(char::is_control) => Ok(text.to_owned()),
        _ => Err("its name or link is not printable UTF-8"),
    };
    let name = text(&entry.path_bytes())?;
    let parts: Vec<_> = name.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if parts.contains(&"..") {
        return Err("its path leads outside the archive");
    }
    let target = || text(&entry.link_name_bytes().unwrap_or_default());
    let start = entry.raw_file_position();
    let item = match entry.header().entry_type() {
        EntryType::Regular | EntryType::Continuous => Item::File(start..start.saturating_add(entry.size())),
        EntryType::Symlink => Item::Symlink(target()?),
        EntryType::Link => Item::HardLink(target()?),
        EntryType::Directory => Item::Directory,
        _ => Item::Unsupported,
    };
    Ok((parts.join("/"), item))
}

/// A reader that limits the bytes read for one entry, and records whether it reached the end of the file.
struct Headers<'a> {
    file: &'a File,
    allowance: &'a Cell<usize>,
    hit_end: &'a Cell<bool>,
}

impl Read for Headers<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.hit_end.set(count == 0 && !buffer.is_empty());
        let left = self.allowance.get().checked_sub(count);
        self.allowance.set(left.ok_or_else(|| io::Error::other("an entry's header exceeds 1 MiB"))?);
        Ok(count)
    }
}

impl Seek for Headers<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}
