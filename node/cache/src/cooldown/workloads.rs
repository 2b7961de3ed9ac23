//! Records which digests each namespace runs, so that it keeps them when its minimum is enforced or raised.
//!
//! The records follow the workloads under any policy. They are therefore ready however the minimum changes, including
//! by a new label on the namespace.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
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
const LIST_LAG: u64 = 30_000;

/// The workloads by repository, namespace and tag.
pub(super) type Running = HashMap<(UpstreamName, String, Option<Tag>), Workloads>;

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

/// The use of a digest in a namespace.
#[derive(Default)]
struct Usage {
    /// The tags that name it, each with whether it is taken for the latest digest that the namespace has under that tag.
    tags: BTreeMap<Option<Tag>, bool>,
    has_started: bool,
}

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
        for ((name, namespace, digest), Usage { tags, has_started }) in self.digests()? {
            let key = Kept::key(name.as_stored(), namespace, digest);
            let is_recorded = self.view.record(Kept::KIND, &key)?.is_some();
            in_use.insert(key);
            let releases = Releases { view: self.view, name, now: self.now };
            // A digest that only a template names may be one that admission denies.
            let is_trusted = has_started || is_recorded;
            let how = match self.enforced(name, namespace, digest, tags.keys().map(Option::as_ref)) {
                _ if is_first && (is_trusted || releases.release(digest)?.revision == 0) => Use::Found,
                Some(minimum) if minimum.is_zero() || is_trusted => Use::Running(minimum),
                _ => continue,
            };
            let tags = tags
                .iter()
                .filter_map(|(tag, is_latest)| Some((tag.as_ref()?, if *is_latest { self.now } else { 0 })));
            changes.extend(releases.keep(namespace, digest, tags, how)?);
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
        for ((name, _, tag), workloads) in self.running.into_iter().flatten() {
            let digests = workloads.started.iter().chain(&workloads.named);
            let releases = Releases { view: self.view, name, now: self.now };
            let references =
                tag.iter().cloned().map(Reference::Tag).chain(digests.copied().map(Reference::Digest));
            for reference in references {
                let mut image = image_name(name, &reference);
                image.tag.clone_from(tag);
                let is_unseen = !self.policy.release_age_anywhere(&image).is_zero()
                    && match &reference {
                        Reference::Tag(tag) => releases.history(tag)?.value.digests.is_empty(),
                        Reference::Digest(digest) => releases.inherited(*digest)?.first.is_none(),
                    };
                unseen.extend(is_unseen.then(|| Due {
                    name: name.clone(),
                    reference,
                    digest: None,
                    is_cached: false,
                }));
            }
        }
        Ok(Vec::from_iter(unseen))
    }

    /// Returns the tags that must be looked up before a minimum is enforced, each with the digests that run under it.
    /// Without that, an idle workload has no digest, and a platform's manifest has no index.
    pub(super) fn unresolved(&self) -> Result<HashMap<(UpstreamName, Tag), BTreeSet<Digest>>, StateError> {
        let mut unresolved: HashMap<_, BTreeSet<Digest>> = HashMap::new();
        for ((name, namespace, tag), workloads) in self.running.into_iter().flatten() {
            let (releases, Some(tag)) = (Releases { view: self.view, name, now: self.now }, tag) else {
                continue;
            };
            let (digests, history) =
                (self.digests_of(releases, namespace, Some(tag), workloads)?, releases.history(tag)?.value);
            if workloads.named.is_empty() && !digests.iter().any(|digest| history.find(*digest).is_some()) {
                unresolved.entry((name.clone(), tag.clone())).or_default().extend(digests);
            }
        }
        Ok(unresolved)
    }

    /// Returns the digests in use by repository and namespace.
    fn digests(&self) -> Result<HashMap<(&UpstreamName, &str, Digest), Usage>, StateError> {
        let mut found: HashMap<_, Usage> = HashMap::new();
        for ((name, namespace, tag), workloads) in self.running.into_iter().flatten() {
            let releases = Releases { view: self.view, name, now: self.now };
            let digests = self.digests_of(releases, namespace, tag.as_ref(), workloads)?;
            let history =
                tag.as_ref().map(|tag| releases.history(tag)).transpose()?.unwrap_or_default().value;
            // The history lacks what nodes pull directly, and after a restore the later releases. A workload must not
            // return to an earlier one for that reason.
            let is_latest = digests.iter().all(|digest| history.find(*digest).is_none());
            for digest in digests {
                let usage = found.entry((name, namespace.as_str(), digest)).or_default();
                usage.tags.insert(tag.clone(), is_latest);
                usage.has_started |=
                    workloads.started.contains(&digest) || workloads.finished.contains(&digest);
            }
        }
        Ok(found)
    }

    fn digests_of(
        &self,
        releases: Releases<'_>,
        namespace: &str,
        tag: Option<&Tag>,
        workloads: &Workloads,
    ) -> Result<BTreeSet<Digest>, StateError> {
        let mut digests = &workloads.started | &workloads.named;
        let Some(tag) = tag else { return Ok(digests) };
        let (history, repo) = (releases.history(tag)?.value, releases.name.as_stored());
        // An idle workload, such as a CronJob, counts with the digests that it last used, or else the tag's.
        if digests.is_empty() {
            digests.extend(&workloads.finished);
            digests.extend(releases.kept_by(namespace, tag)?.first().map(|(digest, _)| *digest));
        }
        if digests.is_empty() {
            digests.extend(self.view.tag(repo, tag)?.map(|row| row.digest).or(history.current()));
        }
        // A runtime may report a platform's manifest instead of the tag's index. The oldest such index is the most
        // likely one, and a later one could add anything to that platform.
        for digest in digests.clone().into_iter().filter(|digest| history.find(*digest).is_none()) {
            let parents = with_parents(self.view, repo, digest)?;
            digests.extend(history.digests.iter().rev().map(|it| it.digest).find(|it| parents.contains(it)));
        }
        Ok(digests)
    }

    fn change_of_unused(
        &self,
        key: &str,
        Stored { revision, value: kept }: Stored<Kept>,
    ) -> Option<RecordChange> {
        let (name, namespace, digest) = Kept::parse_key(key)?;
        let (idle, is_listed) = (self.now.saturating_sub(kept.used), self.running.is_some());
        let tags = kept.tags.keys().map(Some).chain(kept.tags.is_empty().then_some(None));
        let limit = match kept.ran_under_ms.map(|_| self.enforced(&name, namespace, digest, tags)) {
            Some(_) if is_listed && kept.was_listed => return Some(Kept::KIND.change(key, revision, None)),
            Some(Some(minimum)) if kept.counts_under(minimum) => {
                return Some(Kept { ran_under_ms: None, ..kept }.put(key, revision));
            }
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
