//! What the rules would delete in one repository, and when. Nothing is changed here.
//!
//! Push times come from the machines' clocks. Pulls and notice periods use the cluster's clock. So a clock
//! that jumps can list an image too early, but cannot delete it before its notice is over.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use trow_raft::{Digest, Reference, RepoName, StateError, Tag, View};

use super::contents::{Contents, Pushed};
use super::{DeleteRule, Rules, pulls};

/// A tag or an untagged manifest that a rule deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// The tag or the manifest.
    pub reference: Reference,
    /// The position of the rule in `delete`.
    pub rule: usize,
    /// Whether its notice period has already begun.
    pub is_noticed: bool,
    /// How much of its notice is left.
    pub left: Duration,
}

/// The plan for one repository.
#[derive(Debug, Default)]
pub struct Plan {
    /// What is due for deletion, parents first.
    pub due: Vec<Due>,
    /// What has been given notice, but is no longer due.
    pub saved: Vec<Reference>,
}

/// What a plan needs besides the state: the time, and the grace period.
#[derive(Clone, Copy)]
pub struct Clock {
    /// The time of day.
    pub now: SystemTime,
    /// `gc.grace`.
    pub grace: Duration,
}

/// A tag or an untagged manifest that a rule names.
struct Image {
    reference: Reference,
    digest: Digest,
    pushed: Pushed,
}

struct Planner<'p> {
    view: &'p View,
    repo: &'p RepoName,
    contents: Contents,
    clock: Clock,
    /// State time.
    time: Duration,
}

/// Plans for one repository.
///
/// # Errors
/// The state cannot be read.
pub fn plan(view: &View, rules: &Rules, repo: &RepoName, clock: Clock) -> Result<Plan, StateError> {
    let mut noticed: BTreeMap<_, _> = view.due_in(repo)?.into_iter().collect();
    let mut due = Vec::new();
    if rules.delete.iter().any(|rule| rule.repos.matches(repo)) {
        let (contents, time) = (Contents::read(view, repo)?, Duration::from_millis(view.time()?));
        let planner = Planner { view, repo, contents, clock, time };
        for (reference, digest, rule) in planner.due(rules)? {
            let since = noticed.remove(&reference).map(|since| Duration::from_millis(since.time));
            // A pull begins the notice anew.
            let begins = since.unwrap_or(time).max(planner.last_pull(digest)?.unwrap_or_default());
            let left = begins.saturating_add(rules.delete[rule].notice).saturating_sub(time);
            due.push(Due { reference, rule, is_noticed: since.is_some(), left });
        }
    }
    Ok(Plan { due, saved: noticed.into_keys().collect() })
}

