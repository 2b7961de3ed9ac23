//! The client for a remote: a registry that replication rules copy from or to.
//!
//! Each remote has its own connections, tokens and limits, so the pull-through cache never uses its credentials.

mod lists;
mod push;

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method};
use tokio_util::sync::CancellationToken;
use trow_api_oci::migration::Progress;
use trow_api_spec::{Host, UpstreamName};
use trow_raft_types::{Digest, Reference, RepoName};

use super::metrics::RequestKind;
use super::registry::RegistryRequest;
pub use super::request_body::OpenBlob;
use super::{
    BlobStream, EgressProblem, EgressProblemKind, HostSettings, Manifest, ManifestInfo, Purpose, Registries,
    UpstreamError, UpstreamSettings, ViaName,
};

/// The concurrency limit for relaying, of which blobs may use three quarters: 1,024.
const RELAY_CONCURRENCY: u64 = 1365;
/// The longest timeout for relaying, because a client is waiting.
const RELAY_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a response from the admin API of a primary, in bytes.
const ADMIN_RESPONSE_MAX: usize = 16 << 20;

/// The settings of one remote.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteSettings {
    /// The host of the endpoint, which selects the credentials.
    pub host: Host,
    /// The settings that it shares with upstream registries.
    pub connection: HostSettings,
    /// The bandwidth limit for copying, in bytes per second. 0 is no limit.
    pub bandwidth: u64,
    /// The free share of every node's disk, in percent, below which copying waits.
    pub min_free: u8,
}

/// A client for one remote. A missing manifest, blob or repository is `None`. Cheap to clone.
#[derive(Clone)]
pub struct Remote {
    name: String,
    host: Host,
    purpose: Purpose,
    registries: Registries,
}

/// A catalog or a tag list.
pub struct Listing {
    /// The distinct names, sorted.
    pub names: Vec<String>,
    /// Set by a Trow cluster that omits what its own migration has not copied.
    pub migration: Option<Progress>,
}

impl Remote {
    /// Creates a client. The limits in `settings` apply only to [`Purpose::Background`].
    pub fn new(name: &str, settings: &RemoteSettings, purpose: Purpose, via: Option<ViaName>) -> Remote {
        let mut connection = HostSettings { purpose, ..settings.connection.clone() };
        if purpose == Purpose::Relay {
            (connection.rate, connection.concurrency) = (0, RELAY_CONCURRENCY);
            connection.timeout = connection.timeout.min(RELAY_TIMEOUT);
        }
        let hosts = [(settings.host.clone(), connection)].into();
        let registries = Registries::new(UpstreamSettings { hosts, ..UpstreamSettings::default() });
        via.into_iter().for_each(|via| registries.set_via_name(via));
        Remote { name: name.to_owned(), host: settings.host.clone(), purpose, registries }
    }

    /// Reloads the credential and CA files when they change, until `closing`.
    pub async fn reload_on_change(self, closing: CancellationToken) {
        self.registries.reload_on_change(None, || None, closing).await;
    }

    /// Returns whether the remote's rate limit currently prevents fetching manifests, and for how long.
    pub fn rate_limited_for(&self, repo: &RepoName) -> Option<Duration> {
        match self.registries.check_rate_limit(&self.name_of(repo).ok()?) {
            Err(UpstreamError::Unavailable { retry, .. }) => Some(retry),
            _ => None,
        }
    }

    /// Returns the last failure to connect to the remote, unless it has responded since.
    pub fn connection_problem(&self) -> Option<EgressProblem> {
        let mut problems = self.registries.egress().problems().into_iter();
        problems.find(|problem| problem.kind == EgressProblemKind::Unreachable)
    }

