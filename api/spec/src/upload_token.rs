//! The token that identifies an upload session in a `Location` header.

use crate::error::{Error, Problem};

/// Identifies an upload session. The client receives it in `Location` and sends it back with later requests.
///
/// Both parts are untrusted text. The implementation that issues tokens must verify that they are its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UploadToken {
    id: String,
    state: String,
}

impl UploadToken {
    /// Maximum length of the ID, in bytes.
    pub const ID_MAX: usize = 64;
    /// Maximum length of the state, in bytes.
    pub const STATE_MAX: usize = 2048;

    /// Creates a token. Returns `None` unless both parts are within their limits and contain only letters,
    /// digits, `-` and `_`, which need no escaping in a URL. Only the state may be empty.
    pub fn new(id: impl Into<String>, state: impl Into<String>) -> Option<Self> {
        let (id, state) = (id.into(), state.into());
        let plain = |text: &str| text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
        let valid = !id.is_empty()
            && id.len() <= Self::ID_MAX
            && state.len() <= Self::STATE_MAX
            && plain(&id)
            && plain(&state);
        valid.then_some(UploadToken { id, state })
    }

    /// Returns the session ID, which is one path segment.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the remaining session state, which is the value of one query parameter.
    pub fn state(&self) -> &str {
        &self.state
    }
}

/// Returns the error for a token that matches no upload.
pub fn unknown() -> Error {
    Error::new(
        Problem::UploadUnknown,
        "upload not found: it may have finished or expired; start a new one with POST",
    )
}
