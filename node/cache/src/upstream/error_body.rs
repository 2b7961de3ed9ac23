//! Reads the JSON body of a registry's error response.

use serde::Deserialize;
use serde_json::Value;

/// The size limit for such a body, in bytes.
pub(super) const BYTES_MAX: usize = 64 << 10;
/// The number of characters that are quoted.
const QUOTE_MAX: usize = 150;

/// The first error in a body.
#[derive(Deserialize)]
pub(super) struct ErrorBody {
    #[serde(default)]
    pub(super) code: String,
    #[serde(default)]
    message: String,
    #[serde(default)]
    detail: Value,
}

impl ErrorBody {
    pub(super) fn parse(json: &[u8]) -> Option<ErrorBody> {
        #[derive(Deserialize)]
        struct Errors {
            errors: Vec<ErrorBody>,
        }
        serde_json::from_slice::<Errors>(json).ok()?.errors.into_iter().next()
    }

    /// Returns the detail, or else the message, in quotes.
    pub(super) fn quote(&self) -> Option<String> {
        let text = self.detail.as_str().filter(|detail| !detail.is_empty()).unwrap_or(&self.message);
        (!text.is_empty()).then(|| format!("{:?}", text.chars().take(QUOTE_MAX).collect::<String>()))
    }
}