impl Planner<'_> {
    /// Everything that is due, each with the image it belongs to and the first rule that deletes that image.
    fn due(&self, rules: &Rules) -> Result<Vec<(Reference, Digest, usize)>, StateError> {
        let untagged = self.contents.untagged();
        let mut images = BTreeMap::new();
        for (at, rule) in rules.delete.iter().enumerate().filter(|(_, rule)| rule.repos.matches(self.repo)) {
            let named = self.named(rules, rule, &untagged)?;
            for image in self.not_saved(rule, named)? {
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

    /// What the rule names and `keep` does not.
    fn named(
        &self,
        rules: &Rules,
        rule: &DeleteRule,
        untagged: &[(Digest, Pushed)],
    ) -> Result<Vec<Image>, StateError> {
        let tags = self.contents.tags.iter().filter(|(tag, ..)| rule.tags.matches(tag));
        let tags = tags.map(|(tag, digest, pushed)| (Some(tag), *digest, *pushed));
        let untagged =
            untagged.iter().filter(|_| rule.untagged).map(|(digest, pushed)| (None, *digest, *pushed));
        let mut named = Vec::new();
        for (tag, digest, pushed) in tags.chain(untagged).filter(|(tag, ..)| !rules.keeps(self.repo, *tag)) {
            let has_subject = tag.and_then(subject_of).map_or(Ok(false), |of| self.view.has_manifest(&of))?;
            if !has_subject && (!rule.build_cache || self.contents.is_build_cache(self.view, &digest)?) {
                let reference = tag.cloned().map_or(Reference::Digest(digest), Reference::Tag);
                named.push(Image { reference, digest, pushed });
            }
        }
        Ok(named)
    }

    /// The images that do not run and that no `unless` condition protects.
    fn not_saved(&self, rule: &DeleteRule, mut named: Vec<Image>) -> Result<Vec<Image>, StateError> {
        let is_within = |age: Duration, limit: Option<Duration>| limit.is_some_and(|limit| age < limit);
        named.sort_by_key(|image| Reverse(image.pushed.at));
        // Tags that came with one push are equally new.
        let last_of_newest = named
            .iter()
            .take(rule.unless.newest.unwrap_or_default())
            .next_back()
            .map(|image| image.pushed.at);
        let mut by_use = Vec::new();
        for image in named {
            let pushed = SystemTime::UNIX_EPOCH + Duration::from_millis(image.pushed.at);
            let pushed = self.clock.now.duration_since(pushed).unwrap_or_default();
            let pulled =
                self.last_pull(image.digest)?.map_or(Duration::MAX, |at| self.time.saturating_sub(at));
            let is_saved = last_of_newest.is_some_and(|last| image.pushed.at >= last)
                || is_within(pushed, rule.unless.pushed)
                || is_within(pulled, rule.unless.pulled)
                || self.runs(image.digest)?;
            by_use.push((pushed.min(pulled), is_saved, image));
        }
        by_use.sort_by_key(|(unused_for, ..)| *unused_for);
        let (mut room, mut counted, mut due) = (rule.unless.size, BTreeSet::new(), Vec::new());
        for (_, is_saved, image) in by_use {
            if let Some(left) = room {
                room = left.checked_sub(self.size(image.digest, &mut counted)?);
            }
            if !is_saved && room.is_none() {
                due.push(image);
            }
        }
        Ok(due)
    }

    /// The latest time, by the cluster's clock, at which the image or a part of it may have been pulled.
    fn last_pull(&self, digest: Digest) -> Result<Option<Duration>, StateError> {
        let pushed = self.contents.manifests.get(&digest).map_or(0, |manifest| manifest.pushed.index);
        let unknown = self.view.pulls_unknown_until()?.filter(|until| pushed <= until.index);
        let mut last = unknown.map(|until| Duration::from_millis(until.time));
        for part in self.contents.parts(digest) {
            let noted = self.view.pulled(&part)?.map(|pull| Duration::from_millis(pull.time));
            last = last.max(noted.map(|noted| noted + pulls::resolution(self.clock.grace)));
        }
        Ok(last)
    }

    fn runs(&self, digest: Digest) -> Result<bool, StateError> {
        for part in self.contents.parts(digest) {
            if !self.view.running(Some(&part))?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The bytes of those of the image's blobs that were not `counted` yet.
    fn size(&self, digest: Digest, counted: &mut BTreeSet<Digest>) -> Result<u64, StateError> {
        let mut size = 0;
        for part in self.contents.parts(digest) {
            let blobs = self.view.manifest(self.repo, &part)?.map(|row| row.blobs).unwrap_or_default();
            for blob in blobs.into_iter().filter(|blob| counted.insert(*blob)) {
                size += self.view.blob(&blob)?.map_or(0, |row| row.size);
            }
        }
        Ok(size)
    }
}

/// The manifest that a tag such as `sha256-<hex>.sig` belongs to. cosign and clients without the referrers API write them.
pub fn subject_of(tag: &Tag) -> Option<Digest> {
    tag.as_str().split('.').next()?.replacen('-', ":", 1).parse().ok()
}
