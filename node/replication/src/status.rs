//! Reports the progress of the rules from the metadata, so that every node gives the same result.

use trow_api_admin::types::replication::{Phase, RESTORED, ReplicationStatus, RuleFailure, RuleStatus};
use trow_api_policy::replication::ReplicationPolicy;
use trow_raft_state::replication::{Lane, RuleRow};
use trow_raft_state::{PolicyKind, StateError, View};
use trow_raft_types::clock;

use crate::ownership::Owners;

/// How long the status mentions the repositories that a new policy has moved, in milliseconds.
const TRANSFER_NOTICE: u64 = 24 * 3_600_000;

/// Returns the status of all rules, or of the one named `only`, with up to `failures_max` failures each. If that is
/// 0, there are no warnings either.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn status(view: &View, only: Option<&str>, failures_max: usize) -> Result<ReplicationStatus, StateError> {
    let (policy, mut rules) = (ReplicationPolicy::load(view)?, Vec::new());
    let (owners, replaced) =
        (Owners::of(view, &policy)?, if failures_max > 0 { recently_replaced(view)? } else { None });
    let transfers =
        replaced.as_ref().map(|old| Owners::of(view, old)).transpose()?.map(|old| old.transfers(&owners));
    for rule in policy.rules.iter().filter(|rule| only.is_none_or(|name| rule.name == name)) {
        let Some(row) = view.rule(&rule.name)? else { continue };
        let phase = match () {
            () if row.is_finished => Phase::Finished,
            () if view.is_held(&row)? => Phase::Held,
            () if rule.is_paused => Phase::Paused,
            () => Phase::Active,
        };
        let mut failures = Vec::new();
        for item in view.lane(row.id, Lane::Failed, failures_max)?.into_iter().take(failures_max) {
            let Some(queued) = view.queued(row.id, &item)? else { continue };
            failures.push(RuleFailure {
                image: item.to_string(),
                reason: queued.reason,
                attempts: queued.attempts,
            });
        }
        let mut warnings = if failures_max > 0 { owners.warnings(rule) } else { Vec::new() };
        let gained = transfers.iter().flatten().filter(|transfer| transfer.to.name == rule.name);
        warnings.extend(gained.map(|transfer| format!("with the current policy, {transfer}")));
        if phase != Phase::Finished && failures_max > 0 {
            warnings.extend(row.undeleted.iter().chain(&row.notes).cloned());
            if rule.is_push {
                warnings.extend(crate::push::record::expired_warning(view, &rule.name, &row, failures_max)?);
            }
        }
        // A secondary's pass also waits for its deletions.
        let is_completing =
            row.is_secondary() && row.waiting + row.failed == 0 && row.caught_up_at != row.pass_started_at;
        let time = |millis: u64| (millis > 0).then(|| clock::timestamp(millis));
        rules.push(RuleStatus {
            name: rule.name.clone(),
            mode: rule.mode.as_str().to_owned(),
            remote: rule.remote.clone(),
            pushes: rule.is_push,
            phase,
            held_because: (phase == Phase::Held).then(|| hold_reason(&row).to_owned()),
            listing: !row.is_finished
                && (row.is_pass_requested
                    || !row.has_read_catalog
                    || row.waiting_listings > 0
                    || is_completing),
            caught_up_at: time(caught_up_at(&row)),
            lag_ms: lag(&row),
            max_lag_ms: u64::try_from(rule.max_lag.as_millis()).unwrap_or(u64::MAX),
            last_relayed_at: time(row.relayed_at),
            repositories: row.repos,
            repositories_done: row.known_repos,
            waiting: row.waiting + row.waiting_listings,
            failed: row.failed + row.failed_listings,
            copied_tags: row.copied_tags,
            copied_manifests: row.copied_manifests,
            copied_bytes: row.bytes,
            conflicts: row.conflicts,
            problem: Some(row.problem).filter(|problem| !problem.is_empty() && phase == Phase::Active),
            failures,
            warnings,
        });
    }
    Ok(ReplicationStatus { revision: view.replication_revision()?, rules, stale: false })
}

/// How far in the future a pass may have started. A later time is from a wrong clock, and counts as none.
const SKEW_MAX_MS: u64 = 10_000;

/// Returns the start of the last complete pass, or 0.
fn caught_up_at(row: &RuleRow) -> u64 {
    let at = row.last_complete_pass();
    if row.is_secondary() && at > clock::now() + SKEW_MAX_MS { 0 } else { at }
}

fn lag(row: &RuleRow) -> u64 {
    match caught_up_at(row) {
        _ if row.is_finished => 0,
        // Until its first complete pass, a secondary may lack images of any age.
        since if row.is_secondary() => clock::now().saturating_sub(since),
        since => clock::now().saturating_sub(since.max(row.set_at)),
    }
}

fn hold_reason(row: &RuleRow) -> &'static str {
    match row.primary() {
        None if row.is_secondary() => "it is new",
        _ if row.is_primary_behind => "the primary was restored, recovered, replaced or rolled back",
        _ => RESTORED,
    }
}

/// Returns the previous policy, if it was replaced within [`TRANSFER_NOTICE`].
fn recently_replaced(view: &View) -> Result<Option<ReplicationPolicy>, StateError> {
    let row = match view.revisions(PolicyKind::Replication)?.as_slice() {
        [.., (previous, _), (_, current)] if clock::now().saturating_sub(current.at) < TRANSFER_NOTICE => {
            view.policy_at(PolicyKind::Replication, *previous)?
        }
        _ => None,
    };
    Ok(row.and_then(|row| ReplicationPolicy::parse(&String::from_utf8_lossy(&row.document)).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_a_secondary_is_unknown_after_its_clock_was_set_back() {
        let row = |caught_up_at| RuleRow {
            identity: "secondary paris".to_owned(),
            caught_up_at,
            ..RuleRow::default()
        };
        let now = clock::now();
        assert!((5000..now).contains(&lag(&row(now - 5000))));
        assert!(lag(&row(now + 7_200_000)) >= now);
    }
}
