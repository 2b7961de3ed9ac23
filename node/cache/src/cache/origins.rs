//! Prevents private blobs from being served under public names.
//!
//! A blob is *private* in a repository that is fetched with credentials, unless a [public](super::public) manifest
//! there lists it.
//! An attacker who knows the digest and size of a private blob could list it in a manifest on a public
//! registry, and pull it under that name.
//!
//! Each cached blob therefore has an *origin*: the repository that it was fetched from, preferably a public
//! one. A blob is served under a public name only if its origin is public. For that, a public upstream must
//! have sent every byte. Claiming to have the blob is not enough. The origin of a pushed blob that is kept for a private
//! image is the repository that it was pushed to.
//!
//! Pushed blobs count as private. So do cached blobs of unknown origin, unless no upstream has ever had
//! credentials. The API, not this module, authenticates callers.
//!
//! The same attack would work for a user whom the access policy denies the blob's own repository. With an
//! access policy, a blob is therefore served under another name only if everyone who may pull that name may
//! pull the blob anyway, or if that repository's upstream has also sent every byte.
//! A personal access token can be limited to one repository, so with single sign-on, only the latter applies to
//! private blobs.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_spec::UpstreamName;
use trow_blobs::store::Store;
use trow_raft_types::{Digest, RepoName};

use super::local_blobs::BlobRequest;
use super::public::PublicContent;
use crate::upstream::Registries;

/// The maximum number of entries in each in-memory origin table.
const ENTRIES_MAX: usize = 16 << 10;
/// The extra origin of a blob that has been public. No repository can have this name.
static PUBLIC: LazyLock<RepoName> = LazyLock::new(|| "f/public".parse().expect("this is a valid name"));

/// The origins of this node's blobs. Clones share the same state.
#[derive(Clone)]
pub(super) struct Origins {
    store: Store,
    registries: Registries,
    pub(super) public: PublicContent,
    /// None only in tests that run without consensus.
    rules: Option<CurrentRules>,
    /// Repositories other than the origin whose upstream has sent a blob. For replicas, the store also persists them.
    extra_origins: Arc<Mutex<HashSet<(Digest, RepoName)>>>,
    /// The origins of small blobs from other nodes, which are only in memory. An entry may outlive its blob.
    reported: Arc<Mutex<HashMap<Digest, RepoName>>>,
}

impl Origins {
    /// Creates the tracker for the blobs in `store`.
    pub(super) fn new(
        store: Store,
        registries: Registries,
        public: PublicContent,
        rules: Option<CurrentRules>,
    ) -> Origins {
        Origins { store, registries, public, rules, extra_origins: Arc::default(), reported: Arc::default() }
    }

    /// Returns whether the local replica may be served under `name`, to everyone who may request it. The caller must
    /// have checked that the repository has the blob.
    pub(super) fn may_serve(&self, name: &UpstreamName, digest: &Digest) -> bool {
        self.allows(name, digest, self.public.is_private_blob(name, digest), || self.get(digest))
    }

    /// Like [`Origins::may_serve`], for the caller of `request`.
    pub(super) fn may_read(&self, request: &BlobRequest) -> bool {
        self.allows(&request.name, &request.digest, request.for_user, || self.get(&request.digest))
    }

    /// Like [`Origins::may_read`], for a copy in the read cache that came from `origin`.
    pub(super) fn may_read_copy(&self, request: &BlobRequest, origin: Option<RepoName>) -> bool {
        self.allows(&request.name, &request.digest, request.for_user, || origin)
    }

    fn allows(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        for_user: bool,
        origin: impl FnOnce() -> Option<RepoName>,
    ) -> bool {
        let needs_user = for_user && self.registries.is_private(name);
        let by_document =
            self.rules.as_ref().filter(|rules| !rules.get().is_ok_and(|rules| rules.revision().is_none()));
        // The origin is irrelevant in this case, so avoid reading it from disk.
        if needs_user && by_document.is_none() {
            return true;
        }
        let origin = origin();
        // A blob without an origin that is not a cache entry was pushed, possibly to a since deleted repository.
        let is_for_everybody = self.is_public(origin.as_ref(), digest)
            && (origin.is_some() || self.store.cached().contains(digest));
        let rules_allow = |rules: &CurrentRules| {
            rules.may_share(name.as_stored(), origin.as_ref(), digest, is_for_everybody).unwrap_or(false)
                || self.extra_origins.lock().contains(&(*digest, name.as_stored().clone()))
                || self.store.cached().has_extra_origin(digest, name.as_stored())
        };
        (is_for_everybody || needs_user) && by_document.is_none_or(rules_allow)
    }

