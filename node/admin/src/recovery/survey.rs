//! Decides from the survivors' reports whether a recovery is allowed and whose metadata it uses, without side
//! effects.
//!
//! The members and voters are those of the most advanced survivor. Any other node's may be out of date.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trow_raft_state::lineage::LogEnd;
use trow_raft_types::{Member, NodeId};

/// A survivor's report on its log. Versions before feature level 10 send only `end`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SurvivorReport {
    #[serde(flatten)]
    pub end: LogEnd,
    /// The members as of the end of its log.
    #[serde(default)]
    pub members: Vec<Member>,
    #[serde(default)]
    pub voters: BTreeSet<NodeId>,
    /// Whether it abstains from elections, and therefore does not count towards a quorum.
    #[serde(default)]
    pub abstains: bool,
}

/// A running node of this cluster.
#[derive(Clone, Debug)]
pub(super) struct Survivor {
    pub id: NodeId,
    pub name: String,
    pub report: SurvivorReport,
}

/// The reports of all survivors.
pub(super) struct Survey {
    /// The most advanced first. Never empty.
    survivors: Vec<Survivor>,
}

impl Survey {
    /// Creates the survey. `me` comes first among equally advanced survivors.
    pub(super) fn new(me: Survivor, mut survivors: Vec<Survivor>) -> Survey {
        survivors.sort_by(|a, b| a.name.cmp(&b.name));
        survivors.insert(0, me);
        survivors.sort_by_key(|survivor| std::cmp::Reverse(survivor.report.end));
        Survey { survivors }
    }

    /// Returns the most advanced survivor.
    pub(super) fn source(&self) -> &Survivor {
        &self.survivors[0]
    }

    /// Splits the survivors into those with the most advanced log and the rest.
    pub(super) fn sources_and_others(&self) -> (&[Survivor], &[Survivor]) {
        let end = self.source().report.end;
        self.survivors.split_at(self.survivors.partition_point(|survivor| survivor.report.end == end))
    }

    pub(super) fn running(&self) -> BTreeSet<NodeId> {
        self.survivors.iter().map(|survivor| survivor.id).collect()
    }

    /// Returns the members that are or are not `running`, ordered by name.
    fn members(&self, running: bool) -> Vec<&Member> {
        let ids = self.running();
        let mut members: Vec<&Member> = self
            .source()
            .report
            .members
            .iter()
            .filter(|member| ids.contains(&member.id) == running)
            .collect();
        members.sort_by_key(|member| &member.name);
        members
    }

    pub(super) fn names(&self, running: bool) -> Vec<String> {
        self.members(running).into_iter().map(|member| member.name.clone()).collect()
    }

    /// Returns the names of the survivors whose logs may have lost acknowledged entries.
    pub(super) fn with_incomplete_log(&self) -> Vec<String> {
        self.survivors.iter().filter(|one| one.report.abstains).map(|one| one.name.clone()).collect()
    }

    /// Returns the nodes excluded from the new cluster: unreachable members, and running nodes that the most
    /// advanced survivor does not list. The logs of the latter are known to contain nothing that it lacks.
    pub(super) fn excluded(&self) -> BTreeSet<NodeId> {
        let members: BTreeSet<NodeId> = self.source().report.members.iter().map(|member| member.id).collect();
        &members ^ &self.running()
    }

