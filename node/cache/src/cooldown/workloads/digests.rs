//! Determines the digests that the workloads use, and the lookups that are needed for that.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use trow_api_oci::cooldown::{DAY, Kept, Releases, image_name};
use trow_api_oci::records::Record as _;
use trow_api_spec::UpstreamName;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Reference, Tag};

use super::{AWAIT_MAX, Awaited, Key, Pass, Workloads};
use crate::cooldown::schedule::Due;

/// The use of a digest in a namespace.
#[derive(Default)]
pub(super) struct Usage {
    /// The tags that name it, each with whether it is taken for the latest digest that the namespace has under that tag.
    pub tags: BTreeMap<Option<Tag>, bool>,
    pub has_started: bool,
    /// Whether a workload runs it, names it or last ran it. Otherwise, it is what the tag of an idle workload has.
    pub is_certain: bool,
    pub is_awaited: bool,
}

impl Pass<'_> {
    /// Returns the idle workloads that are still entitled to their tag's digest, because no lookup has succeeded.
    pub(in crate::cooldown) fn awaited(&self) -> Result<Awaited, StateError> {
        let (mut awaited, is_first) = (Awaited::new(), self.is_first()?);
        for (key, workloads) in self.running.into_iter().flatten() {
            if self.used(key, workloads)?.is_empty() && self.guess(key)?.is_none() {
                let since =
                    (is_first || self.is_unenforced(key)).then_some(self.now).or(self.awaited_since(key));
                awaited.extend(since.map(|since| (key.clone(), since)));
            }
        }
        Ok(awaited)
    }

    fn awaited_since(&self, key: &Key) -> Option<u64> {
        self.awaited.get(key).copied().filter(|since| self.now.abs_diff(*since) < AWAIT_MAX)
    }

    /// Returns the lookups that start the cooldown of the running images that have a minimum and were never seen, and
    /// the daily lookups of the tags of idle workloads.
    pub(in crate::cooldown) fn unseen(&self) -> Result<Vec<Due>, StateError> {
        let mut unseen = HashSet::new();
        for (key @ (name, _, tag), workloads) in self.running.into_iter().flatten() {
            let digests = workloads.started.iter().chain(&workloads.named);
            let releases = Releases { view: self.view, name, now: self.now };
            let references =
                tag.iter().cloned().map(Reference::Tag).chain(digests.copied().map(Reference::Digest));
            for reference in references {
                let mut image = image_name(name, &reference);
                image.tag.clone_from(tag);
                let is_unseen = !self.policy.release_age_anywhere(&image).is_zero()
                    && match &reference {
                        Reference::Tag(tag) if self.used(key, workloads)?.is_empty() => {
                            self.recent(name, tag, DAY)?.is_none()
                        }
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
    /// Without that, an idle workload has no digest or an old one, and a platform's manifest has no index. The most urgent
    /// ones are first.
    pub(in crate::cooldown) fn unresolved(
        &self,
    ) -> Result<Vec<(UpstreamName, Tag, BTreeSet<Digest>)>, StateError> {
        let mut unresolved: HashMap<_, (u8, BTreeSet<Digest>)> = HashMap::new();
        for (key, workloads) in self.running.into_iter().flatten() {
            let (name, _, Some(tag)) = key else { continue };
            let history = Releases { view: self.view, name, now: self.now }.history(tag)?.value;
            let digests = self.used(key, workloads)?;
            let rank = match digests.is_empty() {
                true if self.view.tag(name.as_stored(), tag)?.is_some() => continue,
                true => u8::from(self.guess(key)?.is_some()),
                false
                    if workloads.named.is_empty() && digests.iter().all(|it| history.find(*it).is_none()) =>
                {
                    2
                }
                false => continue,
            };
            let entry = unresolved.entry((name, tag)).or_insert((rank, BTreeSet::new()));
            entry.0 = entry.0.min(rank);
            entry.1.extend(digests);
        }
        let mut unresolved = Vec::from_iter(unresolved);
        unresolved.sort_by_key(|(_, (rank, _))| *rank);
        Ok(unresolved
            .into_iter()
            .map(|((name, tag), (_, digests))| (name.clone(), tag.clone(), digests))
            .collect())
    }

    /// Returns the digests in use by repository and namespace.
    pub(super) fn digests(&self) -> Result<HashMap<(&UpstreamName, &str, Digest), Usage>, StateError> {
        let mut found: HashMap<_, Usage> = HashMap::new();
        for (key @ (name, namespace, tag), workloads) in self.running.into_iter().flatten() {
            let releases = Releases { view: self.view, name, now: self.now };
            let mut digests = self.used(key, workloads)?;
            let is_certain = !digests.is_empty();
            if !is_certain {
                digests.extend(self.guess(key)?);
            }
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
                usage.is_certain |= is_certain;
                usage.is_awaited |= self.awaited_since(key).is_some();
            }
        }
        Ok(found)
    }

    /// Returns the digests that the workloads run or name. For idle workloads, such as CronJobs, returns the last used digests.
    fn used(
        &self,
        (name, namespace, tag): &Key,
        workloads: &Workloads,
    ) -> Result<BTreeSet<Digest>, StateError> {
        let mut digests = &workloads.started | &workloads.named;
        let (releases, Some(tag)) = (Releases { view: self.view, name, now: self.now }, tag) else {
            return Ok(digests);
        };
        if digests.is_empty() {
            let last = releases.kept_by(namespace, tag)?.into_iter().find(|(_, kept)| !kept.is_guess);
            digests.extend(workloads.finished.iter().copied().chain(last.map(|(digest, _)| digest)));
        }
        // A runtime may report a platform's manifest instead of the tag's index. The oldest such index is the most
        // likely one, and a later one could add anything to that platform.
        let (history, repo) = (releases.history(tag)?.value, name.as_stored());
        for digest in digests.clone().into_iter().filter(|it| history.find(*it).is_none()) {
            let mut indexes = Vec::new();
            for index in self.view.parents(repo, &digest)? {
                let is_new = self.view.record(Kept::KIND, &Kept::key(repo, namespace, index))?.is_none();
                indexes.push((is_new, releases.release(index)?.value.first, index));
            }
            let is_reported = !workloads.named.contains(&digest);
            digests.extend(indexes.into_iter().min().filter(|_| is_reported).map(|(_, _, index)| index));
        }
        Ok(digests)
    }

    /// Returns the digest for idle workloads that have used none. It follows the tag until a minimum is enforced.
    fn guess(&self, key: &Key) -> Result<Option<Digest>, StateError> {
        let (name, namespace, Some(tag)) = key else { return Ok(None) };
        let earlier = Releases { view: self.view, name, now: self.now }.kept_by(namespace, tag)?;
        if let Some((digest, _)) = earlier.first().filter(|_| !self.is_unenforced(key)) {
            return Ok(Some(*digest));
        }
        let cached = self.view.tag(name.as_stored(), tag)?.map(|row| row.digest);
        Ok(cached.or(self.recent(name, tag, 2 * DAY)?))
    }

    /// Returns the tag's current digest, if the time of its last response is within `limit`. That time is up to a day old.
    fn recent(&self, name: &UpstreamName, tag: &Tag, limit: u64) -> Result<Option<Digest>, StateError> {
        let history = Releases { view: self.view, name, now: self.now }.history(tag)?.value;
        let is_recent =
            history.digests.first().is_some_and(|head| self.now.saturating_sub(head.last) < limit);
        Ok(history.current().filter(|_| is_recent))
    }
}
