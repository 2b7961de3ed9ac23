//! Looks up the age of an upstream image, and chooses the digest of a tag for a namespace's minimum.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};
use trow_api_oci::cooldown::{Consumer, Kept, Releases, Resolved, Tenant, millis};
use trow_api_oci::records::Record as _;
use trow_api_oci::upstreams::PullError;
use trow_api_policy::image_policy::{Policy, Presence, ReleaseAge, Scope};
use trow_api_spec::image::imported;
use trow_api_spec::{Repository, UpstreamName};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Reference, Tag, clock};

use super::{FactSources, name_too_long};
use crate::evaluator::ReviewContext;
use crate::image_names::ResolvedImage;
use crate::replication::state_failure;

/// How long a review waits for this node to apply the records that another node has just committed.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);
/// How long the choice of a digest waits for the upstream, and for each later question. Recorded digests need no response.
const PULL_WAIT: Duration = Duration::from_millis(2500);
const LOOKUP_WAIT: Duration = Duration::from_millis(750);
/// The maximum number of digests that are skipped because they cannot be pulled.
const SKIPPED_MAX: usize = 2;

/// The digest that mutation adds to a tag.
pub(crate) struct Pin {
    pub(crate) digest: Digest,
    /// Why it may not be the tag's current digest.
    pub(crate) warning: Option<&'static str>,
}

