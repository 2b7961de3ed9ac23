//! Finds what a rule pushes.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_policy::replication::Rule;
use trow_api_spec::image::attachment::{Subject, cosign_tags};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoKind, RepoName};

/// Returns the repositories that the rule selects.
pub(super) fn repositories(view: &View, rule: &Rule) -> Result<Vec<RepoName>, StateError> {
    let mut names = view.repos(None, usize::MAX)?;
    names.retain(|name| name.kind() == RepoKind::Local && rule.selects(name.as_str()));
    Ok(names)
}

/// Returns the selected tags of a repository and the attachments of their images, each with its digest.
pub(super) fn references(
    view: &View,
    rule: &Rule,
    repo: &RepoName,
) -> Result<BTreeMap<Reference, Digest>, StateError> {
    let mut found = BTreeMap::new();
    if !rule.selects(repo.as_str()) {
        return Ok(found);
    }
    for tag in rule.select_tags(view.tags(repo, None, usize::MAX)?).0 {
        let Some(row) = view.tag(repo, &tag)? else { continue };
        // The remote's index of referrers may have entries of its own, so it is extended and never replaced.
        if Subject::of_tag(&tag, &row.digest).is_none_or(|subject| subject.to_string() != tag.as_str()) {
            found.insert(Reference::Tag(tag), row.digest);
        }
    }
    let images: Vec<Digest> = found.values().copied().collect();
    found.extend(attachments(view, repo, images)?);
    Ok(found)
}

/// Returns the referrers and cosign tags of these images, of their children, and of those attachments in turn.
pub(super) fn attachments(
    view: &View,
    repo: &RepoName,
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
        for tag in cosign_tags(&digest) {
            let Some(row) = view.tag(repo, &tag)? else { continue };
            found.insert(Reference::Tag(tag), row.digest);
            unvisited.push(row.digest);
        }
    }
    Ok(found)
}
