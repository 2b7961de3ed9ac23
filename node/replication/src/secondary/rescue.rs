//! Protects a promoted site from the rules that collect the last pushes of its former primary.
//!
//! **Invariant:** while the finished `secondary` rule is kept, those rules move no tag and undo no deletion unless
//! that is approved. The promoted site is in use, and nothing shows which site's change is the later one.

use std::sync::Arc;

use trow_api_policy::replication::{Decision, Mode};
use trow_raft_state::StateError;
use trow_raft_state::replication::RuleRow;
use trow_raft_types::replication::LocalState;
use trow_raft_types::{Digest, Reference};

use super::Primary;
use crate::error::CopyError;
use crate::repository::Repo;
use crate::rule::RuleHandle;

/// Returns the name and the row of the last rule by which this site has followed the remote of `rule`.
fn promoted(rule: &RuleHandle) -> Result<Option<(&str, RuleRow)>, StateError> {
    let mut found = Vec::new();
    for other in
        rule.policy.rules.iter().filter(|it| it.mode == Mode::Secondary && it.remote == rule.rule.remote)
    {
        let row = rule.cx.metadata.local().rule(&other.name)?.filter(RuleRow::is_promoted);
        found.extend(row.map(|row| (other.name.as_str(), row)));
    }
    Ok(found.into_iter().max_by_key(|(_, row)| row.id))
}

/// Fails if the rule's remote is a former primary that has returned with an older state.
pub(crate) async fn check_history(rule: &Arc<RuleHandle>) -> Result<(), CopyError> {
    // A rule that was never approved has seen nothing of the remote.
    let Some((name, row)) = promoted(rule)?.filter(|(_, row)| row.primary().is_some()) else { return Ok(()) };
    let primary = Primary::observed(rule.clone());
    if !row.is_primary_behind && primary.continues(&row).await? {
        return Ok(());
    }
    Err(primary.failure(format_args!(
        "it was restored, recovered, replaced or rolled back after the rule {name} followed it, so it may have images \
         that were deleted since: remove this rule"
    )))
}

/// Returns what to do about a reference that is `source` at the remote.
pub(crate) fn decide(repo: &Repo, local: LocalState, source: Digest) -> Result<Decision, CopyError> {
    let decision = Decision::of(local, Some(source));
    if decision != Decision::Copy || promoted(&repo.rule)?.is_none() {
        return Ok(decision);
    }
    let is_deleted =
        matches!(repo.state(&Reference::Digest(source))?, LocalState { target: None, seen: Some(_) });
    Ok(if is_deleted || local.target.or(local.seen).is_some() { Decision::Conflict } else { Decision::Copy })
}
