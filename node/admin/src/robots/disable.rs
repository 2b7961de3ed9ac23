//! Disables the secrets of a robot account, so that no declaration makes them valid again.
//!
//! The account itself rejects the secrets, which every version understands. A record of each secret outlives it.

use trow_api_admin::endpoints::access::DisableRobot;
use trow_api_admin::types::access::RobotDeletion;
use trow_api_oci::auth::robot::DisabledSecret;
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_policy::access::ROBOT_PREFIX;
use trow_api_policy::access::teams::is_scoped_name;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Outcome, Rejection, Robot, RobotSecret};

use super::{ExistingName, scoped, unknown};
use crate::error::AdminError;
use crate::metadata::{Committed, accepted, propagate_access};
use crate::request::{Request, parsed};

/// How often an account is read again because someone else has changed it.
const ATTEMPTS_MAX: usize = 8;

pub(super) async fn disable(r: Request<DisableRobot>) -> Result<Committed<RobotDeletion>, AdminError> {
    let ExistingName(name) = parsed(&r.parameters()?.name)?;
    let (name, index) = match is_scoped_name(&name) || !r.permissions.is_admin() {
        true => scoped::disable(&r.auth, &r.permissions, &name).await?,
        false => disable_unscoped(&r.metadata, r.actor(), &name).await.map(|index| (name, index))?,
    };
    let warnings = Vec::from_iter(propagate_access(&r.metadata, index).await);
    tracing::info!(robot = name, index, "disabled robot account");
    let body = RobotDeletion { name: Some(format!("{ROBOT_PREFIX}{name}")), warnings, log_id: index };
    Ok(Committed { body, index })
}

async fn disable_unscoped(metadata: &Metadata, actor: &str, name: &str) -> Result<u64, AdminError> {
    let record_secrets = |view: &View| {
        let (mut row, mut changes) = (view.robot(name)?.ok_or_else(|| unknown(name))?, Vec::new());
        for secret in secrets(&mut row.robot) {
            let key = hex::encode(secret.hash);
            if DisabledSecret::get(view, &key)?.is_none() {
                changes.push(
                    DisabledSecret { robot: name.to_owned(), ..DisabledSecret::default() }.put(&key, 0),
                );
            }
            secret.expires_at = Some(RobotSecret::DISABLED);
        }
        Ok::<_, AdminError>(Update { changes, audit: None, result: row })
    };
    for _ in 0..ATTEMPTS_MAX {
        let (row, _) = records::update(metadata, actor, record_secrets).await?;
        let command = Command::PutRobot { name: name.to_owned(), base: row.revision, robot: row.robot };
        let applied = metadata.propose(actor, command).await?;
        if !matches!(applied.outcome, Outcome::Rejected(Rejection::RevisionDiffers { .. })) {
            return Ok(accepted(applied)?.index);
        }
    }
    Err(AdminError::Conflict(format!("{ROBOT_PREFIX}{name} was changed concurrently: try again")))
}

/// Disables each secret of `robot` that `view` has a record of.
pub(crate) fn keep_disabled(view: &View, robot: &mut Robot) -> Result<(), StateError> {
    for secret in secrets(robot) {
        if DisabledSecret::get(view, &hex::encode(secret.hash))?.is_some() {
            secret.expires_at = Some(RobotSecret::DISABLED);
        }
    }
    Ok(())
}

fn secrets(robot: &mut Robot) -> impl Iterator<Item = &mut RobotSecret> {
    std::iter::once(&mut robot.secret).chain(&mut robot.previous)
}
