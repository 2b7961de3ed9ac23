//! Disables the secrets of a robot account, so that no declaration makes them valid again.
//!
//! The account itself rejects the secrets, which every version understands. A record of each secret outlives it.

use trow_api_admin::endpoints::access::DisableRobot;
use trow_api_admin::types::access::RobotDeletion;
use trow_api_oci::auth::robot::DisabledSecret;
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_policy::access::ROBOT_PREFIX;
use trow_api_policy::access::teams::is_scoped_name;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{RobotRow, StateError, View};
use trow_raft_types::{Command, Outcome, Rejection, Robot, RobotSecret};

use super::{ExistingName, deletion_response, scoped, unknown};
use crate::error::AdminError;
use crate::metadata::{Committed, READ_BEFORE_WRITE_TIMEOUT, accepted};
use crate::request::{Request, parsed};

/// How often an account is read again because someone else has changed it.
const ATTEMPTS_MAX: usize = 8;

pub(super) async fn disable(r: Request<DisableRobot>) -> Result<Committed<RobotDeletion>, AdminError> {
    let ExistingName(name) = parsed(&r.parameters()?.name)?;
    let (name, (index, others)) = match is_scoped_name(&name) || !r.permissions.is_admin() {
        true => scoped::disable(&r.auth, &r.permissions, &name)
            .await
            .map(|(key, index)| (key, (index, Vec::new())))?,
        // A secondary allows this, because it merges the disabled secrets of both sites.
        false => disable_unscoped(&r.metadata, r.actor(), &name).await.map(|done| (name, done))?,
    };
    let elsewhere = r.metadata.local().secondary_rule()?.map(|(_, rule)| {
        format!(
            "this site is a secondary, so the account still works at {}: disable it there too",
            rule.remote()
        )
    });
    tracing::info!(robot = name, index, "disabled robot account");
    Ok(deletion_response(&r.metadata, &name, index, shared_warnings(&others).chain(elsewhere).collect())
        .await)
}

/// Describes the `others` that had a secret of a disabled or deleted account.
pub(super) fn shared_warnings(others: &[String]) -> impl Iterator<Item = String> {
    others.iter().map(|other| format!("{ROBOT_PREFIX}{other} had the same secret, and now rejects it too"))
}

/// Returns the log index of the change, and the other accounts that had one of the secrets.
async fn disable_unscoped(
    metadata: &Metadata,
    actor: &str,
    name: &str,
) -> Result<(u64, Vec<String>), AdminError> {
    record_secrets(metadata, actor, name).await?;
    let (index, mut others) = reject_disabled_secrets(metadata, actor).await?;
    others.retain(|holder| holder != name);
    Ok((index, others))
}

/// Records all secrets of an account as disabled.
pub(super) async fn record_secrets(metadata: &Metadata, actor: &str, name: &str) -> Result<(), AdminError> {
    record_some_secrets(metadata, actor, name, |_| true).await
}

/// Records the selected secrets of an account as disabled.
pub(super) async fn record_some_secrets(
    metadata: &Metadata,
    actor: &str,
    name: &str,
    is_selected: impl Fn(&RobotSecret) -> bool,
) -> Result<(), AdminError> {
    let plan = |view: &View| {
        let mut changes = Vec::new();
        for secret in secrets(&mut view.robot(name)?.ok_or_else(|| unknown(name))?.robot) {
            let key = hex::encode(secret.hash);
            if is_selected(secret) && DisabledSecret::get(view, &key)?.is_none() {
                changes.push(
                    DisabledSecret { robot: name.to_owned(), ..DisabledSecret::default() }.put(&key, 0),
                );
            }
        }
        Ok::<_, AdminError>(Update { changes, audit: None, result: () })
    };
    records::update(metadata, actor, plan).await.map(drop)
}

/// Makes every account reject the secrets that are recorded as disabled. Returns a log index from which they do, and the
/// accounts that had one.
pub(crate) async fn reject_disabled_secrets(
    metadata: &Metadata,
    actor: &str,
) -> Result<(u64, Vec<String>), AdminError> {
    let mut others = Vec::new();
    // Another account may have one of the secrets too, for example during an overlap. The last round finds none.
    for _ in 0..ATTEMPTS_MAX {
        let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
        let (index, holders) = (view.applied()?, blocking(move || holders(&view)).await?);
        if holders.is_empty() {
            return Ok((index, others));
        }
        for (holder, RobotRow { revision: base, robot }) in holders {
            let applied =
                metadata.propose(actor, Command::PutRobot { name: holder.clone(), base, robot }).await?;
            if !matches!(applied.outcome, Outcome::Rejected(Rejection::RevisionDiffers { .. })) {
                accepted(applied)?;
                others.push(holder);
            }
        }
    }
    Err(AdminError::Conflict("a robot account was changed concurrently: try again".to_owned()))
}

/// Returns the accounts that do not yet reject a disabled secret, as they must become.
fn holders(view: &View) -> Result<Vec<(String, RobotRow)>, StateError> {
    let mut found = Vec::new();
    for (name, row) in view.robots()? {
        let mut robot = row.robot.clone();
        keep_disabled(view, &mut robot)?;
        found.extend((robot != row.robot).then_some((name, RobotRow { robot, ..row })));
    }
    Ok(found)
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
