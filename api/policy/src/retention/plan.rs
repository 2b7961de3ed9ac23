//! Computes which images the retention policy would delete from one repository, and when. Planning is read-only.
//!
//! Clocks do not determine which image is newer. The age of a push comes from the nodes' wall clocks, while
//! pulls and notice periods use cluster time. A clock jump can therefore list an image too early, but cannot
//! delete it before its notice period ends.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use trow_api_spec::image;
use trow_api_spec::image::attachment::Subject;
use trow_api_spec::image::contents::{PushInfo, RepositoryContents};
use trow_raft_state::{StateError, View};
use trow_raft_types::clock::millis;
use trow_raft_types::{Digest, Reference, RepoName, TagPatterns};

use super::immutable::ImmutableTags;
use super::order::{Sequence, SequencePosition, Timeline};
use super::{DeleteRule, RetentionPolicy, running};
use crate::replication::{Mode, ReplicationPolicy};

/// A tag or an untagged manifest that a rule will delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDeletion {
    /// The tag or the manifest.
    pub reference: Reference,
    /// The index of the rule in `delete`.
    pub rule: usize,
    /// Whether the notice period has started.
    pub notice_started: bool,
    /// The remaining notice period.
    pub notice_remaining: Duration,
}

/// The plan for one repository.
#[derive(Debug, Default)]
pub struct Plan {
    /// The tags and manifests that are due for deletion, parents first.
    pub due: Vec<PendingDeletion>,
    /// The references whose notice period has started, but which are no longer due.
    pub no_longer_due: Vec<Reference>,
}

/// The inputs to planning that are not in the metadata store: the current time and the grace period.
#[derive(Clone, Copy)]
pub struct Clock {
    /// The wall-clock time.
    pub now: SystemTime,
    /// `gc.grace`.
    pub grace: Duration,
}

/// A tag or an untagged manifest that a rule selects.
struct Image {
    reference: Reference,
    digest: Digest,
    pushed: PushInfo,
    /// Whether it is an attachment, such as a signature, which does not count as an image.
    is_attachment: bool,
}

struct Planner<'p> {
    view: &'p View,
    repo: &'p RepoName,
    contents: RepositoryContents,
    timeline: Timeline,
    immutable: TagPatterns,
    /// The wall-clock time in milliseconds since the Unix epoch.
    now: u64,
    grace: Duration,
    /// The cluster time.
    cluster_time: Duration,
    /// Caches whether each manifest is part of a running image, since many indexes can share a manifest.
    in_use: RefCell<BTreeMap<Digest, bool>>,
}

/// Computes the plan for one repository.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn plan(
    view: &View,
    rules: &RetentionPolicy,
    immutable: &ImmutableTags,
    repo: &RepoName,
    clock: Clock,
) -> Result<Plan, StateError> {
    let mut noticed: BTreeMap<_, _> = view.due_in(repo)?.into_iter().collect();
    let mut due = Vec::new();
    // Until a migration is finished, the repository may lack its newest images, and pulls go to the source as well.
    let is_migrating = || {
        let replication = ReplicationPolicy::load(view)?;
        Ok::<_, StateError>(
            replication.owner(view, repo)?.is_some_and(|(rule, _)| rule.mode == Mode::Migrate),
        )
    };
    if rules.delete.iter().any(|rule| rule.repos.matches(repo)) && (repo.is_imported() || !is_migrating()?) {
        let (contents, time) = (RepositoryContents::read(view, repo)?, Duration::from_millis(view.time()?));
        let now = millis(clock.now);
        let timeline = Timeline::new(contents.pushes(), view.cluster()?, now);
        let planner = Planner {
            view,
            repo,
            contents,
            timeline,
            immutable: immutable.of(repo),
            now,
            grace: clock.grace,
            cluster_time: time,
            in_use: RefCell::default(),
        };
        for (reference, digest, rule) in planner.due(rules)? {
            let since = noticed.remove(&reference).map(|since| Duration::from_millis(since.time));
            // A pull restarts the notice period.
            let begins = since.unwrap_or(time).max(planner.last_pull(digest)?.unwrap_or_default());
            let left = begins.saturating_add(rules.delete[rule].notice).saturating_sub(time);
            due.push(PendingDeletion {
                reference,
                rule,
                notice_started: since.is_some(),
                notice_remaining: left,
            });
        }
    }
    Ok(Plan { due, no_longer_due: noticed.into_keys().collect() })
}

