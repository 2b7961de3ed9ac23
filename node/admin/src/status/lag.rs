//! Finds the members that lag in applying committed entries.
//!
//! In a busy cluster every follower lags slightly, so a member gets one second to catch up.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_admin::types::status::Lag;
use trow_raft_types::NodeId;

use crate::survey::{MemberReport, Members, SurveyKind};

const CATCH_UP: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);
/// An unreachable member holds up each survey for this long.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the members in `reports` that do not apply the entry `confirmed` in time. If this node could not
/// confirm a read, it may be stalled itself, so the leader's commit index is used instead.
pub(super) async fn find(
    cluster: &dyn Members,
    reports: &[MemberReport],
    confirmed: Option<u64>,
) -> BTreeMap<NodeId, Lag> {
    let of_leader = |report: &MemberReport| {
        report
            .latest_status()
            .filter(|status| status.leader == Some(report.node))
            .map(|status| status.committed)
    };
    let committed = confirmed.or_else(|| reports.iter().filter_map(of_leader).max()).unwrap_or(0);
    let applied = |report: &MemberReport| Some((report.node, report.latest_status()?.applied));
    let first: BTreeMap<NodeId, u64> = reports.iter().filter_map(applied).collect();
    let (mut behind, deadline) = (first.clone(), Instant::now() + CATCH_UP);
    behind.retain(|_, applied| *applied < committed);
    while !behind.is_empty() && Instant::now() < deadline {
        sleep(POLL).await;
        for (node, now) in cluster.survey(SurveyKind::Alive, SURVEY_TIMEOUT).await.iter().filter_map(applied)
        {
            behind.entry(node).and_modify(|applied| *applied = now);
        }
        behind.retain(|_, applied| *applied < committed);
    }
    let lag = |(node, now)| (node, if now > first[&node] { Lag::CatchingUp } else { Lag::Stalled });
    behind.into_iter().map(lag).collect()
}

#[cfg(test)]
mod tests {

    use trow_cluster::peers::PeerStatus;

    use super::*;
    use crate::tests::FakeMembers;

    fn reports(applied: [u64; 4]) -> Vec<MemberReport> {
        let report = |(node, applied)| MemberReport {
            node: NodeId(node),
            report: Some(PeerStatus {
                applied,
                committed: applied,
                leader: Some(NodeId(1)),
                ..PeerStatus::default()
            }),
            late: None,
            since_last_contact: None,
            unreachable_for: Duration::ZERO,
        };
        (1..).zip(applied).map(report).collect()
    }

    #[tokio::test]
    async fn only_members_that_stay_behind_lag_and_one_without_progress_is_stalled() {
        let cluster = FakeMembers { reports: reports([12, 10, 9, 8]), ..FakeMembers::default() };
        for confirmed in [Some(10), None] {
            let lagging = find(&cluster, &reports([10, 8, 8, 8]), confirmed).await;
            assert_eq!(lagging, [(NodeId(3), Lag::CatchingUp), (NodeId(4), Lag::Stalled)].into());
        }
    }
}