    /// Resolves a manifest, without fetching it if the remote supports HEAD.
    ///
    /// # Errors
    /// See [`UpstreamError`], here and in the other methods.
    pub async fn resolve(
        &self,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<ManifestInfo>, UpstreamError> {
        let result = self.registries.manifest_info(&self.name_of(repo)?, reference).await;
        self.found(result, format_args!("{repo}/manifests/{reference}"))
    }

    /// Resolves a manifest that the caller expects to need. The result usually has the body, which saves a request.
    pub async fn resolve_with_body(
        &self,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<ManifestInfo>, UpstreamError> {
        let result = self.registries.manifest_info_with_body(&self.name_of(repo)?, reference).await;
        self.found(result, format_args!("{repo}/manifests/{reference}"))
    }

    /// Fetches a manifest and checks its digest.
    pub async fn manifest(
        &self,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<Manifest>, UpstreamError> {
        let result = self.registries.manifest(&self.name_of(repo)?, reference).await;
        self.found(result, format_args!("{repo}/manifests/{reference}"))
    }

    /// Returns the size of a blob.
    pub async fn blob_size(&self, repo: &RepoName, digest: &Digest) -> Result<Option<u64>, UpstreamError> {
        let result = self.registries.blob_size(&self.name_of(repo)?, digest).await;
        self.found(result, format_args!("{repo}/blobs/{digest}"))
    }

    /// Streams a blob from offset `from`. The data is not verified.
    pub async fn blob(
        &self,
        repo: &RepoName,
        digest: &Digest,
        from: u64,
    ) -> Result<Option<BlobStream>, UpstreamError> {
        let result = self.registries.blob(&self.name_of(repo)?, digest, from).await;
        self.found(result, format_args!("{repo}/blobs/{digest}"))
    }

    /// Lists all repositories, or returns `None` if the remote has no catalog. The names are not validated.
    pub async fn catalog(&self) -> Result<Option<Listing>, UpstreamError> {
        let name = self.name_of(&"catalog".parse().expect("a valid name"))?;
        self.found(lists::catalog(&*self.registries.registry(&name)?, &name).await, "_catalog")
    }

    /// Lists all tags of a repository. The names are not validated.
    pub async fn tags(&self, repo: &RepoName) -> Result<Option<Vec<String>>, UpstreamError> {
        Ok(self.tag_listing(repo).await?.map(|listing| listing.names))
    }

    /// Like [`Remote::tags`], with what the remote says about the list.
    pub async fn tag_listing(&self, repo: &RepoName) -> Result<Option<Listing>, UpstreamError> {
        let name = self.name_of(repo)?;
        let result = lists::tags(&*self.registries.registry(&name)?, &name).await;
        self.found(result, format_args!("{repo}/tags/list"))
    }

    /// Lists all referrers with their JSON descriptors, or returns `None` if the remote has no such list.
    pub async fn referrers(
        &self,
        repo: &RepoName,
        subject: &Digest,
    ) -> Result<Option<Vec<(Digest, Bytes)>>, UpstreamError> {
        let name = self.name_of(repo)?;
        let result = lists::referrers(&*self.registries.registry(&name)?, &name, subject).await;
        self.found(result, format_args!("{repo}/referrers/{subject}"))
    }

    /// Returns whether a request for the referrers of `subject` shows that the repository has no such API.
    pub async fn lacks_referrers_api(
        &self,
        repo: &RepoName,
        subject: &Digest,
    ) -> Result<bool, UpstreamError> {
        let name = self.name_of(repo)?;
        Ok(lists::lacks_referrers_api(&*self.registries.registry(&name)?, &name, subject).await)
    }

    /// Calls the admin API of a remote that is a Trow cluster. `uri` is an absolute path with an encoded query.
    pub async fn call_admin_api(&self, method: Method, uri: &str) -> Result<Option<Bytes>, UpstreamError> {
        let (name, (path, query)) = (
            self.name_of(&"catalog".parse().expect("a valid name"))?,
            uri.split_once('?').unwrap_or((uri, "")),
        );
        // Some proxies reject a POST without a length.
        let length = (method != Method::GET).then_some((http::header::CONTENT_LENGTH, 0.into()));
        let request = RegistryRequest {
            method,
            kind: RequestKind::Inventory,
            name: &name,
            path: path.to_owned(),
            query: query.to_owned(),
            headers: HeaderMap::from_iter(length),
            push: None,
        };
        let registry = self.registries.registry(&name)?;
        let result = async { registry.read(registry.get(request).await?, ADMIN_RESPONSE_MAX).await };
        self.found_at(result.await, path)
    }

    /// Checks that the remote accepts the credentials at all, as `docker login` does. `repo` selects them.
    pub async fn check_login(&self, repo: &RepoName) -> Result<(), UpstreamError> {
        match self.found(self.registries.check_login(&self.name_of(repo)?).await, "") {
            Err(UpstreamError::Denied(_)) => Err(UpstreamError::Denied(format!(
                "remote {0}: the login was rejected: check the credentials in remote.{0}.auth_file",
                self.name
            ))),
            other => other.map(drop),
        }
    }

    /// Parses the index that clients keep under a tag if a registry has no referrers API.
    pub fn parse_referrers(index: &[u8]) -> Option<Vec<(Digest, Bytes)>> {
        lists::parse_referrers(index)
    }

    fn name_of(&self, repo: &RepoName) -> Result<UpstreamName, UpstreamError> {
        let too_long = || UpstreamError::Bad(format!("remote {}: the name {repo} is too long", self.name));
        UpstreamName::new(self.host.clone(), repo).ok_or_else(too_long)
    }

    /// Separates missing content from errors. Makes these name the remote, its settings and the requested `path`.
    fn found<T>(
        &self,
        result: Result<T, UpstreamError>,
        path: impl Display,
    ) -> Result<Option<T>, UpstreamError> {
        self.found_at(result, format_args!("/v2/{path}"))
    }

    /// Like [`Self::found`], for an absolute path.
    fn found_at<T>(
        &self,
        result: Result<T, UpstreamError>,
        path: impl Display,
    ) -> Result<Option<T>, UpstreamError> {
        let mut error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let is_limited = error.rate_limit_delay().is_some();
        let (Some(why), name) = (error.message_mut(), &self.name) else { return Ok(None) };
        let advice = match self.purpose == Purpose::Background && is_limited {
            true => format!("; to stay below the limit, set remote.{name}.rate"),
            false => String::new(),
        };
        let renamed = why
            .replacen(&format!("upstream {}:", self.host), &format!("remote {name}:"), 1)
            .replacen(&format!("upstream.{:?}", self.host.as_str()), &format!("remote.{name}"), 1)
            .replacen(
                "the upstream points back to this cluster",
                "its name leads to this cluster; set connect_to",
                1,
            );
        *why = format!("{renamed} (request: {path}){advice}");
        Err(error)
    }
}