impl Planner<'_> {
    /// Returns all references that are due, each with its image and the index of the first rule that deletes it.
    fn due(&self, rules: &RetentionPolicy) -> Result<Vec<(Reference, Digest, usize)>, StateError> {
        let untagged = self.contents.untagged();
        let mut images = BTreeMap::new();
        for (at, rule) in rules.delete.iter().enumerate().filter(|(_, rule)| rule.repos.matches(self.repo)) {
            let named = self.select(rules, rule, &untagged)?;
            for image in self.unprotected(rule, named)? {
                images.entry(image.reference).or_insert((image.digest, at));
            }
        }
        let mut stay = self.contents.tagged();
        let kept = untagged.iter().map(|(digest, _)| *digest);
        let kept = kept.filter(|digest| !images.contains_key(&Reference::Digest(*digest)));
        self.contents.walk(kept, true, &mut stay);
        let mut due = Vec::new();
        for (reference, (digest, rule)) in images {
            match reference {
                Reference::Tag(_) => due.push((reference, digest, rule)),
                Reference::Digest(_) => {
                    let parts = self.contents.walk([digest], true, &mut stay);
                    due.extend(parts.into_iter().map(|part| (Reference::Digest(part), digest, rule)));
                }
            }
        }
        Ok(due)
    }

    /// Returns the images that `rule` selects, and that neither a `keep` rule nor immutability protects.
    fn select(
        &self,
        rules: &RetentionPolicy,
        rule: &DeleteRule,
        untagged: &[(Digest, PushInfo)],
    ) -> Result<Vec<Image>, StateError> {
        let tags = self.contents.tags.iter().filter(|(tag, ..)| rule.tags.matches(tag));
        let tags = tags.filter(|(tag, ..)| !self.immutable.contains(tag));
        let tags = tags.map(|(tag, digest, pushed)| (Some(tag), *digest, *pushed));
        let untagged =
            untagged.iter().filter(|_| rule.untagged).map(|(digest, pushed)| (None, *digest, *pushed));
        let mut named = Vec::new();
        for (tag, digest, pushed) in tags.chain(untagged).filter(|(tag, ..)| !rules.keeps(self.repo, *tag)) {
            let subject = tag.and_then(|tag| Subject::of_tag(tag, &digest));
            let is_protected = match (&subject, tag) {
                (Some(subject), _) => subject.exists(self.view)?,
                // Mirrors tag an image with its own digest to keep it, so a bare `*` does not delete that tag.
                (None, Some(tag)) => {
                    Subject::from_tag_name(tag).is_some() && !rule.tags.matches_explicitly(tag)
                }
                (None, None) => false,
            };
            if !is_protected && (!rule.build_cache || self.contents.is_build_cache(self.view, &digest)?) {
                let reference = tag.cloned().map_or(Reference::Digest(digest), Reference::Tag);
                let has_subject = self.contents.manifests.get(&digest).is_some_and(|one| one.has_subject);
                let is_attachment = subject.is_some()
                    || has_subject
                    || (tag.is_none() && self.contents.is_superseded_attachment(self.view, &digest)?);
                named.push(Image { reference, digest, pushed, is_attachment });
            }
        }
        Ok(named)
    }

    /// Returns the images that are not in use and that no `unless` condition protects.
    fn unprotected(&self, rule: &DeleteRule, named: Vec<Image>) -> Result<Vec<Image>, StateError> {
        let is_within = |age: Duration, limit: Option<Duration>| limit.is_some_and(|limit| age < limit);
        let newest = rule.unless.newest.map(|count| self.newest(&named, count)).unwrap_or_default();
        let fitting = rule.unless.size.map(|size| self.most_recently_used(&named, size)).transpose()?;
        let mut due = Vec::new();
        for image in named {
            let conversions = self.contents.conversions(image.digest);
            let pushes =
                conversions.iter().map(|digest| self.contents.manifests[digest].pushed).chain([image.pushed]);
            let pushed =
                self.age(pushes.map(|push| self.timeline.arrival(push).max(push.at)).fold(0, u64::max));
            let is_saved = newest.contains(&image.digest)
                || fitting.as_ref().is_some_and(|fitting| fitting.contains(&image.digest))
                || is_within(pushed, rule.unless.pushed)
                || is_within(self.since_pull(image.digest)?, rule.unless.pulled)
                || self.is_in_use(image.digest)?;
            if !is_saved {
                due.push(image);
            }
        }
        Ok(due)
    }

    /// Returns the `count` newest images with their child manifests and referrers, including all ties.
    ///
    /// An image counts once, regardless of how many tags it and its platforms have. Attachments whose subject no
    /// longer exists never displace an image.
    fn newest(&self, named: &[Image], count: usize) -> BTreeSet<Digest> {
        let children =
            named.iter().flat_map(|image| self.contents.with_descendants(image.digest).into_iter().skip(1));
        let merged = self.contents.merged_indexes(named.iter().map(|image| image.digest));
        let parts: BTreeSet<Digest> = children.chain(merged.iter().copied()).collect();
        let push = |image: &Image| (image.digest, image.pushed);
        let counted = named.iter().filter(|image| !image.is_attachment && !parts.contains(&image.digest));
        let (images, all) =
            (self.timeline.rank(counted.map(push)), self.timeline.rank(named.iter().map(push)));
        let newest = named.iter().filter(|image| {
            let ranking = if image.is_attachment { &all } else { &images };
            ranking.is_among_newest(image.digest, image.pushed, count)
        });
        let mut kept = BTreeSet::new();
        self.contents.walk(newest.map(|image| image.digest), true, &mut kept);
        let is_kept =
            |index: &&Digest| self.contents.children(index).iter().all(|child| kept.contains(child));
        let merged_into_kept: Vec<Digest> = merged.iter().filter(is_kept).copied().collect();
        kept.extend(merged_into_kept);
        kept
    }

    /// Returns the most recently pushed or pulled images that fit into `size` bytes, including all ties.
    fn most_recently_used(&self, named: &[Image], size: u64) -> Result<BTreeSet<Digest>, StateError> {
        let mut placed: Vec<(SequencePosition, &Image)> =
            named.iter().map(|image| (self.timeline.position(image.pushed), image)).collect();
        placed.sort_by_key(|(place, image)| (*place, Reverse(image.pushed.order.index)));
        // Copies arrive in any order, so a copy never counts as older than one that precedes it at its source.
        let (mut latest, mut by_use) = (BTreeMap::<Sequence, u64>::new(), Vec::new());
        for (SequencePosition { sequence, position }, image) in placed {
            let arrival = latest.entry(sequence).or_default();
            *arrival = self.timeline.arrival(image.pushed).max(*arrival);
            let unused_for = self.age(*arrival).min(self.since_pull(image.digest)?);
            by_use.push(((unused_for, sequence, Reverse(position)), image.digest));
        }
        by_use.sort_unstable();
        let (mut left, mut counted, mut last_fitting, mut kept) =
            (Some(size), BTreeSet::new(), None, BTreeSet::new());
        for (rank, digest) in by_use {
            if let Some(bytes) = left {
                left = bytes.checked_sub(self.size(digest, &mut counted)?);
            }
            if left.is_none() && last_fitting != Some(rank) {
                break;
            }
            last_fitting = Some(rank);
            kept.insert(digest);
        }
        Ok(kept)
    }

    fn age(&self, at: u64) -> Duration {
        Duration::from_millis(self.now.saturating_sub(at))
    }

    fn since_pull(&self, digest: Digest) -> Result<Duration, StateError> {
        Ok(self.last_pull(digest)?.map_or(Duration::MAX, |at| self.cluster_time.saturating_sub(at)))
    }

    /// Returns the latest cluster time at which the image, or a part or conversion of it, may have been pulled.
    fn last_pull(&self, digest: Digest) -> Result<Option<Duration>, StateError> {
        let pushed = self.contents.manifests.get(&digest).map_or(0, |manifest| manifest.pushed.order.index);
        let unknown = self.view.pulls_unknown_until()?.filter(|until| pushed <= until.index);
        let mut last = unknown.map(|until| Duration::from_millis(until.time));
        for part in [self.contents.with_descendants(digest), self.contents.conversions(digest)].concat() {
            let noted = self.view.pulled(&part)?.map(|pull| Duration::from_millis(pull.time));
            last = last.max(noted.map(|noted| noted + super::pull_resolution(self.grace)));
        }
        Ok(last)
    }

    fn is_in_use(&self, digest: Digest) -> Result<bool, StateError> {
        for part in self.contents.with_descendants(digest) {
            let known = self.in_use.borrow().get(&part).copied();
            let is_used = match known {
                Some(is_used) => is_used,
                None => !running::workloads_of_part(self.view, part)?.is_empty(),
            };
            self.in_use.borrow_mut().insert(part, is_used);
            if is_used {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the total size of the image's blobs that are not yet in `counted`, and adds them to it.
    fn size(&self, digest: Digest, counted: &mut BTreeSet<Digest>) -> Result<u64, StateError> {
        let mut size = 0;
        for part in self.contents.with_descendants(digest) {
            let Some(row) = self.view.manifest(self.repo, &part)? else { continue };
            let blobs = image::blobs(self.view, self.repo, &part, &row)?;
            for blob in blobs.into_iter().filter(|blob| counted.insert(*blob)) {
                size += self.view.blob(&blob)?.map_or(0, |row| row.size);
            }
        }
        Ok(size)
    }
}
