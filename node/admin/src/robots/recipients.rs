//! Describes who knows the secrets of robot accounts, and disables those of a blocked person.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_api_oci::Auth;
use trow_api_oci::auth::recipients::{Standing, ValidSecret, valid_secrets};
use trow_api_policy::access::teams::is_scoped_name;
use trow_api_policy::access::{AccessRules, Caller, Permissions, ROBOT_PREFIX, RobotCaller, Verb};
use trow_raft_state::{StateError, View};
use trow_raft_types::clock::now;
use trow_raft_types::{Recipient, RobotSecret};

use super::{disable, scoped};
use crate::error::AdminError;

/// Returns why an account's secret should be rotated, if there is a reason. `secrets` has the recipient of each valid
/// secret, and whether that is the current one. `lost_permission` describes a person who could no longer get one.
pub(super) fn rotation_reason(
    (view, auth, rules): (&View, &Auth, &Arc<AccessRules>),
    secrets: impl Iterator<Item = (Recipient, bool)>,
    lost_permission: impl Fn(&Permissions) -> Option<&'static str>,
) -> Result<Option<String>, StateError> {
    for (recipient, is_current) in secrets {
        let change = match auth.standing(view, rules, &recipient)? {
            Standing::NoPerson => None,
            Standing::Active(permissions) => lost_permission(&permissions),
            Standing::Unconfirmed(permissions) => lost_permission(&permissions)
                .or(Some("may have left, because they have not logged in or been rechecked recently")),
            Standing::Gone(change) => Some(change),
        };
        if let Some(change) = change {
            let which = if is_current { "secret" } else { "previous secret" };
            return Ok(Some(format!("{} received the {which} and {change}", recipient.name)));
        }
    }
    Ok(None)
}

/// Returns the accounts with a valid secret that one of `users` received, and the other accounts that they created
/// if a recipient is unknown. Blocks.
pub(crate) fn known_to(view: &View, users: &[String]) -> Result<(Vec<String>, Vec<String>), StateError> {
    let (mut received, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for ValidSecret { account, created_by, recipient, .. } in valid_secrets(view, now())? {
        match recipient {
            Some(recipient) => received.extend(users.contains(&recipient.name).then_some(account)),
            None => unknown.extend(users.contains(&created_by).then_some(account)),
        }
    }
    let unknown = unknown.difference(&received).cloned().collect();
    Ok((Vec::from_iter(received), unknown))
}

/// Returns the accounts with a valid secret that one of `users` received, if they can do more than pull. Blocks.
pub(crate) fn privileged(
    view: &View,
    rules: &Arc<AccessRules>,
    users: &[String],
) -> Result<Vec<String>, StateError> {
    let mut accounts = BTreeSet::new();
    for ValidSecret { account, recipient, restriction, .. } in valid_secrets(view, now())? {
        if !recipient.is_some_and(|recipient| users.contains(&recipient.name)) {
            continue;
        }
        let can_only_pull = match view.robot(account.strip_prefix(ROBOT_PREFIX).unwrap_or(&account))? {
            Some(row) => {
                let caller =
                    RobotCaller { name: account.clone(), groups: row.robot.groups, expires_at: None };
                rules.permissions(Caller::Robot(Arc::new(caller))).can_only_pull()
            }
            None => restriction.is_some_and(|it| it.verbs().iter().all(|verb| *verb == Verb::Pull)),
        };
        accounts.extend((!can_only_pull).then_some(account));
    }
    Ok(Vec::from_iter(accounts))
}

/// Disables the secrets of `accounts` that one of `users` received. Returns a log index from which they are rejected.
pub(crate) async fn disable_received(
    auth: &Auth,
    actor: &str,
    accounts: &[String],
    users: &[String],
) -> Result<u64, AdminError> {
    let metadata = &auth.parts().metadata;
    for name in accounts.iter().filter_map(|account| account.strip_prefix(ROBOT_PREFIX)) {
        let is_received =
            |secret: &RobotSecret| secret.recipient.as_ref().is_some_and(|it| users.contains(&it.name));
        match is_scoped_name(name) {
            true => drop(scoped::disable_received(auth, actor, name, users).await?),
            false => disable::record_some_secrets(metadata, actor, name, is_received).await?,
        }
    }
    Ok(disable::reject_disabled_secrets(metadata, actor).await?.0)
}