    /// Checks that a recovery is needed and that `lost` names exactly the unreachable members, or fewer in a dry
    /// run. Returns the names without former members, which only a less advanced survivor still lists.
    pub(super) fn check(&self, lost: &[String], dry_run: bool) -> Result<Vec<String>, String> {
        let voters = &self.source().report.voters;
        let votes = |survivor: &&Survivor| voters.contains(&survivor.id) && !survivor.report.abstains;
        let voting = self.survivors.iter().filter(votes).count();
        if voting * 2 > voters.len() {
            return Err(format!(
                "{voting} of {} voters are reachable, which is a majority, so no recovery is needed: use `trow \
                 cluster remove` for a permanently lost node",
                voters.len()
            ));
        }
        let is_named =
            |member: &Member, name: &String| member.name == *name || member.id.to_string() == *name;
        let (unreachable, all) = (self.members(false), self.names(false));
        let listed: BTreeMap<NodeId, &Member> = self
            .survivors
            .iter()
            .flat_map(|survivor| &survivor.report.members)
            .map(|member| (member.id, member))
            .collect();
        let mut current = Vec::new();
        for name in lost {
            if unreachable.iter().any(|member| is_named(member, name)) {
                current.push(name.clone());
            } else if self
                .survivors
                .iter()
                .any(|survivor| survivor.name == *name || survivor.id.to_string() == *name)
            {
                return Err(format!("{name} is reachable, so it is not lost: omit it, or stop it first"));
            } else if !listed.values().any(|member| is_named(member, name)) {
                return Err(format!(
                    "{name:?} is not the name or ID of a node; the unreachable nodes are {}",
                    all.join(", ")
                ));
            }
        }
        let unnamed = unreachable.iter().filter(|member| !lost.iter().any(|name| is_named(member, name)));
        let unnamed: Vec<&str> = unnamed.map(|member| member.name.as_str()).collect();
        if unnamed.is_empty() || dry_run {
            return Ok(current);
        }
        Err(format!(
            "no response from {}: start every node that can still run. Only if these nodes are permanently lost, \
             run: trow recover --lost {}",
            unnamed.join(", "),
            all.join(" --lost ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::{Generation, MemberState};

    use super::*;

    fn survivor(id: u64, index: u64, members: &[u64]) -> Survivor {
        let member = |id: &u64| Member {
            id: NodeId(*id),
            name: format!("n{id}"),
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(1),
            max_level: 1,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        };
        let report = SurvivorReport {
            end: LogEnd { index, ..LogEnd::default() },
            members: members.iter().map(member).collect(),
            voters: members.iter().copied().map(NodeId).collect(),
            abstains: false,
        };
        Survivor { id: NodeId(id), name: format!("n{id}"), report }
    }

    fn check(call: &Survey, lost: &str) -> Result<String, String> {
        let lost: Vec<String> = lost.split_whitespace().map(str::to_owned).collect();
        call.check(&lost, false).map(|names| names.join(" "))
    }

    #[test]
    fn the_members_are_those_of_the_most_advanced_survivor() {
        let call = Survey::new(survivor(1, 10, &[1, 2, 3]), vec![survivor(4, 50, &[1, 3, 4, 5])]);
        assert_eq!(call.source().name, "n4");
        assert!(check(&call, "n2 n3").unwrap_err().contains("no response from n5"));
        assert_eq!(check(&call, "n2 n3 n5").unwrap(), "n3 n5");
        assert!(check(&call, "n3 n4 n5").unwrap_err().contains("n4 is reachable"));
        assert_eq!(call.excluded(), [NodeId(3), NodeId(5)].into());
    }

    #[test]
    fn a_majority_that_a_stale_node_does_not_know_prevents_a_recovery_unless_it_abstains() {
        let mut others = vec![survivor(4, 50, &[1, 4, 5])];
        let call = Survey::new(survivor(1, 10, &[1, 2, 3]), others.clone());
        assert!(check(&call, "n2 n3 n5").unwrap_err().contains("2 of 3 voters are reachable"));
        others[0].report.abstains = true;
        assert_eq!(check(&Survey::new(survivor(1, 10, &[1, 2, 3]), others), "n5").unwrap(), "n5");
    }

    #[test]
    fn the_report_of_an_earlier_version_is_understood_in_both_directions() {
        let report = survivor(1, 10, &[1]).report;
        let end: LogEnd = serde_json::from_value(serde_json::json!(report)).unwrap();
        assert_eq!(serde_json::from_value::<SurvivorReport>(serde_json::json!(end)).unwrap().end, report.end);
    }
}
