//! The status warnings for rules that copy nothing, or not everything.

use trow_api_admin::text::pluralize;
use trow_api_admin::types::finding::{Finding, REPLICATION_HELD};
use trow_api_admin::types::replication::{Phase, RuleStatus};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_raft_state::{StateError, View};

use crate::Replication;

impl WarningSource for Replication {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let rules = crate::status(view, None, 0)?.rules;
        Ok(rules.iter().filter_map(|rule| warning(rule, self.0.remotes.contains_key(&rule.remote))).collect())
    }
}

fn warning(rule: &RuleStatus, has_remote: bool) -> Option<Finding> {
    let RuleStatus { name, remote, .. } = rule;
    let see = format!("see `trow replication status {name}`");
    match (rule.phase, &rule.problem) {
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
