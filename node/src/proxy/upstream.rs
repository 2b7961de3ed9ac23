//! The HTTP client for other registries.
//!
//! It only reads from them, and only the repositories that the settings allow, at addresses that they allow. It returns
//! what the registries send: `cache` keeps it, verifies blobs, and decides who may have it.
//!
//! A request goes from [`Registries`] by way of the current settings (`active_config.rs`) to one `registry.rs`, which
//! waits for its turn (`budget.rs`), authenticates (`tokens.rs`) and sends (`transport.rs`).

mod active_config;
mod address;
mod blobs;
mod body;
mod budget;
mod challenge;
mod clients;
mod credential_helper;
pub mod credentials;
mod dns;
mod error;
mod files;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod limit_headers;
mod lists;
mod login_history;
mod manifests;
mod meter;
mod pages;
mod proxies;
mod registry;
mod reload;
mod settings;
mod shared;
pub mod tally;
#[cfg(test)]
mod tests;
mod token_service;
mod tokens;
mod transport;
mod via;

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::HeaderMap;
use tokio_util::sync::CancellationToken;
use trow_api_spec::{Prefixes, UpstreamName};
use trow_raft_types::{Digest, Reference};

pub use blobs::BlobStream;
pub use dns::{Lookup, System};
pub use error::UpstreamError;
pub use lists::ListPage;
pub use login_history::LoginHistory;
pub use manifests::{Manifest, ManifestInfo};
pub use pages::last_entry;
pub use proxies::Proxies;
pub use settings::{HostSettings, Repositories, Rules, UpstreamSettings};
pub use via::ViaName;

use crate::watch;
use active_config::ActiveConfig;
use files::Files;
use registry::Registry;
use reload::Reloader;
use shared::Shared;

/// The upstream registries, as they are configured now. Cheap to clone; clones are the same.
#[derive(Clone)]
pub struct Registries {
    active: Arc<ArcSwap<ActiveConfig>>,
    shared: Arc<Shared>,
}

/// Logs what is wrong with the files that `settings` name, as a start does.
pub fn warn_of_files(settings: &UpstreamSettings) {
    drop(Files::load(settings, &Files::default(), watch::read));
}

impl Registries {
    /// With the machine's resolver, and the proxies that the environment variables name.
    pub fn new(settings: UpstreamSettings) -> Registries {
        Registries::with(settings, Arc::new(System), Proxies::of_process())
    }

    /// With another resolver and other proxies.
    pub fn with(settings: UpstreamSettings, lookup: Arc<dyn Lookup>, proxies: Proxies) -> Registries {
        // The program has done this already, but not a test of this part alone.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let shared = Arc::new(Shared::new(lookup, proxies));
        let files = Files::load(&settings, &Files::default(), watch::read);
        let active = ActiveConfig::new(settings, files, shared.clone());
        Registries { active: Arc::new(ArcSwap::from_pointee(active)), shared }
    }

    /// Reads the settings and their files again when they change, until `closing`. `file` is that of the configuration,
    /// and `read_settings` gives what it says now, or None if it is not valid.
    pub async fn reload_on_change(
        self,
        file: Option<PathBuf>,
        read_settings: impl FnMut() -> Option<UpstreamSettings>,
        closing: CancellationToken,
    ) {
        let Registries { active, shared } = self;
        Reloader { active, shared, file, read_settings, is_behind: false }.run(closing).await;
    }

    /// Marks all requests from now on as this cluster's.
    pub fn mark_requests(&self, via: ViaName) {
        self.shared.via.store(Some(Arc::new(via)));
    }

    /// Whether a client's request was made by this cluster, because an upstream leads back to it. Such a request must
    /// be refused with 508 (Loop Detected) before any upstream is asked.
    pub fn is_own_request(&self, headers: &HeaderMap) -> bool {
        self.shared.via.load().as_ref().is_some_and(|via| via.is_in(headers))
    }

    /// For which repositories there ever were credentials.
    pub fn login_history(&self) -> &LoginHistory {
        &self.shared.logins
    }

    /// What was fetched and given out, and how the registries answered.
    pub fn tally(&self) -> &tally::Tally {
        &self.shared.meter.tally
    }

    /// Registers the metrics `trow_upstream_…`.
    pub fn register(&self, registry: &mut prometheus_client::registry::Registry) {
        self.shared.meter.register(registry);
    }

    /// Uses the credential helpers of a directory.
    #[cfg(test)]
    fn helpers_in(&self, dir: &std::path::Path) {
        self.shared.helpers.store(Arc::new(credential_helper::CredentialHelpers::of(dir.to_owned())));
    }

    /// The first components of repository names that stand for registries. They change with the settings.
    pub fn prefixes(&self) -> Prefixes {
        self.shared.prefixes.clone()
    }

    /// What the settings say about a repository.
    pub fn rules(&self, name: &UpstreamName) -> Rules {
        self.active.load().rules(name)
    }

    /// Whether the repository is private: it is, or was, fetched with credentials that are not `public`.
    pub fn needs_user(&self, name: &UpstreamName) -> bool {
        self.active.load().needs_user(name)
    }

    /// Whether there are, were or may have been credentials for any upstream.
    pub fn had_logins(&self) -> bool {
        self.active.load().had_logins()
    }

    /// Asks what a manifest is, without fetching it if the upstream answers HEAD.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn describe(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<ManifestInfo, UpstreamError> {
        let registry = self.registry(name)?;
        manifests::describe(&registry, name, reference).await
    }

    /// Whether a manifest may be fetched now, as far as the upstream's rate limit goes.
    ///
    /// # Errors
    /// `Unavailable` if it may not.
    pub fn may_fetch(&self, name: &UpstreamName) -> Result<(), UpstreamError> {
        self.registry(name)?.may_fetch()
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

    /// The bytes of a blob from offset `from` on. They are not verified.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn blob(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        from: u64,
    ) -> Result<BlobStream, UpstreamError> {
        let registry = self.registry(name)?;
        blobs::open(&registry, name, digest, from).await
    }

    /// The size of a blob in bytes.
    ///
    /// # Errors
    /// See [`UpstreamError`].
    pub async fn blob_size(&self, name: &UpstreamName, digest: &Digest) -> Result<u64, UpstreamError> {
        let registry = self.registry(name)?;
        blobs::size(&registry, name, digest).await
    }

    /// The tags after `last`: `n` of them if there are so many, or those of one page without `n`.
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

    /// The referrers of a manifest, from `last` on if an earlier answer said so.
    ///
    /// # Errors
    /// See [`UpstreamError`]; `NotFound` also if the upstream has no such lists.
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

    /// The registry of a repository, if the settings allow to ask it.
    fn registry(&self, name: &UpstreamName) -> Result<Arc<Registry>, UpstreamError> {
        self.active.load().registry(name)
    }
}
