//! The public content of repositories that are fetched with credentials.
//!
//! Such a repository is private, except for the manifests that are marked as public, and the blobs that they list. A
//! manifest gets the mark only if its upstream has served it without credentials. [`super::anonymous_check`] finds that
//! out. The marks are in the metadata store, so they hold during an outage of the upstream.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use quick_cache::sync::Cache;
use tokio::time::timeout;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_blobs::peers::wire::Fault;
use trow_raft_state::{Page, Stamp, StateError, View};
use trow_raft_types::command::SAFE_DEFAULTS_LEVEL;
use trow_raft_types::{Digest, RepoName, Visibility};

use super::credential_sync::check_peer_access;
use crate::upstream::Registries;

/// The number of repositories whose marks are kept in memory.
const REPOS_MAX: usize = 4096;
/// How long a request waits for this node to apply the marks that other nodes have applied.
const CATCH_UP: Duration = Duration::from_secs(2);

/// Tells which cached content needs no login. An unreadable metadata store has no marks. Clones share the same state.
#[derive(Clone)]
pub struct PublicContent {
    registries: Registries,
    state: ClusterState,
    known: Arc<Cache<RepoName, (Stamp, Arc<RepoMarks>)>>,
}

/// The public content of one repository.
#[derive(Default)]
struct RepoMarks {
    manifests: HashSet<Digest>,
    blobs: HashSet<Digest>,
    has_private: bool,
}

impl PublicContent {
    /// Creates a reader for the marks in `state`.
    pub fn new(registries: Registries, state: ClusterState) -> PublicContent {
        PublicContent { registries, state, known: Arc::new(Cache::new(REPOS_MAX)) }
    }

    /// Returns whether the marks decide what clients without permission for private images get from the repository.
    pub fn applies(&self, name: &UpstreamName) -> bool {
        self.registries.is_private(name) && self.view().is_some()
    }

    /// Returns whether a new manifest of the repository is public only if an anonymous request confirms that. This
    /// includes a registry with `public = true`, whose public images then outlast that setting.
    pub fn needs_check(&self, name: &UpstreamName) -> bool {
        self.registries.uses_credentials(name) && self.view().is_some()
    }

    /// Checks a request from another node. `for_user` means that it knows that the repository is private, and has
    /// authorized its client. Returns whether only public content may be sent.
    ///
    /// # Errors
    /// Fails if nothing may be sent.
    pub fn check_peer(&self, name: &UpstreamName, for_user: bool) -> Result<bool, Fault> {
        if !for_user && self.applies(name) && self.registries.credential_history().is_complete() {
            return Ok(true);
        }
        check_peer_access(&self.registries, name, for_user).map(|()| false)
    }

    /// Returns whether any manifest of the repository is marked.
    pub fn has_marks(&self, name: &UpstreamName) -> bool {
        !self.marks(name).manifests.is_empty()
    }

    /// Returns whether the repository has private content, or none that is known to be public.
    pub fn has_private(&self, name: &UpstreamName) -> bool {
        self.is_private_unless(name, |marks| !marks.has_private && !marks.manifests.is_empty())
    }

    /// Returns whether the manifest requires a login under this name.
    pub fn is_private_manifest(&self, name: &UpstreamName, digest: &Digest) -> bool {
        self.is_private_unless(name, |marks| marks.manifests.contains(digest))
    }

    /// Returns whether the blob requires a login under this name.
    pub fn is_private_blob(&self, name: &UpstreamName, digest: &Digest) -> bool {
        self.is_private_unless(name, |marks| marks.blobs.contains(digest))
    }

    /// Checks that the blob needs no login. Its manifest may just have been marked through another node.
    ///
    /// # Errors
    /// `LoginNeeded` if the blob is private, and `Unavailable` if this node cannot tell.
    pub async fn check_blob(&self, name: &UpstreamName, digest: &Digest) -> Result<(), PullError> {
        if !self.is_private_blob(name, digest) {
            return Ok(());
        }
        let is_current = matches!(timeout(CATCH_UP, self.state.confirmed()).await, Ok(Ok(_)));
        match self.is_private_blob(name, digest) {
            false => Ok(()),
            true if is_current => Err(PullError::LoginNeeded),
            true => {
                let why = "no quorum confirms whether the blob is public".to_owned();
                Err(PullError::Unavailable { why, retry: CATCH_UP })
            }
        }
    }

    fn is_private_unless(&self, name: &UpstreamName, is_marked: impl FnOnce(&RepoMarks) -> bool) -> bool {
        self.registries.is_private(name) && !is_marked(&self.marks(name))
    }

    /// Returns the metadata, once every node honors the marks.
    pub(super) fn view(&self) -> Option<View> {
        self.state.view().ok().filter(|view| view.level().is_ok_and(|level| level >= SAFE_DEFAULTS_LEVEL))
    }

    fn marks(&self, name: &UpstreamName) -> Arc<RepoMarks> {
        let repo = name.as_stored();
        if let Some((_, marks)) = self.known.get(repo).filter(|(stamp, _)| stamp.is_valid()) {
            return marks;
        }
        let Some(Ok((stamp, marks))) = self.view().map(|view| read(&view, repo)) else {
            return Arc::default();
        };
        self.known.insert(repo.clone(), (stamp, marks.clone()));
        marks
    }
}

fn read(view: &View, repo: &RepoName) -> Result<(Stamp, Arc<RepoMarks>), StateError> {
    let mut marks = RepoMarks::default();
    for row in Page::all(|from| view.manifests_of(repo, from)) {
        let (digest, row) = row?;
        if row.marks.visibility == Some(Visibility::Public) {
            marks.manifests.insert(digest);
            marks.blobs.extend(row.referenced_blobs());
        } else {
            marks.has_private = true;
        }
    }
    Ok((view.stamp_of_repo(repo)?, Arc::new(marks)))
}
