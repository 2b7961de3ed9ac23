//! The access rules in effect on this node. They come from the locally applied metadata and need no quorum.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use trow_api_policy::access::{
    AccessPolicy, AccessRules, AnonymousLimits, PrivateRepos, ScanWorker, defaults,
};
use trow_raft_consensus::Metadata;
use trow_raft_state::{AccessVersions, StateError, View};
use trow_raft_types::{Digest, RepoName};

/// A handle to the access rules in effect. Cheap to clone and to query.
#[derive(Clone)]
pub struct CurrentRules(Arc<Inner>);

struct Inner {
    metadata: Metadata,
    applied: watch::Receiver<u64>,
    limits: AnonymousLimits,
    /// The limits until the cluster has safe defaults.
    earlier_limits: AnonymousLimits,
    private_repos: PrivateRepos,
    cached: RwLock<CachedRules>,
    /// Held while reading the metadata store, so that each policy is parsed only once.
    reload_lock: Mutex<()>,
}

#[derive(Clone)]
struct CachedRules {
    /// The applied index at which these rules were last known to be current.
    applied: Option<u64>,
    versions: AccessVersions,
    rules: Arc<AccessRules>,
}

impl CurrentRules {
    /// Creates a handle that follows this node's metadata and settings. `earlier_limits` apply until the cluster has safe
    /// defaults.
    pub fn new(
        metadata: Metadata,
        limits: AnonymousLimits,
        earlier_limits: AnonymousLimits,
        scan_worker: Option<ScanWorker>,
    ) -> CurrentRules {
        let private_repos = PrivateRepos::default();
        let rules = Arc::new(
            AccessRules::from_settings(limits)
                .with_scan_worker(scan_worker)
                .with_private_repos(private_repos.clone()),
        );
        let known = RwLock::new(CachedRules { applied: None, versions: AccessVersions::default(), rules });
        let applied = metadata.applied();
        CurrentRules(Arc::new(Inner {
            metadata,
            applied,
            limits,
            earlier_limits,
            private_repos,
            cached: known,
            reload_lock: Mutex::default(),
        }))
    }

    /// Returns the current rules.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn get(&self) -> Result<Arc<AccessRules>, StateError> {
        Ok(self.with_versions()?.0)
    }

    /// Returns whether every caller who can pull from `asked` can already pull the blob, either from `origin` or
    /// from a repository that links it. `is_public` is whether an upstream serves the blob to anyone.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn may_share(
        &self,
        asked: &RepoName,
        origin: Option<&RepoName>,
        blob: &Digest,
        is_public: bool,
    ) -> Result<bool, StateError> {
        let rules = self.get()?;
        let rules_suffice = is_public || !self.has_narrower_callers();
        let is_open_to_them =
            |other: &RepoName| other == asked || rules_suffice && rules.readers_may_also_pull(asked, other);
        Ok(rules.revision().is_none()
            || origin.is_some_and(is_open_to_them)
            || self.0.metadata.local().repos_of(blob)?.iter().any(is_open_to_them))
    }

    /// Returns whether a caller could be limited to any single repository, whatever the rules say. Personal access
    /// tokens can. Assumes so if the metadata store cannot be read.
    pub fn has_narrower_callers(&self) -> bool {
        !self.get().is_ok_and(|rules| rules.login_provider().is_none())
    }

    /// Returns the upstream repositories that may have private images, so that the cache can define them.
    pub fn private_repos(&self) -> &PrivateRepos {
        &self.0.private_repos
    }

    /// Returns the limits on anonymous callers that are in effect.
    pub fn limits(&self) -> AnonymousLimits {
        self.get().map_or(self.0.limits, |rules| rules.limits())
    }

    /// Returns the text of the default policy, which applies until a policy is set.
    pub fn default_text(&self) -> String {
        match self.with_versions().is_ok_and(|(_, versions)| versions.has_earlier_defaults) {
            true => defaults::earlier_text(self.0.earlier_limits),
            false => defaults::text(self.0.limits),
        }
    }

    pub(crate) fn with_versions(&self) -> Result<(Arc<AccessRules>, AccessVersions), StateError> {
        let CachedRules { rules, versions, .. } = match self.cached() {
            known if known.applied == Some(*self.0.applied.borrow()) => known,
            _ => self.reload()?,
        };
        Ok((rules, versions))
    }

    fn cached(&self) -> CachedRules {
        self.0.cached.read().clone()
    }

    fn reload(&self) -> Result<CachedRules, StateError> {
        let _reading = self.0.reload_lock.lock();
        // Read the index first, so that the view is at least as recent as the index.
        let applied = Some(*self.0.applied.borrow());
        let (view, before) = (self.0.metadata.local(), self.cached());
        let versions = view.access_versions()?;
        let inputs = |it: AccessVersions| (it.document, it.roles, it.has_earlier_defaults);
        let rules = match inputs(versions) == inputs(before.versions) {
            true => before.rules,
            false => {
                let rules = self.read(&view, versions)?.with_private_repos(self.0.private_repos.clone());
                Arc::new(rules.with_scan_worker(before.rules.scan_worker().cloned()))
            }
        };
        let known = CachedRules { applied, versions, rules };
        *self.0.cached.write() = known.clone();
        Ok(known)
    }

    fn read(&self, view: &View, versions: AccessVersions) -> Result<AccessRules, StateError> {
        let AccessVersions { has_earlier_defaults, is_kept, .. } = versions;
        let limits = if has_earlier_defaults { self.0.earlier_limits } else { self.0.limits };
        let Some(row) = view.access()? else {
            let build = if has_earlier_defaults {
                AccessRules::from_earlier_settings
            } else {
                AccessRules::from_settings
            };
            return Ok(build(limits));
        };
        let policy =
            AccessPolicy::parse(&String::from_utf8_lossy(&row.document)).unwrap_or_else(|mistakes| {
                tracing::error!(?mistakes, "failed to parse access policy, only the admin token is accepted");
                AccessPolicy::default()
            });
        let roles = view.roles()?.and_then(|roles| serde_json::from_slice(&roles.document).ok());
        let rules = AccessRules::new(policy, row.revision, roles.unwrap_or_default(), limits);
        Ok(match has_earlier_defaults {
            true => rules.with_earlier_defaults(),
            false if is_kept => rules.marked_default(),
            false => rules,
        })
    }
}
