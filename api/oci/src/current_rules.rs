//! The rules that are in force on this node: those of the metadata as it is applied here, with or without a quorum.

use std::sync::{Arc, Mutex, PoisonError, RwLock};

use tokio::sync::watch;
use trow_api_policy::access::{AccessDocument, AccessRules, AnonymousLimits};
use trow_raft_consensus::Metadata;
use trow_raft_state::{AccessVersions, StateError};
use trow_raft_types::{Digest, RepoName};

/// The rules that are in force. Cheap to clone and to ask.
#[derive(Clone)]
pub struct CurrentRules(Arc<Inner>);

struct Inner {
    metadata: Metadata,
    applied: watch::Receiver<u64>,
    limits: AnonymousLimits,
    known: RwLock<Known>,
    /// Held while the state is read, so that a document is parsed once.
    reading: Mutex<()>,
}

#[derive(Clone)]
struct Known {
    /// The log index as of which this is right.
    applied: Option<u64>,
    versions: AccessVersions,
    rules: Arc<AccessRules>,
}

impl CurrentRules {
    /// By this node's metadata and settings.
    pub fn new(metadata: Metadata, limits: AnonymousLimits) -> CurrentRules {
        let rules = Arc::new(AccessRules::of_settings(limits));
        let known = RwLock::new(Known { applied: None, versions: AccessVersions::default(), rules });
        let applied = metadata.applied();
        CurrentRules(Arc::new(Inner { metadata, applied, limits, known, reading: Mutex::default() }))
    }

    /// The rules now.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn get(&self) -> Result<Arc<AccessRules>, StateError> {
        Ok(self.with_versions()?.0)
    }

    /// Whether all who may pull from `asked` may pull the blob anyway: from `origin`, or from a repository that links it.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn may_share(
        &self,
        asked: &RepoName,
        origin: Option<&RepoName>,
        blob: &Digest,
    ) -> Result<bool, StateError> {
        let rules = self.get()?;
        let is_open_to_them = |other: &RepoName| rules.readers_may_also_pull(asked, other);
        Ok(rules.revision().is_none()
            || origin.is_some_and(is_open_to_them)
            || self.0.metadata.local().repos_of(blob)?.iter().any(is_open_to_them))
    }

    /// What the settings let callers without a name do.
    pub fn limits(&self) -> AnonymousLimits {
        self.0.limits
    }

    /// The text of the document that holds until one is set.
    pub fn default_text(&self) -> String {
        AccessRules::default_text(self.0.limits)
    }

    pub(crate) fn with_versions(&self) -> Result<(Arc<AccessRules>, AccessVersions), StateError> {
        let Known { rules, versions, .. } = match self.known() {
            known if known.applied == Some(*self.0.applied.borrow()) => known,
            _ => self.read()?,
        };
        Ok((rules, versions))
    }

    fn known(&self) -> Known {
        self.0.known.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn read(&self) -> Result<Known, StateError> {
        let _reading = self.0.reading.lock().unwrap_or_else(PoisonError::into_inner);
        // The index first: the view is then at least as new.
        let applied = Some(*self.0.applied.borrow());
        let (view, before) = (self.0.metadata.local(), self.known());
        let versions = view.access_versions()?;
        let is_same =
            (versions.document, versions.roles) == (before.versions.document, before.versions.roles);
        let row = if is_same { None } else { view.access()? };
        let rules = row.map_or(Ok(before.rules), |row| {
            let document =
                AccessDocument::parse(&String::from_utf8_lossy(&row.document)).unwrap_or_else(|mistakes| {
                    tracing::error!(
                        ?mistakes,
                        "failed to parse access policy, only the admin token is accepted"
                    );
                    AccessDocument::default()
                });
            let roles = view.roles()?.and_then(|roles| serde_json::from_slice(&roles.document).ok());
            Ok::<_, StateError>(Arc::new(AccessRules::new(
                document,
                row.revision,
                roles.unwrap_or_default(),
                self.0.limits,
            )))
        })?;
        let known = Known { applied, versions, rules };
        *self.0.known.write().unwrap_or_else(PoisonError::into_inner) = known.clone();
        Ok(known)
    }
}
