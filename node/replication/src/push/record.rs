//! What a rule has pushed to its remote before.

use trow_api_admin::text::pluralize;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::replication::RuleRow;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SAFE_DEFAULTS_LEVEL;
use trow_raft_types::replication::WorkItem;
use trow_raft_types::{Digest, Reference, RepoName};

/// The reason of a tag that has an image at the remote which the rule did not push.
pub(super) const MOVED: &str = "the remote has another image under this tag, which this rule did not push";

/// Returns the reason of an expired reference. It stands in for the record until the feature level allows one.
pub(super) fn expired_reason(digest: &Digest) -> String {
    format!("the remote lacks {digest}, and may have expired it")
}

/// Returns whether the feature level allows a record.
pub(super) fn is_kept(view: &View) -> Result<bool, StateError> {
    Ok(view.level()? >= SAFE_DEFAULTS_LEVEL)
}

/// Returns whether the record needs no update for a reference that was checked at the remote.
pub(super) fn is_current(
    view: &View,
    rule: &RuleRow,
    repo: &RepoName,
    reference: &Reference,
    digest: &Digest,
) -> Result<bool, StateError> {
    Ok(!is_kept(view)?
        || view.seen(&rule.push_record(), repo, reference)?.is_some_and(|seen| seen.digest == *digest))
}

/// Returns the digest that the rule has left at the remote under a reference.
pub(super) fn pushed(
    view: &View,
    rule: &RuleRow,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<Digest>, StateError> {
    if let Some(seen) = view.seen(&rule.push_record(), repo, reference)? {
        return Ok(Some(seen.digest));
    }
    // A rule that is older than the record has pushed what existed before its last pass, unless that failed.
    if (1..=rule.caught_up_at).contains(&rule.recorded_from) {
        return Ok(None);
    }
    let queued = view.queued(rule.id, &WorkItem::of(repo, reference.clone()))?;
    let has_failed = queued.is_some_and(|row| !row.reason.is_empty() && !row.reason.contains(MOVED));
    let passed_at = if has_failed { rule.last_complete_pass() } else { rule.caught_up_at };
    Ok(match reference {
        Reference::Tag(tag) => view.tag(repo, tag)?.and_then(|row| {
            let earlier = row.history.iter().map(|earlier| (earlier.digest, earlier.at));
            std::iter::once((row.digest, row.at))
                .chain(earlier)
                .find(|(_, at)| *at < passed_at)
                .map(|(digest, _)| digest)
        }),
        Reference::Digest(digest) => {
            view.manifest(repo, digest)?.filter(|row| row.pushed_at < passed_at).map(|_| *digest)
        }
    })
}

/// Returns whether the remote was found to have deleted a reference with this digest.
pub(super) fn is_expired(
    view: &View,
    rule: &RuleRow,
    repo: &RepoName,
    reference: &Reference,
    digest: &Digest,
) -> Result<bool, StateError> {
    let seen = view.seen(&rule.push_record(), repo, reference)?;
    Ok(seen.is_some_and(|seen| seen.is_dismissed && seen.digest == *digest))
}

/// Describes the tags that the remote has deleted and that are unchanged here, and names up to `listed_max` of them.
pub(crate) fn expired_warning(
    view: &View,
    name: &str,
    rule: &RuleRow,
    listed_max: usize,
) -> Result<Option<String>, StateError> {
    let mut tags = Vec::new();
    for repo in view.expected_repos(rule.id)? {
        for (reference, seen) in view.seen_in(&rule.push_record(), &repo)? {
            if let Reference::Tag(tag) = &reference
                && seen.is_dismissed
                && Subject::of_tag(tag, &seen.digest).is_none()
                && view.tag(&repo, tag)?.is_some_and(|row| row.digest == seen.digest)
            {
                tags.push(format!("{repo}:{tag}"));
            }
        }
    }
    let count = pluralize(tags.len() as u64, "tag");
    let which = if tags.len() > listed_max { ", including" } else { ":" };
    tags.truncate(listed_max);
    Ok((!tags.is_empty()).then(|| {
        format!(
            "the remote has deleted {count} that this rule pushed{which} {}. To push one again, run `trow replication \
             approve {name} REPO:TAG`, or for all, `trow replication run {name}`",
            tags.join(", ")
        )
    }))
}
