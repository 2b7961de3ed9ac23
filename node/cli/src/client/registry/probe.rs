//! Queries what a registry allows, without changing anything. Earlier versions omit the details.

use reqwest::{Method, StatusCode};
use trow_api_oci::http::headers::{
    FEATURE_LEVEL, OPEN_REGISTRY, OWN_HOST, PUSH_ORDER, VISIBILITY, WANT_DETAILS, WANT_PUSH_ORDER,
    WRITE_ACCESS,
};
use trow_api_spec::Host;
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder, Visibility};

use super::pull::stated_digest;
use super::{Registry, header, with_retries};
use crate::failure::Failure;

/// The state of a tag or manifest in the registry.
pub struct Probe {
    /// The manifest that it resolves to, if it exists.
    pub digest: Option<Digest>,
    /// Its push order, if that is known.
    pub order: Option<SourceOrder>,
    /// Whether the login can write it.
    pub access: WriteAccess,
    /// Whether the manifest requires a login, if that is known.
    pub visibility: Option<Visibility>,
    /// The cluster's feature level, or 0 if it does not report one.
    pub level: u32,
    /// Whether the registry has no accounts, and anyone can push to it.
    pub is_open: bool,
}

/// The writes to a tag that a login can make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAccess {
    /// It can create and move the tag, as far as the registry reports.
    Allowed,
    /// It can only create the tag, which is immutable.
    Immutable,
    /// It can only create the tag, because it lacks the `push` permission.
    CreateOnly,
    /// It cannot write to the repository.
    Denied,
}

impl Registry {
    /// Returns the state of a tag or manifest, which need not exist.
    pub async fn probe(&self, repo: &RepoName, reference: &Reference) -> Result<Probe, Failure> {
        with_retries(async || {
            let request = self.request(Method::HEAD, &format!("{repo}/manifests/{reference}"));
            let request = request.header(WANT_DETAILS, "1").header(WANT_PUSH_ORDER, "1");
            let reply = self.with_timeout(self.client.send(request)).await?;
            let exists = reply.status() != StatusCode::NOT_FOUND;
            let reply = if exists { self.check_status(reply).await? } else { reply };
            Ok(Probe {
                digest: exists.then(|| stated_digest(&reply)).transpose()?,
                order: header(&reply, PUSH_ORDER.as_str()).and_then(|text| text.parse().ok()),
                access: match header(&reply, WRITE_ACCESS.as_str()) {
                    Some("immutable") => WriteAccess::Immutable,
                    Some("create-only") => WriteAccess::CreateOnly,
                    Some("denied") => WriteAccess::Denied,
                    _ => WriteAccess::Allowed,
                },
                visibility: header(&reply, VISIBILITY.as_str()).and_then(|text| text.parse().ok()),
                is_open: reply.headers().contains_key(OPEN_REGISTRY),
                level: header(&reply, FEATURE_LEVEL.as_str()).and_then(|text| text.parse().ok()).unwrap_or(0),
            })
        })
        .await
    }

    /// Returns whether `host` is this registry: the address in use, or one of its `server.hostnames`.
    pub async fn is_own_host(&self, host: &Host) -> Result<bool, Failure> {
        if self.client.base.authority() == host.as_str() {
            return Ok(true);
        }
        let request = || self.request(Method::GET, &format!("?ns={host}")).header(WANT_DETAILS, "1");
        match with_retries(async || self.send(request()).await).await {
            Ok(reply) => Ok(reply.headers().contains_key(OWN_HOST)),
            // The next request for an image reports this.
            Err(Failure::Denied(_)) => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}
