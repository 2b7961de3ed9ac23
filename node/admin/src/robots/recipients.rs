//! Describes who knows the secrets of robot accounts.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_api_oci::Auth;
use trow_api_oci::auth::recipients::{Standing, ValidSecret, valid_secrets};
use trow_api_policy::access::{AccessRules, Permissions};
use trow_raft_state::{StateError, View};
use trow_raft_types::Recipient;
use trow_raft_types::clock::now;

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
