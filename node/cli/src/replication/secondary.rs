//! `trow replication approve` and `promote`, which start and end a secondary.

use serde_json::json;
use trow_api_admin::endpoints::replication::{ApproveRule, FinishRule, GetReplicationStatus, ListLosses};
use trow_api_admin::text::pluralize;
use trow_api_admin::types::replication::{Phase, RuleStatus};
use trow_api_admin::types::secondary::{Loss, Losses};

use super::status::{details, printable};
use crate::common::Common;
use crate::failure::Failure;
use crate::output;

/// Returns the status of a rule, if it is a `secondary` rule.
pub(super) fn status(rule: &str, common: &Common) -> Result<Option<RuleStatus>, Failure> {
    let status = common.call(GetReplicationStatus { rule: Some(rule.to_owned()) })?;
    Ok(status.rules.into_iter().find(RuleStatus::is_secondary))
}

/// Starts a held rule. It lists all losses first, and accepts them only with `force`.
pub(super) fn approve(rule: &RuleStatus, force: bool, common: &Common) -> Result<(), Failure> {
    let RuleStatus { name, remote, .. } = rule;
    let Losses { id, losses } = common.call(ListLosses { rule: name.clone() })?;
    let list: String =
        losses.iter().map(|Loss { name, effect }| format!("  {}: {effect}\n", printable(name))).collect();
    let list = format!(
        "Following {remote} deletes or changes {} here:\n{list}",
        pluralize(losses.len() as u64, "item")
    );
    let report =
        |is_approved| json!({ "rule": name, "image": null, "approved": is_approved, "losses": losses });
    if !losses.is_empty() && !force {
        let why = format!(
            "the rule {name} stays held. Make the changes that you want to keep at {remote}, such as pushes and \
             revocations. To give up the rest, add --force"
        );
        return Err(Failure::Failed(why).after(common.print(&report(false), |_| list.trim_end().to_owned())));
    }
    if !losses.is_empty() {
        // This precedes the approval even if standard output is JSON.
        output::note(&list.trim_end());
    }
    common.call(ApproveRule { rule: name.clone(), image: None, discard: Some(id) })?;
    common.print(&report(true), |_| {
        format!("This site follows {remote}. See `trow replication status {name}`.")
    })
}

/// Ends a rule without contacting the primary, after it has shown what may be missing.
pub(super) fn promote(rule: &RuleStatus, common: &Common) -> Result<(), Failure> {
    let RuleStatus { name, remote, .. } = rule;
    if rule.phase != Phase::Finished {
        output::note(&format!(
            "{}\n  Lag: {}, with {} waiting and {} failed.",
            details(rule),
            rule.lag().unwrap_or_default(),
            rule.waiting,
            rule.failed
        ));
    }
    common.call(FinishRule { rule: name.clone(), revision: None })?;
    let report = json!({ "rule": name, "finished": true, "complete": null, "findings": [], "notes": [], "before": rule });
    common.print(&report, |_| {
        let since = rule.caught_up_at.as_ref().map_or("at any time".to_owned(), |time| format!("since {time}"));
        format!(
            "This site is promoted, and accepts changes.\nIt may lack what was changed at {remote} {since}: repeat \
             those revocations and deletions here.\nKeep clients away from {remote}, and keep the rule {name}, until \
             {remote} has rejoined."
        )
    })
}
