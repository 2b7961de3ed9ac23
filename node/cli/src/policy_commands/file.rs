//! Reads a policy from a file or standard input.

use std::io::Read as _;
use std::path::Path;

use trow_api_policy::image_policy::LENGTH_MAX;

use crate::failure::Failure;

/// The prefix of the comment line that `trow policy get` prints before the policy.
pub(crate) const REVISION: &str = "# revision: ";
/// The maximum length of that line.
const REVISION_LINE_MAX: usize = 256;

/// Reads a policy, without the revision line that `trow policy get` adds.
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
    let text = String::from_utf8(bytes).map_err(|_| unusable("not valid UTF-8".to_owned()))?;
    match text.split_once('\n') {
        Some((first, rest)) if first.starts_with(REVISION) && first.len() < REVISION_LINE_MAX => {
            Ok(rest.to_owned())
        }
        _ => Ok(text),
    }
}

/// Returns the name of a file for messages.
pub(crate) fn name(path: &Path) -> String {
    if path == Path::new("-") { "standard input".to_owned() } else { path.display().to_string() }
}
