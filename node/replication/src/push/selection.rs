//! Finds what a rule pushes.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_policy::replication::Rule;
use trow_api_spec::image::attachment::{Subject, cosign_tags};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::REPLICATION_ACTOR;
use trow_raft_types::{Digest, Reference, RepoKind, RepoName, Tag};

use crate::rule::RuleHandle;

/// Returns the repositories that the rule selects.
pub(super) fn repositories(view: &View, rule: &Rule) -> Result<Vec<RepoName>, StateError> {
    let mut names = view.repos(None, usize::MAX)?;
    names.retain(|name| name.kind() == RepoKind::Local && rule.selects(name.as_str()));
    Ok(names)
}

/// The attachment tags of a repository that have a prefix or an unusual suffix, by their subject.
pub(super) type UnusualTags = BTreeMap<Subject, Vec<Tag>>;

/// What a rule pushes from one repository.
#[derive(Default)]
pub(super) struct Selection {
    /// The selected tags and the attachments of their images, each with its digest.
    pub(super) references: BTreeMap<Reference, Digest>,
    pub(super) unusual_tags: UnusualTags,
}

pub(super) fn of(view: &View, handle: &RuleHandle, repo: &RepoName) -> Result<Selection, StateError> {
    let rule = &handle.rule;
    if !rule.selects(repo.as_str()) {
        return Ok(Selection::default());
    }
    let (tags, mut found, mut unusual_tags) =
        (view.tags(repo, None, usize::MAX)?, BTreeMap::new(), UnusualTags::new());
    for tag in &tags {
        let Some(subject) = Subject::from_tag_name(tag) else { continue };
        let is_usual = subject.digest().is_some_and(|digest| cosign_tags(&digest).any(|usual| usual == *tag));
        if !is_usual && subject.to_string() != tag.as_str() {
            unusual_tags.entry(subject).or_default().push(tag.clone());
        }
    }
    for tag in rule.select_tags(tags).0 {
        let Some(row) = view.tag(repo, &tag)? else { continue };
        // The remote's index of referrers may have entries of its own, so it is extended and never replaced.
        if Subject::of_tag(&tag, &row.digest).is_none_or(|subject| subject.to_string() != tag.as_str()) {
            found.insert(Reference::Tag(tag), row.digest);
        }
    }
    let images: Vec<Digest> = found.values().copied().collect();
    found.extend(attachments(view, repo, &unusual_tags, images)?);
    // A copy must not be pushed back over its source, which may have moved on.
    let name = rule.local_name(repo.as_str());
    let is_source =
        |other: &&Rule| name.is_some() && other.remote == rule.remote && other.source_name(repo) == name;
    for other in handle.policy.rules.iter().filter(is_source) {
        let Some(record) = view.rule(&other.name)?.map(|row| row.record()) else { continue };
        for (reference, digest) in std::mem::take(&mut found) {
            // A rollback also has the digest that was copied.
            let is_set_here = match &reference {
                Reference::Tag(tag) => {
                    view.tag(repo, tag)?.is_some_and(|row| !row.by.starts_with(REPLICATION_ACTOR))
                }
                Reference::Digest(_) => false,
            };
            let is_copy = !is_set_here && view.local_state(&record, repo, &reference)?.seen == Some(digest);
            found.extend((!is_copy).then_some((reference, digest)));
        }
    }
    Ok(Selection { references: found, unusual_tags })
}

/// Returns the referrers and attachment tags of these images, of their children, and of those attachments in turn.
pub(super) fn attachments(
    view: &View,
    repo: &RepoName,
    unusual_tags: &UnusualTags,
    mut unvisited: Vec<Digest>,
) -> Result<BTreeMap<Reference, Digest>, StateError> {
    let (mut found, mut visited) = (BTreeMap::new(), BTreeSet::new());
    while let Some(digest) = unvisited.pop() {
        if !visited.insert(digest) {
            continue;
        }
        let Some(row) = view.manifest(repo, &digest)? else { continue };
        unvisited.extend(row.children);
        view.referrers(repo, &digest, None, &mut |referrer, _| {
            found.insert(Reference::Digest(referrer), referrer);
            unvisited.push(referrer);
            Ok(true)
        })?;
        let unusual = unusual_tags.get(&Subject::of(&digest)).into_iter().flatten().cloned();
        for tag in cosign_tags(&digest).chain(unusual) {
            let Some(row) = view.tag(repo, &tag)?.filter(|row| row.digest != digest) else { continue };
            found.insert(Reference::Tag(tag), row.digest);
            unvisited.push(row.digest);
        }
    }
    Ok(found)
}
