//! The HTTP client for upstream registries.
//!
//! It is read-only, and contacts only the repositories and addresses that the settings allow. It returns what
//! the registries send. `cache` stores that content, verifies blobs, and decides to whom it may be served.
//!
//! A request passes from [`Registries`] through the current settings (`active_config.rs`) to a `registry.rs`,
//! which applies rate limits (`rate_limit.rs`, `throttle.rs`), authenticates (`tokens.rs`) and sends it
//! (`transport.rs`).

mod active_config;
mod address;
mod blobs;
mod body;
mod challenge;
mod checks;
mod clients;
mod credential_helper;
mod credential_history;
pub mod credentials;
mod dns;
mod download;
mod egress;
mod error;
mod error_body;
mod files;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod limit_headers;
mod lists;
mod manifests;
mod metrics;
mod pages;
mod rate_limit;
mod registry;
mod release_date;
mod reload;
pub mod remote;
mod request_body;
mod settings;
mod shared;
pub mod stats;
#[cfg(test)]
mod tests;
mod throttle;
mod token_service;
mod tokens;
mod transport;
mod via;

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::HeaderMap;
use tokio_util::sync::CancellationToken;
use trow_api_spec::{Host, Prefixes, UpstreamName};
use trow_raft_types::{Digest, Reference};
use trow_tls::proxies::Proxies;

pub use blobs::BlobStream;
pub use credential_history::CredentialHistory;
pub use dns::{Lookup, SystemResolver};
pub(crate) use egress::Failing;
pub use egress::{Egress, EgressProblem, EgressProblemKind};
pub use error::{UnavailableCause, UpstreamError};
pub use lists::ListPage;
pub use manifests::{Manifest, ManifestInfo};
pub use pages::last_entry;
pub use settings::{ConnectTo, EffectiveSettings, HostSettings, Purpose, RepositoryFilter, UpstreamSettings};
pub use via::ViaName;

use trow_tls::watch;

use active_config::{ActiveConfig, Login};
use files::Files;
use registry::Registry;
use reload::Reloader;
use shared::Shared;

/// The client for all upstream registries, using the current configuration. Clones share the same state.
#[derive(Clone)]
pub struct Registries {
    active: Arc<ArcSwap<ActiveConfig>>,
    shared: Arc<Shared>,
    login: Login,
}

/// Logs any problems with the files that `settings` refers to, as at startup.
pub fn log_file_problems(settings: &UpstreamSettings) {
    drop(Files::load(settings, &Files::default(), watch::read));
}

impl Registries {
    /// Creates a client with the system resolver and the proxies set in the environment.
    pub fn new(settings: UpstreamSettings) -> Registries {
        Registries::with(settings, Arc::new(SystemResolver), Proxies::from_env())
    }

    /// Creates a client with a custom resolver and proxies.
    pub fn with(settings: UpstreamSettings, lookup: Arc<dyn Lookup>, proxies: Proxies) -> Registries {
        // The binary has already installed the provider, but a unit test has not.
        trow_tls::crypto::install();
        let shared = Arc::new(Shared::new(lookup, proxies));
        let files = Files::load(&settings, &Files::default(), watch::read);
        let active = ActiveConfig::new(settings, files, shared.clone());
        Registries { active: Arc::new(ArcSwap::from_pointee(active)), shared, login: Login::Configured }
    }

    /// Returns a handle whose requests carry no credentials.
    pub(crate) fn anonymous(&self) -> Registries {
        Registries { login: Login::Anonymous, ..self.clone() }
    }

    /// Returns whether this handle is [`Self::anonymous`].
    pub(crate) fn is_anonymous(&self) -> bool {
        self.login == Login::Anonymous
    }

    /// Reloads the settings and their files when they change, until `closing` is cancelled. `file` is the
    /// configuration file. `read_settings` returns its current settings, or `None` if it is invalid.
    pub async fn reload_on_change(
        self,
        file: Option<PathBuf>,
        read_settings: impl FnMut() -> Option<UpstreamSettings>,
        closing: CancellationToken,
    ) {
        let Registries { active, shared, .. } = self;
        Reloader { active, shared, file, read_settings, is_config_invalid: false }.run(closing).await;
    }

    /// Sets the `Via` name that identifies this cluster in all later requests.
    pub fn set_via_name(&self, via: ViaName) {
        self.shared.via.store(Some(Arc::new(via)));
    }

    /// Returns the `Via` name of this cluster, if it is set.
    pub fn via_name(&self) -> Option<ViaName> {
        self.shared.via.load().as_deref().cloned()
    }

    /// Returns whether a client request came from this cluster, because an upstream points back to it. Such a
    /// request must be rejected with 508 (Loop Detected) before any upstream is contacted.
    pub fn is_own_request(&self, headers: &HeaderMap) -> bool {
        self.shared.via.load().as_ref().is_some_and(|via| via.is_in(headers))
    }

    /// Returns the record of which repositories have ever had credentials.
    pub fn credential_history(&self) -> &CredentialHistory {
        &self.shared.credential_history
    }

    /// Returns the traffic and health statistics of the upstreams.
    pub fn stats(&self) -> &stats::UpstreamStats {
        &self.shared.meter.stats
    }

    /// Returns the state of this node's access to the upstreams.
    pub fn egress(&self) -> &Egress {
        &self.shared.egress
    }

    /// Returns whether other nodes should fetch from the registry, because this one is known to be unable to.
    pub(crate) fn defers_to_peers(&self, host: &Host) -> bool {
        self.egress().fails_locally(host)
    }

