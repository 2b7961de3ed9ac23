//! Records which digests each namespace runs, so that it keeps them when its minimum is enforced or raised.
//!
//! The records follow the workloads under any policy. They are therefore ready however the minimum changes, including
//! by a new label on the namespace.

mod digests;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use trow_api_oci::cooldown::{Kept, Releases, Use, WorkloadsListed, image_name};
use trow_api_oci::records::{Record as _, Stored};
use trow_api_policy::image_policy::{Fact, Labels, Policy};
use trow_api_spec::{ImageName, UpstreamName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordChange, Reference, Tag};

use super::cleanup::KEEP;
use digests::Usage;

/// How long after its admission a workload may be missing from the list, in milliseconds.
const LIST_LAG: u64 = 30_000;
/// How long after a minimum is enforced an idle workload can still get its tag's digest, in milliseconds.
pub(super) const AWAIT_MAX: u64 = 15 * 60_000;

/// A repository, a namespace and a tag.
pub(super) type Key = (UpstreamName, String, Option<Tag>);
/// The workloads by their key.
pub(super) type Running = HashMap<Key, Workloads>;
/// The idle workloads whose tag has no known digest, each with the last time that this was so without an enforced minimum.
pub(super) type Awaited = HashMap<Key, u64>;

/// The digests of the workloads that name one tag in one namespace.
#[derive(Clone, Debug, Default)]
pub(super) struct Workloads {
    /// Whether one of them runs or will run.
    pub is_active: bool,
    /// The digests that containers have started with.
    pub started: BTreeSet<Digest>,
    /// The digests that templates and Pods name. Admission may be denying them.
    pub named: BTreeSet<Digest>,
    /// The digests of finished Pods.
    pub finished: BTreeSet<Digest>,
}

/// One comparison of the records with the workloads.
pub(super) struct Pass<'a> {
    pub view: &'a View,
    pub policy: &'a Policy,
    /// The labels of the namespaces whose policy depends on them.
    pub labels: &'a HashMap<String, Fact<Labels>>,
    /// The current workloads, or `None` if this cluster does not list them.
    pub running: Option<&'a Running>,
    /// The result of [`Pass::awaited`] in the previous pass.
    pub awaited: &'a Awaited,
    pub now: u64,
}

