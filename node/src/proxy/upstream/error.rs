//! Why an upstream gave no answer.

use std::fmt::Display;
use std::time::Duration;

use trow_api_spec::Host;

/// When to try again after a failure that does not say when.
pub(super) const RETRY: Duration = Duration::from_secs(5);

/// Why an upstream gave no answer. Clients see the texts, which begin with `upstream <host>: `.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamError {
    /// The upstream says that it does not have it.
    #[error("not found in the upstream registry")]
    NotFound,
    /// The settings forbid the request, or the upstream refuses it.
    #[error("{0}")]
    Denied(String),
    /// The upstream or its token service cannot be reached, is slow or fails, or its rate limit is reached.
    #[error("{why}")]
    Unavailable {
        /// For the client.
        why: String,
        /// When to try again.
        retry: Duration,
    },
    /// The answer makes no sense, or it redirects to an address that must not be asked.
    #[error("{0}")]
    Bad(String),
}

impl UpstreamError {
    pub(super) fn bad(host: &Host, why: impl Display) -> UpstreamError {
        UpstreamError::Bad(format!("upstream {host}: {why}"))
    }

    pub(super) fn unavailable(host: &Host, why: impl Display, retry: Duration) -> UpstreamError {
        UpstreamError::Unavailable { why: format!("upstream {host}: {why}"), retry }
    }

    /// The registry refuses a pull. Many do so for repositories that do not exist, too.
    pub(super) fn refused(host: &Host) -> UpstreamError {
        UpstreamError::Denied(format!(
            "upstream {host}: access denied: the repository does not exist or requires other credentials (auth_file)"
        ))
    }
}
