//! Converts the status of a registry's response to an error.

use http::header::WARNING;
use reqwest::Response;

use super::{Registry, RegistryResponse};
use crate::upstream::error::{RETRY, UnavailableCause, UpstreamError};
use crate::upstream::error_body::{self, ErrorBody};
use crate::upstream::limit_headers::retry_after;
use crate::upstream::settings::Purpose;

impl Registry {
    /// Returns a successful response unchanged, and converts any other status to an error.
    pub(in crate::upstream) fn error_for_status(
        &self,
        sent: RegistryResponse,
    ) -> Result<RegistryResponse, UpstreamError> {
        self.status_error(&sent.response).map_or(Ok(sent), Err)
    }

    /// Like [`Self::error_for_status`], but quotes a remote's own explanation. Only background requests do that,
    /// because clients see the errors of the others.
    pub(in crate::upstream) async fn error_with_detail(
        &self,
        sent: RegistryResponse,
    ) -> Result<RegistryResponse, UpstreamError> {
        let Some(mut error) = self.status_error(&sent.response) else { return Ok(sent) };
        if self.transport.settings.purpose == Purpose::Background
            && !sent.response.status().is_success()
            && let Some(why) = error.message_mut()
            && let Ok(body) = self.read(sent, error_body::BYTES_MAX).await
            && let Some(quote) = ErrorBody::parse(&body).and_then(|body| body.quote())
        {
            *why = format!("{why}: {quote}");
        }
        Err(error)
    }

    /// Returns whether a remote warns that its response is from a cache, as another Trow does during an outage.
    pub(in crate::upstream) fn is_stale(&self, response: &Response) -> bool {
        let mut warnings = response.headers().get_all(WARNING).iter();
        self.transport.settings.purpose != Purpose::Cache
            && warnings.any(|warning| warning.as_bytes().starts_with(b"299 - \"stale:"))
    }

    pub(super) fn status_error(&self, response: &Response) -> Option<UpstreamError> {
        let retry = || retry_after(response.headers()).unwrap_or(RETRY);
        Some(match response.status().as_u16() {
            200 | 206 | 404 if self.is_stale(response) => {
                self.unavailable("warns that its response may be stale", RETRY)
            }
            200 | 206 => return None,
            404 => UpstreamError::NotFound,
            401 | 403 => UpstreamError::denied(&self.transport.host),
            429 => {
                let why = "rate limit exceeded (429)";
                UpstreamError::caused_by(UnavailableCause::RateLimited, &self.transport.host, why, retry())
            }
            508 => self.bad("request loop detected (508): the upstream points back to this cluster"),
            code @ (408 | 500..) => self.unavailable(format_args!("returned {code}"), retry()),
            code => self.bad(format_args!("returned {code}")),
        })
    }
}