impl Pass<'_> {
    /// Returns the changes that make the records match. Blocks.
    pub(super) fn changes(&self) -> Result<Vec<RecordChange>, StateError> {
        let (mut changes, mut in_use) = (Vec::new(), HashSet::new());
        let is_first = self.is_first()?;
        for ((name, namespace, digest), Usage { mut tags, has_started, is_certain, is_awaited }) in
            self.digests()?
        {
            let key = Kept::key(name.as_stored(), namespace, digest);
            let (releases, kept) =
                (Releases { view: self.view, name, now: self.now }, Kept::get(self.view, &key)?);
            let enforced =
                |tag: &Option<Tag>| self.enforced(name, namespace, digest, [tag.as_ref()].into_iter());
            let shortest = tags.keys().map(enforced).min().flatten();
            // One name's exemption must not spread to a name with a longer minimum.
            tags.retain(|tag, _| is_first || enforced(tag) == shortest);
            // A digest that only a template names may be one that admission denies.
            let is_trusted = has_started
                || kept.is_some_and(|kept| tags.keys().any(|tag| kept.value.covers(tag.as_ref())));
            let how = match shortest {
                _ if !is_certain && (is_awaited || shortest == Some(Duration::ZERO)) => Use::Guessed,
                _ if is_first && (is_trusted || releases.release(digest)?.revision == 0) => Use::Found,
                Some(minimum) if minimum.is_zero() || is_trusted => Use::Running(minimum),
                Some(_) => continue,
                None => {
                    in_use.insert(key);
                    continue;
                }
            };
            in_use.insert(key);
            let names = Vec::from_iter(
                tags.iter().map(|(tag, is_latest)| (tag.as_ref(), if *is_latest { self.now } else { 0 })),
            );
            changes.extend(releases.keep(namespace, digest, &names, how)?);
        }
        Kept::scan(self.view, |key, stored| {
            changes.extend((!in_use.contains(key)).then(|| self.change_of_unused(key, stored)).flatten());
        })?;
        // At the limit, new records must not block the deletions that free entries.
        changes.sort_by_key(|change| change.base == 0);
        Ok(changes)
    }

    /// Returns the changes that make pulls keep the uncached tags in use for which `next` begins to enforce a minimum.
    pub(super) fn served(&self, next: &Policy) -> Result<Vec<RecordChange>, StateError> {
        let mut changes = HashMap::new();
        for ((name, _, digest), usage) in self.digests()? {
            for tag in usage.tags.into_keys().flatten() {
                let image = image_name(name, &Reference::Tag(tag.clone()));
                if self.policy.release_age_for_pulls(&image).is_zero()
                    && !next.release_age_for_pulls(&image).is_zero()
                {
                    let change =
                        Releases { view: self.view, name, now: self.now }.serve_unpulled(&tag, digest)?;
                    changes.extend(change.map(|change| (change.key.clone(), change)));
                }
            }
        }
        Ok(changes.into_values().collect())
    }

    /// Returns whether it is unknown under which minimum the workloads were admitted, as after an upgrade or a restore.
    fn is_first(&self) -> Result<bool, StateError> {
        Ok(self.view.record(WorkloadsListed::KIND, "")?.is_none())
    }

    fn is_unenforced(&self, (name, namespace, tag): &Key) -> bool {
        tag.as_ref().is_some_and(|tag| {
            self.minimum(namespace, &image_name(name, &Reference::Tag(tag.clone()))) == Some(Duration::ZERO)
        })
    }

    fn change_of_unused(
        &self,
        key: &str,
        Stored { revision, value: kept }: Stored<Kept>,
    ) -> Option<RecordChange> {
        let (name, namespace, digest) = Kept::parse_key(key)?;
        let (idle, is_listed) = (self.now.saturating_sub(kept.used), self.running.is_some());
        let tags = kept.tags.keys().map(Some).chain(kept.covers(None).then_some(None));
        let limit = match kept.ran_under_ms.map(|_| self.enforced(&name, namespace, digest, tags)) {
            // Its Pod may be in the middle of being replaced.
            Some(Some(minimum)) if kept.counts_under(minimum) && !kept.is_guess => {
                return Some(Kept { ran_under_ms: None, ..kept }.put(key, revision));
            }
            Some(_) if is_listed && kept.was_listed => return Some(Kept::KIND.change(key, revision, None)),
            Some(_) if is_listed => LIST_LAG,
            None if is_listed => KEEP,
            Some(Some(_)) => KEEP,
            // Without the list, a workload that creates no Pod looks like one that was deleted.
            Some(None) | None => return None,
        };
        (idle > limit).then(|| Kept::KIND.change(key, revision, None))
    }

    /// Returns the shortest minimum that the namespace enforces for one of the names, unless unknown labels decide that.
    fn enforced<'t>(
        &self,
        name: &UpstreamName,
        namespace: &str,
        digest: Digest,
        tags: impl Iterator<Item = Option<&'t Tag>>,
    ) -> Option<Duration> {
        let image = image_name(name, &Reference::Digest(digest));
        tags.map(|tag| self.minimum(namespace, &ImageName { tag: tag.cloned(), ..image.clone() }))
            .min()
            .flatten()
    }

    fn minimum(&self, namespace: &str, image: &ImageName) -> Option<Duration> {
        if self.policy.longest_release_age().is_zero() {
            return Some(Duration::ZERO);
        }
        let scope = self.policy.scope(namespace, self.labels.get(namespace).unwrap_or(&Fact::NotChecked));
        let minimum = scope.primary.enforced_release_age(image);
        scope.others.iter().all(|other| other.enforced_release_age(image) == minimum).then_some(minimum)
    }
}
