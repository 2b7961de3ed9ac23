//! Describes scoped robot accounts: who knows their secrets, and who manages them. All functions block.

use std::collections::HashMap;
use std::sync::Arc;

use trow_api_admin::text::join_names;
use trow_api_admin::types::access::{RobotAccount, ScopedAccount};
use trow_api_oci::Auth;
use trow_api_oci::auth::scoped_robot::{ScopedRobot, ScopedSecret};
use trow_api_oci::auth::sso_user::{SsoUser, UserState, user_id};
use trow_api_oci::records::Record as _;
use trow_api_policy::access::{AccessRules, Caller, Permissions, ROBOT_PREFIX, Restriction};
use trow_raft_state::{StateError, View};
use trow_raft_types::clock::now;

use super::is_visible;
use crate::blob::rfc3339;

/// The maximum number of accounts that one warning names.
const NAMED_MAX: usize = 100;

/// Returns the accounts that the caller can see.
pub(crate) fn list(view: &View, auth: &Auth, caller: &Permissions) -> Result<Vec<RobotAccount>, StateError> {
    let mut accounts = Vec::new();
    ScopedRobot::scan(view, |key, account| {
        if is_visible(&account.value, caller) {
            accounts.push(describe(view, auth, caller.rules(), key, &account.value));
        }
    })?;
    accounts.into_iter().collect()
}

pub(super) fn describe(
    view: &View,
    auth: &Auth,
    rules: &Arc<AccessRules>,
    key: &str,
    account: &ScopedRobot,
) -> Result<RobotAccount, StateError> {
    let (now, restriction, mut rotation_reason) = (now(), account.restriction(), None);
    for secret in account.secrets_at(now) {
        let which = if secret.hash == account.secret.hash { "secret" } else { "previous secret" };
        let change =
            restriction.as_ref().map(|it| departure(view, auth, rules, it, secret)).transpose()?.flatten();
        rotation_reason = rotation_reason
            .or(change.map(|change| format!("{} received the {which} and {change}", secret.issued_to)));
    }
    Ok(RobotAccount {
        name: format!("{ROBOT_PREFIX}{key}"),
        groups: Vec::new(),
        expires_at: rfc3339(account.secret.expires_at),
        expired: account.secret.expires_at <= now,
        previous_until: account
            .previous
            .as_ref()
            .map(|it| it.expires_at)
            .filter(|end| now < *end)
            .and_then(rfc3339),
        created_at: rfc3339(account.created_at),
        created_by: account.created_by.clone(),
        scoped: Some(ScopedAccount {
            scopes: account.scopes.clone(),
            can: account.can.clone(),
            repos: account.repos.clone(),
            secret_issued_to: account.secret.issued_to.clone(),
            rotation_reason,
            unmanaged: restriction.is_none_or(|it| rules.managers_of(&it).is_empty()),
        }),
    })
}

/// Returns why the person who received `secret` should no longer have it, if there is a reason.
fn departure(
    view: &View,
    auth: &Auth,
    rules: &Arc<AccessRules>,
    restriction: &Restriction,
    secret: &ScopedSecret,
) -> Result<Option<&'static str>, StateError> {
    let name = secret.issued_to.as_str();
    let permissions = match &secret.issued_to_sub {
        Some(sub) => {
            let user = SsoUser::get(view, &user_id(name))?.map(|it| it.value);
            let Some(user) = user.filter(|user| user.sub == *sub && user.is_of(rules)) else {
                return Ok(Some("is no longer a user"));
            };
            match user.state(rules, now()) {
                UserState::Blocked => return Ok(Some("is blocked")),
                UserState::Suspended => return Ok(Some("is suspended")),
                UserState::Active | UserState::Expired => user.permissions(rules),
            }
        }
        None if !secret.issued_to_local_user => return Ok(None),
        None if !auth.is_user(name) => return Ok(Some("is no longer a user")),
        None => rules.permissions(Caller::User(name.into())),
    };
    Ok(permissions.check_manages(restriction).err().map(|_| "no longer manages its repositories"))
}

/// Returns the names of the accounts with a valid secret that one of `users` received.
pub(crate) fn issued_to(view: &View, users: &[String]) -> Result<Vec<String>, StateError> {
    let (now, mut names) = (now(), Vec::new());
    ScopedRobot::scan(view, |key, account| {
        if account.value.secrets_at(now).any(|secret| users.contains(&secret.issued_to)) {
            names.push(format!("{ROBOT_PREFIX}{key}"));
        }
    })?;
    Ok(names)
}

/// Returns warnings that name the accounts whose repositories have other managers under `new` than under `old`.
pub(crate) fn manager_changes(
    view: &View,
    old: &AccessRules,
    new: &AccessRules,
) -> Result<Vec<String>, StateError> {
    let (mut changed, mut unmanaged, mut known) = (Vec::new(), Vec::new(), HashMap::new());
    ScopedRobot::scan(view, |key, account| {
        let Some(restriction) = account.value.restriction() else { return };
        let (differs, is_unmanaged) = *known.entry(account.value.repos).or_insert_with(|| {
            let managers = new.managers_of(&restriction);
            (managers != old.managers_of(&restriction), managers.is_empty())
        });
        if differs {
            let names = if is_unmanaged { &mut unmanaged } else { &mut changed };
            names.push(format!("{ROBOT_PREFIX}{key}"));
        }
    })?;
    let warning = |(names, text): (Vec<String>, &str)| {
        let more = format!("{} more", names.len().saturating_sub(NAMED_MAX));
        let shown = names.iter().take(NAMED_MAX).chain((names.len() > NAMED_MAX).then_some(&more));
        (!names.is_empty())
            .then(|| format!("{text}: {}", join_names(&shown.map(String::as_str).collect::<Vec<_>>())))
    };
    let warnings = [
        (
            changed,
            "the repositories of these robot accounts change managers, but the current secrets keep working",
        ),
        (
            unmanaged,
            "these robot accounts lose their access, because no rule lets anyone manage their repositories",
        ),
    ];
    Ok(warnings.into_iter().filter_map(warning).collect())
}
