//! Records which digests each namespace runs, so that it keeps them when its minimum is enforced or raised.
//!
//! The records follow the workloads under any policy. They are therefore ready however the minimum changes, including
//! by a new label on the namespace.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use trow_api_oci::cooldown::{Kept, Releases, Use, WorkloadsListed, image_name};
use trow_api_oci::records::{Record as _, Stored};
use trow_api_policy::image_policy::{Fact, Labels, Policy};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::with_parents;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordChange, Reference, Tag};

use super::cleanup::KEEP;
use super::schedule::Due;

/// How long after its admission a workload may be missing from the list, in milliseconds.
const LIST_LAG: u64 = 10_000;

/// The digests that run or will run, by repository, namespace and tag. A tag whose Pods report none has an empty set.
pub(super) type Running = HashMap<(UpstreamName, String, Option<Tag>), BTreeSet<Digest>>;

/// One comparison of the records with the workloads.
pub(super) struct Pass<'a> {
    pub view: &'a View,
    pub policy: &'a Policy,
    /// The labels of the namespaces whose policy depends on them.
    pub labels: &'a HashMap<String, Fact<Labels>>,
    /// The current workloads, or `None` if this cluster does not list them.
    pub running: Option<&'a Running>,
    pub now: u64,
}

impl Pass<'_> {
    /// Returns the changes that make the records match. Blocks.
    pub(super) fn changes(&self) -> Result<Vec<RecordChange>, StateError> {
        let (mut changes, mut in_use) = (Vec::new(), HashSet::new());
        // After an upgrade or a restore, it is unknown under which minimum a workload was admitted.
        let is_first = self.view.record(WorkloadsListed::KIND, "")?.is_none();
        for ((name, namespace, digest), tags) in self.digests()? {
            in_use.insert(Kept::key(name.as_stored(), namespace, digest));
            let how = match self.enforced(name, namespace, digest, tags.iter().map(Option::as_ref)) {
                _ if is_first => Use::Unenforced,
                Some(minimum) => Use::Running(minimum),
                None => continue,
            };
            let releases = Releases { view: self.view, name, now: self.now };
            changes.extend(releases.keep(namespace, digest, tags.iter().flatten(), how)?);
        }
        Kept::scan(self.view, |key, stored| {
            changes.extend((!in_use.contains(key)).then(|| self.change_of_unused(key, stored)).flatten());
        })?;
        // At the limit, new records must not block the deletions that free entries.
        changes.sort_by_key(|change| change.base == 0);
        Ok(changes)
    }

    /// Returns the lookups that start the cooldown of the running images that have a minimum and were never seen.
    pub(super) fn unseen(&self) -> Result<Vec<Due>, StateError> {
        let mut unseen = HashSet::new();
        for ((name, _, tag), digests) in self.running.into_iter().flatten() {
            let releases = Releases { view: self.view, name, now: self.now };
            let references =
                tag.iter().cloned().map(Reference::Tag).chain(digests.iter().copied().map(Reference::Digest));
            for reference in references {
                let mut image = image_name(name, &reference);
                image.tag.clone_from(tag);
                let is_unseen = !self.policy.release_age_anywhere(&image).is_zero()
                    && match &reference {
                        Reference::Tag(tag) => releases.history(tag)?.value.digests.is_empty(),
                        Reference::Digest(digest) => releases.inherited(*digest)?.first.is_none(),
                    };
                unseen.extend(is_unseen.then(|| Due { name: name.clone(), reference, digest: None }));
            }
        }
        Ok(Vec::from_iter(unseen))
    }

    /// Returns the digests in use by repository and namespace, each with the tags that name it.
    #[expect(clippy::type_complexity, reason = "it is used once")]
    fn digests(&self) -> Result<HashMap<(&UpstreamName, &str, Digest), BTreeSet<Option<Tag>>>, StateError> {
        let mut found: HashMap<_, BTreeSet<_>> = HashMap::new();
        for ((name, namespace, tag), digests) in self.running.into_iter().flatten() {
            let (releases, mut digests) =
                (Releases { view: self.view, name, now: self.now }, digests.clone());
            if let Some(tag) = tag {
                let history = releases.history(tag)?.value;
                // A runtime may report a platform's manifest instead of the tag's index.
                for digest in digests.clone().into_iter().filter(|digest| history.find(*digest).is_none()) {
                    let parents = with_parents(self.view, name.as_stored(), digest)?;
                    digests.extend(parents.into_iter().find(|parent| history.find(*parent).is_some()));
                }
                // An idle workload, such as a CronJob, counts with the digest that it would get.
                if digests.is_empty() {
                    let own = releases.kept_by(namespace, tag)?.first().map(|(digest, _)| *digest);
                    let cached = self.view.tag(name.as_stored(), tag)?.map(|row| row.digest);
                    let known =
                        if self.policy.mutate().tag_to_digest { own.or(cached) } else { cached.or(own) };
                    digests.extend(known.or(history.current()));
                }
            }
            for digest in digests {
                found.entry((name, namespace.as_str(), digest)).or_default().insert(tag.clone());
            }
        }
        Ok(found)
    }

    fn change_of_unused(
        &self,
        key: &str,
        Stored { revision, value: kept }: Stored<Kept>,
    ) -> Option<RecordChange> {
        let (name, namespace, digest) = Kept::parse_key(key)?;
        let (idle, is_listed) = (self.now.saturating_sub(kept.used), self.running.is_some());
        let tags = kept.tags.keys().map(Some).chain(kept.tags.is_empty().then_some(None));
        let limit = match kept.ran_under_ms.and_then(|_| self.enforced(&name, namespace, digest, tags)) {
            Some(minimum) if kept.counts_under(minimum) => {
                return Some(Kept { ran_under_ms: None, ..kept }.put(key, revision));
            }
            Some(_) if is_listed => LIST_LAG,
            Some(_) => KEEP,
            None if is_listed => KEEP,
            // Without the list, a workload that creates no Pod looks like one that was deleted.
            None => return None,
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
        if self.policy.longest_release_age().is_zero() {
            return Some(Duration::ZERO);
        }
        let scope = self.policy.scope(namespace, self.labels.get(namespace).unwrap_or(&Fact::NotChecked));
        let mut image = image_name(name, &Reference::Digest(digest));
        let each = tags.map(|tag| {
            image.tag = tag.cloned();
            let minimum = scope.primary.enforced_release_age(&image);
            scope.others.iter().all(|other| other.enforced_release_age(&image) == minimum).then_some(minimum)
        });
        each.min().flatten()
    }
}
