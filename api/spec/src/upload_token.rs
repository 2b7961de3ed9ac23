//! The part of a `Location` that names an upload.

use crate::error::{Error, Problem};

/// Names an upload session. It is part of the `Location` that the client gets, and comes back from there.
///
/// Both parts are plain text: whoever makes tokens must check that they are its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UploadToken {
    id: String,
    state: String,
}

impl UploadToken {
    /// Longest id, in bytes.
    pub const ID_MAX: usize = 64;
    /// Longest state, in bytes.
    pub const STATE_MAX: usize = 2048;

    /// A token of an id and a state, if they are short and consist of letters, digits, `-` and `_`, so that a URL has
    /// them without escapes. The state may be empty.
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

    /// The session's id: one path segment.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The rest of the session's state: the value of one query parameter.
    pub fn state(&self) -> &str {
        &self.state
    }
}

/// What a client is told whose token names no upload.
pub fn unknown() -> Error {
    Error::new(
        Problem::UploadUnknown,
        "upload not found: it may have finished or expired; start a new one with POST",
    )
}
