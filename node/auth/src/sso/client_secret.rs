//! Reads the client secret. The file is read for each use, so a new secret takes effect immediately.

use std::path::Path;

use trow_tls::watch;

/// The maximum length of a client secret, in bytes.
const LENGTH_MAX: usize = 4096;

/// Returns the secret in a file, without a byte order mark or surrounding whitespace. Blocks.
///
/// # Errors
/// Returns the cause, which never quotes the file.
pub fn read(path: &Path) -> Result<String, String> {
    watch::read(path)
        .and_then(|bytes| parse(&bytes).map_err(str::to_owned))
        .map_err(|why| format!("{} {why}", path.display()))
}

fn parse(bytes: &[u8]) -> Result<String, &'static str> {
    let text = std::str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
        .ok_or("is not UTF-8: save it in that encoding")?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err("is empty: for a public client, remove the setting"),
        text if text.len() > LENGTH_MAX || text.contains(char::is_control) => {
            Err("must contain only the client secret, on one line")
        }
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_however_the_file_was_saved_or_the_cause_is_named() {
        for text in ["a~b", "a~b\n", "\u{feff}a~b\r\n", " a~b \n\n"] {
            assert_eq!(parse(text.as_bytes()).unwrap(), "a~b", "{text:?}");
        }
        for (bytes, cause) in [
            (&b"\n"[..], "empty"),
            (b"\xff\xfea\0", "UTF-8"),
            (b"a\0b\0", "UTF-8"),
            (b"id\nsecret", "one line"),
        ] {
            assert!(parse(bytes).unwrap_err().contains(cause), "{cause}");
        }
    }
}
