//! `upgrade/finish`: raises the feature level without waiting for `cluster.level_delay`.

use std::time::Duration;

use trow_api_admin::endpoints::cluster::FinishUpgrade;
use trow_api_admin::types::status::FinishUpgradeResponse;
use trow_raft_consensus::Metadata;
use trow_raft_state::LevelRise;
use trow_raft_types::{Member, Outcome, Rejection};

use super::error::AdminError;
use super::metadata::READ_BEFORE_WRITE_TIMEOUT;
use super::request::Request;
use super::router::Scope;

/// The timeout for the leader to raise the level. It checks four times per second.
const RAISE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn routes(routes: &mut Scope<'_>) {
    routes.add(finish);
}

async fn finish(r: Request<FinishUpgrade>) -> Result<FinishUpgradeResponse, AdminError> {
    r.audited(("upgrade", "finished"), raise_level(&r.metadata, r.actor())).await
}

/// Asks the leader to raise the level to the highest that every member supports, and waits until it has.
async fn raise_level(metadata: &Metadata, actor: &str) -> Result<FinishUpgradeResponse, AdminError> {
    loop {
        let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
        let Some((level, command)) = LevelRise::finish(&view)? else {
            let level = view.level()?;
            return match held_back(&view.members()?, level) {
                Some(why) => Err(AdminError::Conflict(why)),
                None => Ok(FinishUpgradeResponse { level, raised: false }),
            };
        };
        drop(view);
        match metadata.propose(actor, command).await?.outcome {
            Outcome::Done => return wait_for_level(metadata, level).await,
            // The leader wrote a concurrent update. Retry.
            Outcome::Rejected(Rejection::RevisionDiffers { .. }) => {}
            Outcome::Rejected(rejection) => return Err(rejection.into()),
        }
    }
}

async fn wait_for_level(metadata: &Metadata, wanted: u32) -> Result<FinishUpgradeResponse, AdminError> {
    let mut applied = metadata.applied();
    let risen = async {
        loop {
            applied.borrow_and_update();
            let level = metadata.local().level()?;
            if level >= wanted || applied.changed().await.is_err() {
                return Ok::<u32, AdminError>(level);
            }
        }
    };
    match tokio::time::timeout(RAISE_TIMEOUT, risen).await {
        Ok(level) => {
            let level = level?;
            tracing::info!(level, "upgrade finalized, rollback is no longer possible");
            Ok(FinishUpgradeResponse { level, raised: true })
        }
        Err(_) => Err(AdminError::Unavailable(format!(
            "the feature level is not {wanted} yet, and rises once a leader is available: see `trow cluster status`"
        ))),
    }
}

/// Returns a message that names the members keeping the feature level at `level`, if others are upgraded.
fn held_back(members: &[Member], level: u32) -> Option<String> {
    let highest = members.iter().map(|member| member.max_level).max()?;
    let lagging = members.iter().filter(|member| member.max_level < highest);
    let mut lagging: Vec<&str> = lagging.map(|member| member.name.as_str()).collect();
    lagging.sort_unstable();
    (!lagging.is_empty()).then(|| {
        format!(
            "the feature level stays at {level}, because these nodes run an older version: {}; upgrade them, or \
             remove any that are permanently lost",
            lagging.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Command;
    use trow_raft_types::command::LEVEL;

    use super::super::tests::Node;
    use super::*;

    #[tokio::test]
    async fn an_upgrade_is_finished_by_one_request_once_every_member_is_upgraded() {
        let node = Node::upgrading(trow_raft_types::command::LEVEL - 1, Duration::from_secs(3600)).await;
        let status = node.ask("GET", "status").await.body;
        assert_eq!((&status["level"], &status["level_rise"]["level"]), (&(LEVEL - 1).into(), &LEVEL.into()));
        assert!(status["level_rise"]["in_ms"].as_u64().is_some_and(|left| left > 3_500_000), "{status}");

        let finished = node.ask("POST", "upgrade/finish").await;
        assert_eq!(finished.body, serde_json::json!({ "level": LEVEL, "raised": true }));
        assert_eq!(node.ask("GET", "status").await.body["level_rise"], serde_json::Value::Null);
        let again = node.ask("POST", "upgrade/finish").await;
        assert_eq!(again.body, serde_json::json!({ "level": LEVEL, "raised": false }));
        assert_eq!(node.ask("GET", "upgrade/finish").await.status, 405);
    }

    #[tokio::test]
    async fn an_upgrade_is_not_finished_while_a_member_runs_the_version_before() {
        let node = Node::upgrading(trow_raft_types::command::LEVEL - 1, Duration::from_secs(3600)).await;
        let mut other = node.metadata.local().members().unwrap().remove(0);
        (other.id, other.name, other.max_level) = (trow_raft_types::NodeId(2), "n2".into(), LEVEL - 1);
        node.done(Command::ChangeMember { member: other }).await;
        let refused = node.ask("POST", "upgrade/finish").await;
        assert_eq!(refused.status, 409);
        let why = refused.body["errors"][0]["message"].as_str().unwrap();
        assert!(why.contains("run an older version: n2; upgrade them"), "{why}");
        assert_eq!(node.metadata.local().level().unwrap(), LEVEL - 1);
    }
}
