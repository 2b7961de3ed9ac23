//! The status warnings for rules that copy nothing, or not everything.

use trow_api_admin::text::{human_duration, pluralize};
use trow_api_admin::types::finding::{Finding, REPLICATION_HELD};
use trow_api_admin::types::replication::{Phase, RuleStatus};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_raft_state::{StateError, View};

use crate::Replication;

impl WarningSource for Replication {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let rules = crate::status(view, None, 0)?.rules;
        let has_remote = |rule: &RuleStatus| self.0.remotes.contains_key(&rule.remote);
        let mut warnings: Vec<_> = rules.iter().filter_map(|rule| warning(rule, has_remote(rule))).collect();
        let Some((name, row)) = view.secondary_rule()? else { return Ok(warnings) };
        for (findings, kind, text) in [
            (
                row.undeleted,
                "replication_undeleted",
                "this secondary keeps images that its primary has deleted",
            ),
            (
                row.notes,
                "replication_differs",
                "this secondary has differences that following its primary does not resolve",
            ),
        ] {
            let see = format!("see `trow replication status {name}`");
            warnings.extend((!findings.is_empty()).then(|| Finding::warning(kind, text.to_owned(), see)));
        }
        Ok(warnings)
    }
}

fn warning(rule: &RuleStatus, has_remote: bool) -> Option<Finding> {
    let RuleStatus { name, remote, .. } = rule;
    let see = format!("see `trow replication status {name}`");
    match (rule.phase, &rule.problem) {
        (Phase::Held, _) if rule.is_secondary() => Some(Finding::warning(
            REPLICATION_HELD,
            format!(
                "this site is read-only, and receives no images or revocations. The rule {name} is held, because {}",
                rule.hold_reason()
            ),
            format!(
                "to follow {remote}, run `trow replication approve {name}`. To keep this site's state and accept changes, run `trow replication promote {name}`"
            ),
        )),
        (Phase::Paused | Phase::Active, None)
            if rule.is_secondary() && (rule.failed == 0 || rule.phase == Phase::Paused) =>
        {
            let text = match rule.phase {
                Phase::Paused => {
                    format!("the rule {name} is paused, so this secondary receives no images or revocations")
                }
                _ if rule.caught_up_at.is_none() => {
                    format!("this secondary has not caught up with {remote} yet")
                }
                _ if rule.lag_ms > rule.max_lag_ms => {
                    format!("this secondary is {} behind {remote}", human_duration(rule.lag_ms))
                }
                _ => return None,
            };
            Some(Finding::warning("replication_lagging", text, see))
        }
        (Phase::Finished | Phase::Paused, _) => None,
        (Phase::Held, _) => {
            let mut text = format!(
                "the replication rule {name} is held after a restore or recovery, and copies nothing"
            );
            let mut action = format!("run `trow replication approve {name}`, or remove the rule");
            if !has_remote {
                text += &format!(". Its remote {remote} is not configured");
                action = format!("add [remote.{remote}] to every node and {action}");
            }
            if !has_remote && rule.mode == "migrate" {
                text += ", so pulls of uncopied images fail, and pushes may too";
            }
            Some(Finding::warning(REPLICATION_HELD, text, action))
        }
        // The problem is the remote's text, which only the rule's status escapes.
        (Phase::Active, Some(_)) => Some(Finding::warning(
            "replication_stalled",
            format!("the replication rule {name} is stalled"),
            see,
        )),
        (Phase::Active, None) => (rule.failed > 0).then(|| {
            let text = format!("the replication rule {name} has {}", pluralize(rule.failed, "failed item"));
            Finding::warning("replication_failing", text, see)
        }),
    }
}
