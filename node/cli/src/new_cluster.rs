//! Waits for the nodes to switch to the new cluster after a recovery or restore.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_admin::endpoints::cluster::GetStatus;
use trow_api_admin::types::finding::{
    POLICY_UNENFORCEABLE, REPLICATION_HELD, ROBOT_SECRETS_UNCHECKED, SSO_USERS_UNCHECKED,
};
use trow_api_admin::types::status::{ClusterStatus, MemberCondition, MemberRole, MemberStatus};
use trow_raft_types::ClusterId;
use trow_raft_types::limits::VOTERS_MAX;

use super::client::Client;
use super::failure::Failure;
use super::spinner::spinner;

/// The timeout, which allows for sending each node a full snapshot.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until `cluster` has a quorum, and the named members have its metadata and their voting roles.
pub(crate) async fn wait(client: &Client, cluster: ClusterId, names: &[String]) -> Result<(), Failure> {
    let (_at_work, until) =
        (spinner("waiting for the nodes to switch to the new cluster".to_owned()), Instant::now() + TIMEOUT);
    let mut late = names.join(", ");
    while Instant::now() < until {
        // The node is briefly unreachable during the switch.
        if let Ok(status) = client.call(GetStatus::default()).await
            && status.cluster_id == Some(cluster.to_string())
            && status.quorum
        {
            let behind = status
                .members
                .iter()
                .filter(|member| names.contains(&member.name) && !has_switched(member, &status));
            late = behind.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
            if late.is_empty() {
                return Ok(());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Failure::Failed(format!(
        "the new cluster {cluster} has started, but not yet on {late}: see their logs and `trow cluster status`; do not run this again"
    )))
}

fn has_switched(member: &MemberStatus, status: &ClusterStatus) -> bool {
    let voters = status.members.iter().filter(|member| member.role == MemberRole::Voter).count();
    let needs_no_vote = voters >= VOTERS_MAX || member.state == MemberCondition::Draining;
    member.state != MemberCondition::Down
        && member.applied > Some(0)
        && (member.role == MemberRole::Voter || needs_no_vote)
}

/// Returns a step for each status warning that a restore or a recovery can cause.
pub(crate) async fn steps_for_warnings(client: &Client) -> Vec<String> {
    const KINDS: [&str; 4] =
        [POLICY_UNENFORCEABLE, REPLICATION_HELD, SSO_USERS_UNCHECKED, ROBOT_SECRETS_UNCHECKED];
    let Some(warnings) = client.call(GetStatus::default()).await.ok().and_then(|status| status.warnings)
    else {
        return vec!["Check `trow cluster status` and `trow replication status` for warnings.".to_owned()];
    };
    let caused = warnings.iter().filter(|warning| KINDS.contains(&&*warning.kind));
    caused.map(|warning| format!("Warning: {}.", warning.with_action())).collect()
}
