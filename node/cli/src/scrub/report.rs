//! The final report of `trow scrub`.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::scrub::{CorruptBlob, MetadataCondition, RepairOutcome, ScrubPass, StateReport};

use crate::table::Table;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    members: Vec<MemberReport>,
    /// The problems that need an operator, each with its remedy.
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct MemberReport {
    pub id: String,
    pub name: String,
    /// Whether the member runs a version without scrub support.
    pub too_old: bool,
    /// The member's last reported progress. `None` if it did not start a pass.
    pub pass: Option<ScrubPass>,
}

impl Report {
    /// Builds the report. `lost` is the total number of lost blobs in the cluster.
    pub(super) fn of(members: Vec<MemberReport>, lost: u64) -> Report {
        let mut problems: Vec<String> = members.iter().flat_map(problems).collect();
        let damage = members.iter().flat_map(|member| &member.pass).flat_map(|pass| &pass.damage);
        let named: BTreeSet<_> =
            damage.filter(|one| one.outcome == RepairOutcome::Lost).map(|one| one.digest).collect();
        let before = lost.saturating_sub(named.len() as u64);
        if before > 0 {
            let (blobs, were) = (pluralize(before, "blob"), if before == 1 { "was" } else { "were" });
            problems.push(format!("{blobs} {were} lost before this pass: see `trow cluster status`"));
        }
        Report { problems, members }
    }
}

fn problems(MemberReport { name, too_old, pass, .. }: &MemberReport) -> Vec<String> {
    let Some(pass) = pass.as_ref().filter(|pass| pass.ended_at_ms.is_some()) else {
        let why = if *too_old {
            "its version does not support scrubbing; upgrade it"
        } else {
            "it is unreachable; start it"
        };
        return vec![format!("{name} was not checked: {why}, then run `trow scrub` again")];
    };
    let mut problems = Vec::new();
    if let Some((what, remedy)) = pass.state.as_ref().and_then(StateReport::problem) {
        problems.push(format!("{name} {what}: {remedy}"));
    }
    if let Some(cause) = &pass.corrupt_log {
        problems.push(format!("{name} has a corrupt Raft log ({cause}): see docs/operations/corrupt-log.md"));
    }
    let unnamed = pass.damaged.saturating_sub(pass.damage.len() as u64);
    for (blobs, what) in [
        (
            count(pass, RepairOutcome::Lost),
            "with no intact replica: see `trow cluster status` for how to repair them",
        ),
        (
            count(pass, RepairOutcome::Waiting),
            "still waiting for repair from another node: see `trow cluster status`",
        ),
        (
            unnamed,
            "beyond those listed: see its log, check its disk, and take a backup before you replace it",
        ),
    ] {
        if blobs > 0 {
            problems.push(format!("{name} found {} {what}", pluralize(blobs, "corrupt blob")));
        }
    }
    if let Some(error) = &pass.error {
        let files = pluralize(pass.unchecked, "file");
        let rest =
            if pass.aborted { " and aborted the scrub, so its remaining files are unchecked" } else { "" };
        problems.push(format!(
            "{name} could not check {files} ({error}){rest}: check its disk and file permissions, then run `trow scrub` again"
        ));
    }
    problems
}

fn count(pass: &ScrubPass, outcome: RepairOutcome) -> u64 {
    pass.damage.iter().filter(|damage| damage.outcome == outcome).count() as u64
}

fn metadata(StateReport { verdict, why, .. }: &StateReport) -> String {
    match verdict {
        MetadataCondition::Sound => "intact".to_owned(),
        MetadataCondition::NotCompared => format!("not compared: {why}"),
        MetadataCondition::Replaced => format!("replaced: {why}"),
        MetadataCondition::Differs => "DIFFERS".to_owned(),
        MetadataCondition::DiffersAgain => "DIFFERS AGAIN".to_owned(),
        MetadataCondition::NoMajority => "NO MAJORITY".to_owned(),
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(["NAME", "BLOBS", "READ", "CORRUPT", "REPAIRED", "METADATA"]);
        for MemberReport { name, pass, .. } in &self.members {
            let cell = |text: fn(&ScrubPass) -> String| pass.as_ref().map_or_else(|| "-".to_owned(), text);
            table.row([
                name.clone(),
                cell(|pass| pass.blobs.to_string()),
                cell(|pass| human_bytes(pass.bytes)),
                cell(|pass| pass.damaged.to_string()),
                cell(|pass| count(pass, RepairOutcome::Healed).to_string()),
                cell(|pass| pass.state.as_ref().map_or_else(|| "-".to_owned(), metadata)),
            ]);
        }
        write!(f, "{table}")?;
        for MemberReport { name, pass, .. } in &self.members {
            if let Some(pass) = pass.as_ref().filter(|pass| pass.read_errors > 0) {
                write!(f, "\n{name}: {}; check its disk", pluralize(pass.read_errors, "read error"))?;
            }
            for CorruptBlob { digest, outcome } in pass.iter().flat_map(|pass| &pass.damage) {
                let outcome = match outcome {
                    RepairOutcome::Healed => "repaired from another node",
                    RepairOutcome::NotNeeded => "quarantined, not needed on this node",
                    RepairOutcome::Waiting => "quarantined, NOT REPAIRED yet",
                    RepairOutcome::Lost => "LOST",
                };
                write!(f, "\n{name}: {digest} {outcome}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Digest;

    use super::*;

    fn of(pass: Option<ScrubPass>) -> Report {
        Report::of(vec![MemberReport { id: String::new(), name: "n1".into(), too_old: false, pass }], 0)
    }

    #[test]
    fn damage_is_listed_and_is_a_problem_only_while_it_remains() {
        use RepairOutcome::{Healed, Lost, NotNeeded, Waiting};
        let digest = Digest::sha256(b"");
        for (outcome, problems) in [(Healed, 0), (NotNeeded, 0), (Waiting, 1), (Lost, 1)] {
            let damage = vec![CorruptBlob { digest, outcome }];
            let report =
                of(Some(ScrubPass { ended_at_ms: Some(1), damaged: 1, damage, ..ScrubPass::default() }));
            assert_eq!(report.problems.len(), problems, "{outcome:?}");
            assert!(report.to_string().contains(&format!("n1: {digest}")));
        }
    }

    #[test]
    fn a_member_that_did_not_come_to_its_end_is_a_problem() {
        for pass in [None, Some(ScrubPass::default())] {
            assert!(of(pass).problems[0].starts_with("n1 was not checked: it is unreachable"));
        }
    }
}