    /// Returns the error of each `auth_file` that is unusable. Its previous contents are kept.
    pub fn auth_file_errors(&self) -> Vec<String> {
        self.active.load().files.credential_errors.clone()
    }

    /// Registers the metrics `trow_upstream_…`.
    pub fn register(&self, registry: &mut prometheus_client::registry::Registry) {
        self.shared.meter.register(registry);
    }

    /// Uses the credential helpers in `dir`.
    #[cfg(test)]
    fn helpers_in(&self, dir: &std::path::Path) {
        self.shared.helpers.store(Arc::new(credential_helper::CredentialHelpers::of(dir.to_owned())));
    }

    /// Returns the repository name prefixes that map to registries. They follow configuration changes.
    pub fn prefixes(&self) -> Prefixes {
        self.shared.prefixes.clone()
    }

    /// Returns the effective settings for a repository.
    pub fn rules(&self, name: &UpstreamName) -> EffectiveSettings {
        self.active.load().rules(name)
    }

    /// Returns whether a `deny` list names the repository.
    pub(crate) fn is_denylisted(&self, name: &UpstreamName) -> bool {
        self.active.load().settings.is_denylisted(name)
    }

    /// Returns whether the repository has, had or may have had credentials.
    pub(crate) fn uses_credentials(&self, name: &UpstreamName) -> bool {
        self.active.load().uses_credentials(name)
    }

    /// Returns whether the repository is private, apart from the images that its upstream serves anonymously. It is or
    /// was fetched with credentials that are not `public`.
    pub fn is_private(&self, name: &UpstreamName) -> bool {
        self.active.load().is_private(name)
    }

    /// Returns whether any upstream has, had or may have had credentials.
    pub fn had_credentials(&self) -> bool {
        self.active.load().had_credentials()
    }

    /// Resolves a manifest's digest, type and size, without fetching it if the upstream supports HEAD.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn manifest_info(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<ManifestInfo, UpstreamError> {
        let registry = self.registry(name)?;
        manifests::describe(&registry, name, reference).await
    }

    /// Returns the digest of a manifest that the upstream certainly serves.
    pub(crate) async fn served_digest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<Digest, UpstreamError> {
        let registry = self.registry(name)?;
        manifests::served_digest(&registry, name, reference).await
    }

    /// Like [`Self::manifest_info`], but fetches the manifest in the same request if the upstream has no pull limit.
    async fn manifest_info_with_body(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<ManifestInfo, UpstreamError> {
        let registry = self.registry(name)?;
        manifests::describe_with_body(&registry, name, reference).await
    }

    /// Checks that the upstream's rate limit currently allows fetching a manifest.
    ///
    /// # Errors
    /// `Unavailable` if it does not.
    pub fn check_rate_limit(&self, name: &UpstreamName) -> Result<(), UpstreamError> {
        self.registry(name)?.check_rate_limit()
    }

    /// Returns whether a download would have to queue because of `upstream.rate` or `upstream.concurrency`.
    pub(crate) fn is_busy(&self, name: &UpstreamName) -> bool {
        self.registry(name).is_ok_and(|registry| registry.limiter.is_busy())
    }

    /// Waits until a request has to queue because of `upstream.concurrency`.
    pub(crate) async fn until_contended(&self, name: &UpstreamName) {
        match self.registry(name) {
            Ok(registry) => registry.limiter.until_contended().await,
            Err(_) => std::future::pending().await,
        }
    }

    /// Fetches a manifest and checks its digest.
    ///
    /// # Errors
    /// See [`UpstreamError`]; `Bad` if it is larger than 4 MiB or has another digest.
    pub async fn manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<Manifest, UpstreamError> {
        let registry = self.registry(name)?;
        manifests::fetch(&registry, name, reference).await
    }

    /// Streams a blob from offset `from`. The data is not verified.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn blob(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        from: u64,
    ) -> Result<BlobStream, UpstreamError> {
        self.blob_range(name, digest, from, None).await
    }

    /// Like [`Self::blob`], but the stream may end at offset `end`, which must be above `from`.
    pub(crate) async fn blob_range(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        from: u64,
        end: Option<u64>,
    ) -> Result<BlobStream, UpstreamError> {
        let registry = self.registry(name)?;
        blobs::open(&registry, name, digest, from, end).await
    }

    /// Returns the size of a blob in bytes.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn blob_size(&self, name: &UpstreamName, digest: &Digest) -> Result<u64, UpstreamError> {
        let registry = self.registry(name)?;
        blobs::size(&registry, name, digest).await
    }

    /// Lists up to `n` tags after `last`, or one upstream page if `n` is not set.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn tags(
        &self,
        name: &UpstreamName,
        n: Option<usize>,
        last: Option<&str>,
    ) -> Result<ListPage, UpstreamError> {
        let registry = self.registry(name)?;
        lists::tags::list(&registry, name, n, last).await
    }

    /// Lists the referrers of a manifest, continuing from the cursor `last` of an earlier response.
    ///
    /// # Errors
    /// See [`UpstreamError`]. Also returns `NotFound` if the upstream has no referrers API.
    pub async fn referrers(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
        last: Option<&str>,
    ) -> Result<ListPage, UpstreamError> {
        let registry = self.registry(name)?;
        lists::referrers::list(&registry, name, subject, artifact_type, last).await
    }

    /// Returns the registry for a repository, if the settings allow requests to it.
    fn registry(&self, name: &UpstreamName) -> Result<Arc<Registry>, UpstreamError> {
        self.active.load().registry(name, self.login)
    }
}
