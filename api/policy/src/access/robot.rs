//! The format of robot accounts' secrets, and the limits of the accounts.

use std::time::Duration;

/// The prefix of all secrets, which lets secret scanners detect them.
pub const SECRET_PREFIX: &str = "trow_robot_";
/// The default time for which the previous secret remains valid after a rotation.
pub const DEFAULT_OVERLAP: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of groups per robot account.
pub const GROUPS_MAX: usize = 64;

/// Returns the secret with these random bytes.
pub fn format_secret(random: [u8; 32]) -> String {
    format!("{SECRET_PREFIX}{}", hex::encode(random))
}

/// Returns whether `text` has the format of [`format_secret`]. Only such a secret is safe with a fast hash.
pub fn is_secret(text: &str) -> bool {
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.strip_prefix(SECRET_PREFIX).is_some_and(|random| random.len() == 64 && random.bytes().all(is_hex))
}

/// Returns the secret in the content of a file or a Kubernetes Secret.
///
/// # Errors
/// Fails if it has another format. The message does not contain the content.
pub fn read_secret(content: &str) -> Result<&str, &'static str> {
    Some(content.trim_start_matches('\u{feff}').trim())
        .filter(|text| is_secret(text))
        .ok_or("does not contain a robot account's secret: create one with `trow robot generate-secret`")
}