impl FactSources {
    /// Reads the records of a repository.
    pub(crate) fn releases<T>(
        &self,
        name: &UpstreamName,
        read: impl FnOnce(Releases<'_>) -> Result<T, StateError>,
    ) -> Result<T, String> {
        read(Releases { view: &self.metadata.local(), name, now: clock::now() }).map_err(state_failure)
    }

    /// Returns the age of the manifest that a pull would return, or `None` if there is none. It asks the upstream to
    /// confirm a digest that the tenant may not use yet.
    pub(super) async fn release_age(
        &self,
        image: &ResolvedImage,
        tenant: Tenant<'_>,
        minimum: Duration,
    ) -> Result<Option<ReleaseAge>, String> {
        let Some(Repository::Upstream(name)) = &image.repository else { return Err(name_too_long()) };
        let tag = image.name.tag.as_ref();
        let digest = match (self.digest(image).await, tag) {
            (Ok(Some(digest)), _) => digest,
            // The cache has lost the tag and the upstream fails, but the Kubernetes nodes may have the image.
            (failed, Some(tag)) => {
                let chosen = self
                    .releases(name, |it| it.resolve(tag, Consumer::Namespace(tenant), minimum, &[]))?
                    .chosen;
                return chosen.filter(|age| age.is_kept).map_or(failed.map(|_| None), |age| Ok(Some(age)));
            }
            (failed, None) => return failed.map(|_| None),
        };
        let read = || self.releases(name, |it| it.explained(digest, Consumer::Namespace(tenant), minimum));
        let age = read()?;
        if age.satisfies(minimum) {
            return Ok(Some(age));
        }
        let confirmed = self.confirm(name, tag, &age, minimum).await;
        let mut age = read()?;
        match confirmed {
            _ if age.satisfies(minimum) => {}
            Ok(true) => {}
            Ok(false) if age.age.is_none() => return Ok(None),
            Ok(false) => age.presence = Presence::Removed { successor: None },
            Err(why) if age.age.is_none() => return Err(why),
            Err(why) => age.presence = Presence::Unknown(why),
        }
        if let (Presence::Removed { successor }, Some(tag), None) =
            (&mut age.presence, tag, image.name.digest)
        {
            let held =
                self.releases(name, |it| it.resolve(tag, Consumer::Namespace(tenant), minimum, &[]))?.held;
            let held = held
                .filter(|held| held.presence == Presence::Current { replaced: 0 } || held.is_due(minimum));
            *successor = held.map(|held| (held.digest, held.remaining(minimum)));
        }
        Ok(Some(age))
    }

    /// Looks up the tags that can confirm a digest, or the digest if it has none. Returns false if that is not found.
    async fn confirm(
        &self,
        name: &UpstreamName,
        named: Option<&Tag>,
        age: &ReleaseAge,
        minimum: Duration,
    ) -> Result<bool, String> {
        let by_digest = Reference::Digest(age.digest);
        let tags = || self.releases(name, |it| Ok(it.inherited(age.digest)?.tags));
        let not_before = not_before(age, minimum);
        let known = tags()?;
        let references: BTreeSet<&Tag> = known.iter().chain(named).collect();
        let references: Vec<Reference> = references.into_iter().cloned().map(Reference::Tag).collect();
        let results =
            join_all(references.iter().map(|tag| self.upstreams.look_up(name, tag, not_before))).await;
        // A platform's manifest inherits the age of the tag's index, once that is cached.
        if let ([Reference::Tag(tag)], [Ok(Some(other))]) = (&references[..], &results[..])
            && *other != age.digest
            && self.releases(name, |it| Ok(it.history(tag)?.value.find(age.digest).is_none()))?
        {
            drop(self.upstreams.manifest(name, &Reference::Digest(*other), false).await);
        }
        if age.age.is_none() {
            drop(self.upstreams.manifest(name, &by_digest, false).await);
        }
        self.catch_up().await;
        results.into_iter().try_for_each(|result| result.map(drop)).map_err(|error| error.to_string())?;
        if !tags()?.is_empty() {
            // This confirms nothing, but keeps the tags from being forgotten.
            if self.releases(name, |it| it.needs_refresh(age.digest))? {
                drop(self.upstreams.look_up(name, &by_digest, clock::now()).await);
            }
            return Ok(true);
        }
        let found =
            self.upstreams.look_up(name, &by_digest, not_before).await.map_err(|error| error.to_string())?;
        self.catch_up().await;
        Ok(found.is_some())
    }

    async fn catch_up(&self) {
        // Without a quorum, the local metadata applies.
        let _ = self.metadata.confirm(CATCH_UP_WAIT).await;
    }

    /// Returns the digest that mutation adds to an image's tag in a namespace.
    ///
    /// A pin is a pull of the tag, so it has the cache's fallbacks for an outage. The Pod keeps the digest for life, so
    /// that pull ignores the tag's TTL, unless a minimum release age holds the tag back anyway.
    pub(crate) async fn pin(
        &self,
        image: &ResolvedImage,
        ReviewContext { active, scope, namespace, object, deadline, .. }: ReviewContext<'_>,
    ) -> Option<Pin> {
        let policy = &*active.policy;
        let pulls_have_minimum = !policy.release_age_for_pulls(&image.name).is_zero();
        let is_exempt = scope.possible().all(|section| section.release_age(&image.name).is_zero());
        let has_no_cooldown =
            scope.enforced_release_age(&image.name).is_zero() && (is_exempt || !pulls_have_minimum);
        if let (Some(Repository::Upstream(name)), Some(tag), true) =
            (&image.repository, &image.name.tag, has_no_cooldown)
        {
            // The kubelet will pull by digest, so only a download of the manifest here caches the tag.
            let (tag, head) = (Reference::Tag(tag.clone()), !object.kind.is_pod());
            let pulled = timeout_at(deadline, self.upstreams.revalidated(name, &tag, head)).await.ok()?;
            if !pulls_have_minimum {
                let pulled = pulled.ok()?;
                let is_unconfirmed = pulled.stale.is_some() && !self.upstreams.is_offline(name);
                let warning = "the upstream did not confirm the tag, so the Pod has the cached digest";
                return Some(Pin { digest: pulled.digest, warning: is_unconfirmed.then_some(warning) });
            }
        }
        let digest =
            timeout_at(deadline, self.known_digest(image, policy, (namespace, scope), deadline)).await;
        Some(Pin { digest: digest.ok()?.ok()??, warning: None })
    }

    /// Returns the digest of an image's tag in a namespace, according to the cache and the recorded releases.
    async fn known_digest(
        &self,
        image: &ResolvedImage,
        policy: &Policy,
        (namespace, scope): (&str, &Scope<'_>),
        deadline: Instant,
    ) -> Result<Option<Digest>, String> {
        let (Some(Repository::Upstream(name)), Some(tag), None) =
            (&image.repository, &image.name.tag, image.name.digest)
        else {
            return self.pulled(image).await;
        };
        let tenant = Tenant { namespace, tag: Some(tag), enforced: scope.enforced_release_age(&image.name) };
        let (minimum, reference) = (tenant.enforced, Reference::Tag(tag.clone()));
        let is_exempt = scope.possible().all(|section| section.release_age(&image.name).is_zero());
        let follows_pulls =
            minimum.is_zero() && (!is_exempt || policy.release_age_for_pulls(&image.name).is_zero());
        if follows_pulls
            || imported::find(&self.metadata.local(), name, &reference).map_err(state_failure)?.is_some()
        {
            return self.pulled(image).await;
        }
        let pulled =
            timeout(within(PULL_WAIT, deadline), self.upstreams.manifest(name, &reference, true)).await;
        let resolve = |skipped: &[Digest]| {
            self.releases(name, |it| it.resolve(tag, Consumer::Namespace(tenant), minimum, skipped))
        };
        let mut resolved = resolve(&[])?;
        let served = match &pulled {
            Ok(Ok(pulled)) => pulled.cooldown.is_none().then_some(pulled.digest),
            _ => None,
        };
        if resolved.held.is_some()
            || served.is_none()
            || served != resolved.chosen.as_ref().map(|it| it.digest)
        {
            drop(timeout(within(CATCH_UP_WAIT, deadline), self.catch_up()).await);
            resolved = resolve(&[])?;
        }
        if let Some(held) = resolved.held.as_ref().filter(|held| held.is_due(minimum)) {
            drop(
                timeout(
                    within(LOOKUP_WAIT, deadline),
                    self.upstreams.look_up(name, &reference, not_before(held, minimum)),
                )
                .await,
            );
            resolved = resolve(&[])?;
        }
        if let Some(index) = self.possible_index(name, tag, &resolved) {
            let download = async {
                if self.upstreams.manifest(name, &Reference::Digest(index), false).await.is_ok() {
                    // The cache records the manifest in the background.
                    let is_cached = || {
                        self.metadata.local().manifest(name.as_stored(), &index).is_ok_and(|it| it.is_some())
                    };
                    drop(self.metadata.applied().wait_for(|_| is_cached()).await);
                }
            };
            drop(timeout(within(PULL_WAIT, deadline), download).await);
            resolved = resolve(&[])?;
        }
        let (held, mut skipped) = (resolved.held.as_ref().map(|held| held.digest), Vec::new());
        let is_deleted = matches!(pulled, Ok(Err(PullError::NotFound)));
        while let Some(chosen) = resolved.chosen.filter(|chosen| chosen.is_kept || !is_deleted) {
            let key = Kept::key(name.as_stored(), tenant.namespace, chosen.digest);
            let kept = Kept::get(&self.metadata.local(), &key).map_err(state_failure)?;
            let has_run_here = chosen.is_kept && !kept.is_some_and(|kept| kept.value.is_copy);
            // Another node or site may have confirmed a release that this site has not cached.
            if let Ok(Ok(pulled)) = &pulled
                && pulled.digest != chosen.digest
                && !has_run_here
                && self
                    .releases(name, |it| it.age(pulled.digest, Consumer::Namespace(tenant)))?
                    .satisfies(minimum)
                && self.is_unreachable(name, chosen.digest, pulled.stale.is_some(), deadline).await
            {
                return Ok(Some(pulled.digest));
            }
            // The Kubernetes nodes may have an image that the namespace keeps.
            if held.is_none() || has_run_here || !self.is_lost(name, chosen.digest, deadline).await {
                return Ok(Some(chosen.digest));
            }
            skipped.push(chosen.digest);
            resolved = if skipped.len() < SKIPPED_MAX { resolve(&skipped)? } else { Resolved::default() };
        }
        match held {
            Some(held) => Ok(Some(held)),
            None => self.pulled(image).await,
        }
    }

    /// Returns whether a pull of the image's tag is denied by a minimum, or gets a digest that the namespace may not use.
    pub(crate) async fn is_tag_unusable(
        &self,
        image: &ResolvedImage,
        policy: &Policy,
        (namespace, scope): (&str, &Scope<'_>),
        deadline: Instant,
    ) -> bool {
        let (Some(Repository::Upstream(name)), Some(tag), None) =
            (&image.repository, &image.name.tag, image.name.digest)
        else {
            return false;
        };
        let tenant = Tenant { namespace, tag: Some(tag), enforced: scope.enforced_release_age(&image.name) };
        if tenant.enforced.is_zero() && policy.release_age_for_pulls(&image.name).is_zero() {
            return false;
        }
        match timeout_at(deadline, self.upstreams.manifest(name, &Reference::Tag(tag.clone()), true)).await {
            Ok(Ok(pulled)) => self
                .releases(name, |it| it.age(pulled.digest, Consumer::Namespace(tenant)))
                .is_ok_and(|age| !age.satisfies(tenant.enforced)),
            result => matches!(result, Ok(Err(PullError::InCooldown { .. }))),
        }
    }

    /// Returns the tag's first recorded digest if it is not cached, and may be the index of the chosen one.
    fn possible_index(&self, name: &UpstreamName, tag: &Tag, resolved: &Resolved) -> Option<Digest> {
        let chosen = resolved.chosen.as_ref()?.digest;
        let history = self.releases(name, |it| it.history(tag)).ok()?.value;
        let first = history.digests.last().filter(|_| history.find(chosen).is_none())?.digest;
        self.metadata.local().manifest(name.as_stored(), &first).ok()?.is_none().then_some(first)
    }

    /// Returns whether the upstream says that it does not have an image, and the cache cannot serve it either.
    async fn is_lost(&self, name: &UpstreamName, digest: Digest, deadline: Instant) -> bool {
        let check = async {
            !self.upstreams.is_cached(name, digest).await
                && matches!(self.upstreams.look_up(name, &Reference::Digest(digest), 0).await, Ok(None))
        };
        timeout(within(LOOKUP_WAIT, deadline), check).await.unwrap_or_default()
    }

    /// Returns whether an image is not cached, and the upstream fails. A slow response counts if it `has_failed` before.
    async fn is_unreachable(
        &self,
        name: &UpstreamName,
        digest: Digest,
        has_failed: bool,
        deadline: Instant,
    ) -> bool {
        let check = async {
            !self.upstreams.is_cached(name, digest).await
                && self.upstreams.look_up(name, &Reference::Digest(digest), 0).await.is_err()
        };
        timeout(within(LOOKUP_WAIT, deadline), check).await.unwrap_or(has_failed)
    }

    /// Returns the upstream's current digest for the image's tag, if the tenant may not use it.
    pub(crate) fn held_back(
        &self,
        image: &ResolvedImage,
        tenant: Tenant<'_>,
        minimum: Duration,
    ) -> Option<ReleaseAge> {
        let (Some(Repository::Upstream(name)), Some(tag)) = (&image.repository, &image.name.tag) else {
            return None;
        };
        let current = |it: Releases<'_>| {
            it.history(tag)?
                .value
                .current()
                .map(|digest| it.age(digest, Consumer::Namespace(tenant)))
                .transpose()
        };
        self.releases(name, current).ok().flatten().filter(|age| !age.satisfies(minimum))
    }

    /// Returns a warning if the image is allowed as `digest` while its tag is held back, and that digest cannot be pulled.
    pub(crate) async fn lost_warning(
        &self,
        image: &ResolvedImage,
        digest: Digest,
        tenant: Tenant<'_>,
        minimum: Duration,
        deadline: Instant,
    ) -> Option<String> {
        let Some(Repository::Upstream(name)) = &image.repository else { return None };
        self.held_back(image, tenant, minimum)?;
        let lost = "the tag is held back, and its image is neither upstream nor cached, so only nodes that have it can \
                    start it";
        self.is_lost(name, digest, deadline).await.then(|| lost.to_owned())
    }
}

/// Shortens a wait so that it leaves time for the next step.
fn within(wait: Duration, deadline: Instant) -> Duration {
    wait.min(deadline.saturating_duration_since(Instant::now()) / 2)
}

/// Returns the earliest time of a response that is recent enough. After the cooldown, an earlier one confirms nothing.
fn not_before(age: &ReleaseAge, minimum: Duration) -> u64 {
    let overdue = age.age.and_then(|age| age.checked_sub(minimum));
    overdue.map_or(0, |overdue| clock::now().saturating_sub(millis(overdue)))
}
