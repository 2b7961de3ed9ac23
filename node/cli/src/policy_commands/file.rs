//! Reads a policy from a file or standard input.

use std::io::Read as _;
use std::path::Path;

use trow_api_policy::declaration::shift_lines;
use trow_api_policy::image_policy::{Invalid, LENGTH_MAX};

use crate::failure::Failure;

/// The prefix of the comment line that `trow policy get` prints before the policy.
pub(crate) const REVISION: &str = "# revision: ";
/// The maximum length of that line.
const REVISION_LINE_MAX: usize = 256;

/// A policy file, which may start with the revision line that `trow policy get` adds.
pub(crate) struct PolicyFile {
    /// The text as it is stored, without the revision line.
    pub(crate) text: String,
    /// The revision that the file was saved from.
    pub(crate) revision: Option<u64>,
    has_revision: bool,
}

impl PolicyFile {
    pub(crate) fn read(path: &Path) -> Result<PolicyFile, Failure> {
        read(path).map(PolicyFile::new)
    }

    fn new(text: String) -> PolicyFile {
        match text.trim_start_matches('\u{feff}').split_once('\n') {
            Some((first, rest)) if first.starts_with(REVISION) && first.len() < REVISION_LINE_MAX => {
                let revision =
                    first[REVISION.len()..].split(',').next().and_then(|number| number.trim().parse().ok());
                PolicyFile { text: rest.to_owned(), revision, has_revision: true }
            }
            _ => PolicyFile { text, revision: None, has_revision: false },
        }
    }

    /// Returns the text with the line numbers that it has in the file.
    pub(crate) fn numbered(&self) -> String {
        let is_padded = self.has_revision && self.text.len() < LENGTH_MAX;
        format!("{}{}", if is_padded { "\n" } else { "" }, self.text.trim_start_matches('\u{feff}'))
    }

    /// Converts the line numbers in an error about the stored text to those of the file.
    pub(crate) fn locate(&self, error: &Invalid) -> Invalid {
        let line = error.line + u64::from(self.has_revision);
        Invalid { line, why: self.renumber(&error.why), ..error.clone() }
    }

    /// Converts each `line N` in a message about the stored text to the line in the file.
    pub(crate) fn renumber(&self, message: &str) -> String {
        shift_lines(message, self.has_revision.into())
    }
}

/// Reads a text file of about the size of a policy.
pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    // Read one byte more than allowed, so that the parser still rejects an oversized policy.
    let limit = (LENGTH_MAX + REVISION_LINE_MAX) as u64 + 1;
    let read = match path.to_str() {
        Some("-") => std::io::stdin().take(limit).read_to_end(&mut bytes),
        _ => std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes)),
    };
    let unusable = |why: String| Failure::Usage(format!("{}: {why}", name(path)));
    read.map_err(|error| unusable(error.to_string()))?;
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text),
        // The limit may have cut a character in two.
        Err(error) if error.as_bytes().len() as u64 == limit => {
            Ok(String::from_utf8_lossy(error.as_bytes()).into())
        }
        Err(_) => Err(unusable("not valid UTF-8: save the file with that encoding".to_owned())),
    }
}

/// Returns the name of a file for messages.
pub(crate) fn name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}

#[cfg(test)]
mod tests {
    use trow_api_policy::retention::RetentionPolicy;

    use super::*;

    #[test]
    fn messages_name_the_lines_of_the_file_with_or_without_a_revision_line() {
        for (start, first) in [("", 1), ("# revision: 7\n", 2), ("\u{feff}# revision: 7\r\n", 2)] {
            let file = PolicyFile::new(format!("{start}version: 1\nversion: 1\n"));
            assert_eq!(file.text, "version: 1\nversion: 1\n");
            let local = RetentionPolicy::parse(&file.numbered()).unwrap_err().remove(0);
            assert_eq!(
                (local.line, &local.why),
                (first + 1, &format!("duplicate field, first set on line {first}"))
            );
            assert_eq!(file.locate(&RetentionPolicy::parse(&file.text).unwrap_err()[0]), local);
        }
    }
}
