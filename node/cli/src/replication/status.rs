//! `trow replication status`.

use trow_api_admin::endpoints::replication::GetReplicationStatus;
use trow_api_admin::text::{human_bytes, is_deceptive, pluralize};
use trow_api_admin::types::replication::{Phase, ReplicationStatus, RuleStatus};

use crate::common::Common;
use crate::failure::Failure;
use crate::table::Table;

pub(super) fn print(rule: Option<String>, common: &Common) -> Result<(), Failure> {
    let status = common.call(GetReplicationStatus { rule })?;
    let printed = common.print(&status, text);
    if status.stale { Err(Failure::Stale.after(printed)) } else { printed }
}

fn text(status: &ReplicationStatus) -> String {
    let stale = if status.stale { "Stale: not confirmed by a quorum.\n\n" } else { "" };
    if status.rules.is_empty() {
        return format!("{stale}There are no replication rules.");
    }
    let remote = if status.rules.iter().any(|rule| rule.pushes) { "REMOTE" } else { "FROM" };
    let mut table = Table::new(["RULE", "MODE", remote, "PHASE", "REPOSITORIES", "WAITING", "FAILED", "LAG"])
        .droppable(&["FROM", "REMOTE", "MODE", "REPOSITORIES"]);
    for rule in &status.rules {
        table.row([
            rule.name.clone(),
            rule.mode.clone(),
            if rule.pushes { format!("to {}", rule.remote) } else { rule.remote.clone() },
            rule.phase.as_str().to_owned(),
            format!("{}/{}", rule.repositories_done, rule.repositories),
            rule.waiting.to_string(),
            rule.failed.to_string(),
            rule.lag().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    format!("{stale}{table}\n\n{}", status.rules.iter().map(details).collect::<Vec<_>>().join("\n\n"))
}

pub(super) fn details(rule: &RuleStatus) -> String {
    let RuleStatus { name, .. } = rule;
    let mut lines = vec![format!(
        "{name}: copied {}, {} and {}; {}.",
        pluralize(rule.copied_tags, "tag"),
        pluralize(rule.copied_manifests, "manifest"),
        human_bytes(rule.copied_bytes),
        pluralize(rule.conflicts, "conflict")
    )];
    match (rule.phase, &rule.caught_up_at) {
        (Phase::Finished, _) => {}
        (Phase::Held, _) => lines.push(format!(
            "Held, because {}. To continue, run `trow replication approve {name}`.",
            rule.hold_reason()
        )),
        (_, time) if rule.failed > 0 => lines.push(format!(
            "Not caught up, because of {}. {}",
            pluralize(rule.failed, "failure"),
            time.as_ref().map_or("No pass has been complete.".to_owned(), |time| {
                format!("The last complete pass started at {time}.")
            })
        )),
        (_, Some(time)) => lines.push(format!("Caught up to the pass that started at {time}.")),
        (_, None) => lines.push("The first pass is not complete.".to_owned()),
    }
    lines.extend(rule.last_relayed_at.iter().map(|time| format!("Last relayed pull: {time}.")));
    lines.extend(rule.warnings.iter().map(|warning| format!("Warning: {}.", printable(warning))));
    lines.extend(rule.problem.iter().map(|problem| format!("Stalled: {}", printable(problem))));
    lines.extend(
        rule.failures
            .iter()
            .map(|failure| format!("Failed: {}: {}", failure.image, printable(&failure.reason))),
    );
    if let more @ 1.. = rule.failed.saturating_sub(rule.failures.len() as u64) {
        lines.push(format!(
            "{more} more failed: `trow replication verify {name}` lists everything that is missing."
        ));
    }
    lines.join("\n  ")
}

/// Escapes the characters in a remote's text that a terminal would interpret.
pub(super) fn printable(text: &str) -> String {
    let escape =
        |c: char| if c.is_control() || is_deceptive(c) { c.escape_unicode().to_string() } else { c.into() };
    text.chars().map(escape).collect()
}
