//! Keeps private blobs from being served under public names.
//!
//! A repository is *private* if it is fetched with credentials, and only logged-in users may pull from it. An
//! attacker who knows the digest and size of a private blob could list it in a manifest on a public registry,
//! and pull it under that name.
//!
//! So each cached blob has an *origin*: the repository that it was fetched from, a public one if there are
//! several. A blob is served under a public name only if its origin is public. For that, a public upstream
//! must have sent every byte; its claim to have the blob is not enough.
//!
//! Blobs that were pushed here count as private. So do cached blobs of unknown origin, unless no upstream
//! ever had credentials. Callers are authenticated by the API, not here.
//!
//! The same trick would work under a private name, for somebody whom the access document keeps from the blob's own
//! repository. So a private blob is served under a private name only if its origin is in the same registry, which
//! has checked that repository's manifests, or if all who may pull that name may pull the blob anyway.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use trow_api::proxy::UpstreamName;
use trow_raft::{Digest, RepoName};

use crate::blobs::store::Store;
use crate::proxy::upstream::Registries;

/// How many origins of blobs in memory are remembered.
const HEARD_MAX: usize = 16 << 10;

/// Whether all who may pull the repository may pull the blob anyway: from its origin, if it has one, or from a
/// repository that it was pushed to.
pub type MayShare = Arc<dyn Fn(&RepoName, Option<&RepoName>, &Digest) -> bool + Send + Sync>;

/// Where the blobs that are here came from. Cheap to clone; clones are the same.
#[derive(Clone)]
pub(super) struct Origins {
    store: Store,
    registries: Registries,
    may_share: MayShare,
    /// The origins of small blobs from other nodes, which are only in memory. An entry may outlive its blob.
    heard: Arc<Mutex<HashMap<Digest, RepoName>>>,
}

impl Origins {
    /// Of the files in this store.
    pub(super) fn new(store: Store, registries: Registries, may_share: MayShare) -> Origins {
        Origins { store, registries, may_share, heard: Arc::default() }
    }

    /// Whether the local copy may be served under this name. The caller has checked that the repository has
    /// the blob.
    pub(super) fn may_give(&self, name: &UpstreamName, digest: &Digest) -> bool {
        let origin = self.of(digest);
        // A blob that has no origin and is not cached was pushed here, to a repository that may have been deleted since.
        let is_for_everybody =
            self.is_public(origin.as_ref()) && (origin.is_some() || self.store.cached().contains(digest));
        let is_of_same_registry =
            || origin.as_ref().is_some_and(|it| it.as_str().starts_with(&name.host().stored_prefix()));
        is_for_everybody
            || self.registries.needs_user(name)
                && (is_of_same_registry() || (self.may_share)(name.as_stored(), origin.as_ref(), digest))
    }

    /// The origin of the local copy, if it is known.
    pub(super) fn of(&self, digest: &Digest) -> Option<RepoName> {
        self.store.cached().origin(digest).or_else(|| self.heard().get(digest).cloned())
    }

    /// The origin to store for bytes fetched from `new`. An existing public origin is kept.
    pub(super) fn better(&self, digest: &Digest, new: Option<RepoName>) -> Option<RepoName> {
        self.of(digest).filter(|old| self.is_public(Some(old))).or(new)
    }

    /// Remembers the origin reported by a node that sent the whole blob.
    pub(super) fn heard_of(&self, digest: &Digest, origin: RepoName) {
        let mut heard = self.heard();
        if heard.len() >= HEARD_MAX && !heard.contains_key(digest) {
            // Other nodes say it again.
            heard.clear();
        }
        heard.insert(*digest, origin);
    }

    /// Whether the origin is known to be private.
    pub(super) fn needs_user(&self, origin: Option<&RepoName>) -> bool {
        origin.and_then(UpstreamName::of_stored).is_some_and(|name| self.registries.needs_user(&name))
    }

    /// Whether bytes of this origin may be served to everybody.
    fn is_public(&self, origin: Option<&RepoName>) -> bool {
        match origin.and_then(UpstreamName::of_stored) {
            Some(name) => !self.registries.needs_user(&name),
            None => !self.registries.had_logins(),
        }
    }

    fn heard(&self) -> MutexGuard<'_, HashMap<Digest, RepoName>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
