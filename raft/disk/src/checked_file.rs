//! Text files whose first line is a checksum of the rest, for records that must be ignored if they are corrupt.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::checksum::crc64;

use crate::atomic_file;

/// Durably replaces the file, in place if the disk is full. Blocks.
///
/// # Errors
/// The file may have its old content, the new one, or an invalid checksum.
pub fn write(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    atomic_file::write_or_overwrite(dir, name, format!("{}\n{text}", checksum(text)).as_bytes())
}

/// Reads and parses the file. Returns `None` if it is missing, or logs a warning and returns `None` if it is
/// unreadable or corrupt. Blocks.
pub fn read<T>(dir: &Path, name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    let path = dir.join(name);
    let cause = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => error.to_string(),
        Ok(content) => {
            let checked = content.split_once('\n').filter(|(sum, text)| *sum == checksum(text));
            match checked.and_then(|(_, text)| parse(text)) {
                Some(value) => return Some(value),
                None => "corrupt content".to_owned(),
            }
        }
    };
    tracing::warn!(path = %path.display(), cause, "ignoring unreadable record");
    None
}

fn checksum(text: &str) -> String {
    format!("{:016x}", crc64(&[text.as_bytes()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_any_flipped_bit_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let read = || read(dir.path(), "f", |text| text.parse::<u64>().ok());
        assert_eq!(read(), None);
        write(dir.path(), "f", "1234").unwrap();
        assert_eq!(read(), Some(1234));
        let intact = fs::read(dir.path().join("f")).unwrap();
        for bit in 0..intact.len() * 8 {
            let mut corrupt = intact.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            fs::write(dir.path().join("f"), corrupt).unwrap();
            assert_eq!(read(), None, "bit {bit}");
        }
    }
}