    /// Returns whether the access policy denies anyone access to this repository, or a token could lack access to
    /// its private content.
    pub(super) fn is_restricted(&self, name: &UpstreamName) -> bool {
        let restricts = |rules: &CurrentRules| {
            !rules.get().is_ok_and(|rules| rules.lets_anyone_pull(name.as_stored()))
                || rules.has_narrower_callers() && self.registries.is_private(name)
        };
        self.rules.as_ref().is_some_and(restricts)
    }

    /// Records that the whole blob was received for `repo`, from its upstream or from a node allowed to serve it.
    pub(super) fn record_fetch(&self, digest: &Digest, repo: &RepoName) {
        self.record_extra(digest, self.get(digest), repo);
    }

    /// Makes [`Origins::record_fetch`] last beyond a restart, once the blob is stored. `before` was its origin until then.
    pub(super) fn record_stored(&self, digest: &Digest, before: Option<RepoName>, repo: &RepoName) {
        if let Some(before) = before.filter(|before| before != repo) {
            [&before, repo].into_iter().for_each(|it| self.store.cached().add_extra_origin(digest, it));
        }
    }

    /// Records that the read cache received the whole blob for `repo`, from nodes that reported `origin`. Returns
    /// the origin to store with the copy.
    pub(super) fn record_copy(
        &self,
        digest: &Digest,
        repo: &RepoName,
        origin: Option<RepoName>,
    ) -> Option<RepoName> {
        let before = self.store.copies().origin(digest);
        self.record_extra(digest, before.clone(), repo);
        before.filter(|before| self.is_public(Some(before), digest)).or(origin)
    }

    fn record_extra(&self, digest: &Digest, before: Option<RepoName>, repo: &RepoName) {
        let Some(before) = before.filter(|before| before != repo) else { return };
        let mut also_from = self.extra_origins.lock();
        if also_from.len() >= ENTRIES_MAX {
            also_from.clear();
        }
        // Either of the two may be the origin from now on.
        also_from.extend([(*digest, before), (*digest, repo.clone())]);
    }

    /// Returns the origin of the local replica, if known.
    pub(super) fn get(&self, digest: &Digest) -> Option<RepoName> {
        self.store.cached().origin(digest).or_else(|| self.reported.lock().get(digest).cloned())
    }

    /// Returns the origin to store for data fetched from `new`. An existing public origin takes precedence.
    pub(super) fn preferred(&self, digest: &Digest, new: Option<RepoName>) -> Option<RepoName> {
        self.get(digest).filter(|old| self.is_public(Some(old), digest)).or(new)
    }

    /// Remembers the origin reported by a node that sent the whole blob.
    pub(super) fn record_reported(&self, digest: &Digest, origin: RepoName) {
        let mut heard = self.reported.lock();
        if heard.len() >= ENTRIES_MAX && !heard.contains_key(digest) {
            // Other nodes will report these origins again.
            heard.clear();
        }
        heard.insert(*digest, origin);
    }

    /// Returns whether the origin is known to be private.
    pub(super) fn is_private(&self, origin: Option<&RepoName>) -> bool {
        origin.and_then(UpstreamName::from_stored).is_some_and(|name| self.registries.is_private(&name))
    }

    /// Returns whether the blob may be served to anyone if it has this origin.
    fn is_public(&self, origin: Option<&RepoName>, digest: &Digest) -> bool {
        let Some(name) = origin.and_then(UpstreamName::from_stored) else {
            return !self.registries.had_credentials();
        };
        if !self.registries.is_private(&name) || self.store.cached().has_extra_origin(digest, &PUBLIC) {
            return true;
        }
        // Other public images may share the blob, and outlive the origin's manifest.
        let is_public = !self.public.is_private_blob(&name, digest);
        if is_public && self.store.cached().contains(digest) {
            self.store.cached().add_extra_origin(digest, &PUBLIC);
        }
        is_public
    }
}
