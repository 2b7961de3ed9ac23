//! Errors from upstream requests.

use std::fmt::Display;
use std::time::Duration;

use trow_api_spec::Host;

/// The retry delay after a failure that does not specify one.
pub(super) const RETRY: Duration = Duration::from_secs(5);

/// A failed upstream request. The messages are shown to clients, and begin with `upstream <host>: `.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpstreamError {
    /// The upstream reports that the content does not exist.
    #[error("not found in the upstream registry")]
    NotFound,
    /// The settings or the upstream deny the request.
    #[error("{0}")]
    Denied(String),
    /// The upstream or its token service is unreachable, slow, failing or rate limited.
    #[error("{why}")]
    Unavailable {
        /// The message for the client.
        why: String,
        /// The suggested retry delay.
        retry: Duration,
        /// What failed.
        cause: UnavailableCause,
    },
    /// The response is invalid, or redirects to a forbidden address.
    #[error("{0}")]
    Bad(String),
}

/// Why an upstream is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnavailableCause {
    /// The registry or its token service returned 429, or the backoff after that has not ended.
    RateLimited,
    /// The token service rejected the credentials.
    CredentialsRejected,
    /// This node got no response, because of a connection, DNS or TLS error, or a timeout.
    Unreachable,
    /// This node could not load its credentials.
    NoCredentials,
    /// Any other failure, such as a server error.
    Other,
}

impl UpstreamError {
    pub(super) fn message_mut(&mut self) -> Option<&mut String> {
        match self {
            UpstreamError::NotFound => None,
            UpstreamError::Denied(why) | UpstreamError::Unavailable { why, .. } | UpstreamError::Bad(why) => {
                Some(why)
            }
        }
    }

    pub(super) fn bad(host: &Host, why: impl Display) -> UpstreamError {
        UpstreamError::Bad(format!("upstream {host}: {why}"))
    }

    pub(super) fn unavailable(host: &Host, why: impl Display, retry: Duration) -> UpstreamError {
        UpstreamError::caused_by(UnavailableCause::Other, host, why, retry)
    }

    pub(super) fn caused_by(
        cause: UnavailableCause,
        host: &Host,
        why: impl Display,
        retry: Duration,
    ) -> UpstreamError {
        UpstreamError::Unavailable { why: format!("upstream {host}: {why}"), retry, cause }
    }

    pub(super) fn unreachable(host: &Host, why: impl Display) -> UpstreamError {
        UpstreamError::caused_by(UnavailableCause::Unreachable, host, why, RETRY)
    }

    /// Returns whether the failure may be specific to this node, so that another node may succeed.
    pub(crate) fn is_egress(&self) -> bool {
        use UnavailableCause::{NoCredentials, RateLimited, Unreachable};
        matches!(self, UpstreamError::Unavailable { cause: RateLimited | Unreachable | NoCredentials, .. })
    }

    /// Returns the requested delay if this is a rate limit.
    pub fn rate_limit_delay(&self) -> Option<Duration> {
        match self {
            UpstreamError::Unavailable { cause: UnavailableCause::RateLimited, retry, .. } => Some(*retry),
            _ => None,
        }
    }

    /// Returns whether the request or its credentials were rejected.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(
            self,
            UpstreamError::Denied(_)
                | UpstreamError::Unavailable { cause: UnavailableCause::CredentialsRejected, .. }
        )
    }

    /// Returns the error for a denied pull. Many registries also deny pulls from nonexistent repositories.
    pub(super) fn denied(host: &Host) -> UpstreamError {
        UpstreamError::Denied(format!(
            "upstream {host}: access denied: the repository does not exist or requires other credentials (auth_file)"
        ))
    }
}
