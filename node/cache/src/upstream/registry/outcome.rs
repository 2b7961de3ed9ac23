//! Records the outcome of a request in the registry's statistics and in the state of this node's egress.

use std::time::{Duration, Instant};

use http::Method;
use reqwest::Response;
use trow_api_admin::types::cache::HostFailureKind;

use super::{Registry, RegistryRequest, needs_get};
use crate::upstream::egress::Obstacle;
use crate::upstream::error::{UnavailableCause, UpstreamError};
use crate::upstream::metrics::RequestKind;

/// How long other nodes may fetch instead of one whose credential helper failed.
const CREDENTIALS_RETRY: Duration = Duration::from_secs(60);

impl Registry {
    /// Records the outcome of a request. A missing or restricted repository is not a registry failure.
    pub(super) fn record_outcome(
        &self,
        request: &RegistryRequest<'_>,
        sent: &Result<Response, UpstreamError>,
        sent_at: Instant,
    ) {
        let failure = match sent {
            // The GET that follows determines the outcome.
            Ok(response) if request.method == Method::HEAD && needs_get(response) => return,
            Ok(response) if request.push.is_some() && response.status().is_success() => None,
            Ok(response) => self.status_error(response),
            Err(error) => Some(error.clone()),
        };
        if request.kind == RequestKind::Probe || self.is_anonymous {
            return;
        }
        let (host, egress) = (&self.transport.host, &self.transport.egress);
        let has_login = self.credentials.find(request.name).is_ok_and(|source| source.is_some());
        if has_login {
            egress.record_login(request.name, failure.as_ref().is_some_and(UpstreamError::is_rejection));
        }
        match &failure {
            None | Some(UpstreamError::NotFound) => egress.record_success(host),
            Some(UpstreamError::Unavailable { cause: UnavailableCause::RateLimited, why, retry }) => {
                egress.record_failure(
                    host,
                    Obstacle::RateLimited(Instant::now() + *retry),
                    why.clone(),
                    sent_at,
                );
            }
            Some(UpstreamError::Unavailable { cause: UnavailableCause::NoCredentials, why, .. }) => {
                let obstacle = Obstacle::NoCredentials(Instant::now() + CREDENTIALS_RETRY);
                egress.record_failure(host, obstacle, why.clone(), sent_at);
            }
            // The transport has recorded an unreachable origin.
            Some(_) => {}
        }
        let trouble = match failure {
            Some(UpstreamError::Unavailable { why, .. }) => Some((HostFailureKind::Unavailable, why)),
            Some(UpstreamError::Denied(why)) if has_login => Some((HostFailureKind::Refused, why)),
            Some(UpstreamError::Bad(why)) if sent.is_err() => Some((HostFailureKind::Unavailable, why)),
            _ => None,
        };
        self.transport.meter.stats.record_request(host, trouble, sent.as_ref().ok().map(Response::headers));
    }
}
