//! Describes scoped robot accounts: who knows their secrets, and who manages them. All functions block.

use std::collections::HashMap;
use std::sync::Arc;

use trow_api_admin::text::join_names;
use trow_api_admin::types::access::{RobotAccount, ScopedAccount};
use trow_api_oci::Auth;
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::records::Record as _;
use trow_api_policy::access::{AccessRules, Permissions, ROBOT_PREFIX, ScopedRobotCaller};
use trow_raft_state::{StateError, View};
use trow_raft_types::RobotSecret;
use trow_raft_types::clock::now;

use super::{is_visible, manages_all};
use crate::blob::rfc3339;
use crate::robots::recipients::rotation_reason;

/// The maximum number of names in one list.
const NAMED_MAX: usize = 100;

/// Returns the accounts that the caller can see.
pub(crate) fn list(view: &View, auth: &Auth, caller: &Permissions) -> Result<Vec<RobotAccount>, StateError> {
    let mut accounts = Vec::new();
    ScopedRobot::scan(view, |key, account| {
        if is_visible(&account.value, caller) {
            accounts.push(describe(view, auth, caller, key, &account.value));
        }
    })?;
    accounts.into_iter().collect()
}

pub(super) fn describe(
    view: &View,
    auth: &Auth,
    caller: &Permissions,
    key: &str,
    account: &ScopedRobot,
) -> Result<RobotAccount, StateError> {
    let (now, restriction, rules) = (now(), account.restriction(), caller.rules());
    let secrets =
        account.secrets_at(now).map(|secret| (secret.recipient(), secret.hash == account.secret.hash));
    let lost_permission = |recipient: &Permissions| {
        (!manages_all(account, recipient)).then_some("no longer manages its repositories")
    };
    let rotation_reason = rotation_reason((view, auth, rules), secrets, lost_permission)?;
    let disabled = account.secret.expires_at == RobotSecret::DISABLED;
    Ok(RobotAccount {
        disabled,
        source: None,
        locked: false,
        name: format!("{ROBOT_PREFIX}{key}"),
        groups: Vec::new(),
        rules: None,
        expires_at: rfc3339(account.secret.expires_at).filter(|_| !disabled),
        expired: account.secret.expires_at <= now,
        previous_until: account
            .previous
            .as_ref()
            .map(|it| it.expires_at)
            .filter(|end| now < *end)
            .and_then(rfc3339),
        created_at: rfc3339(account.created_at),
        created_by: account.created_by.clone(),
        secret_issued_to: Some(account.secret.issued_to.clone()),
        rotation_reason: rotation_reason.clone(),
        scoped: Some(ScopedAccount {
            scopes: account.scopes.clone(),
            can: account.can.clone(),
            repos: account.repos.clone(),
            secret_issued_to: account.secret.issued_to.clone(),
            rotation_reason,
            unmanaged: restriction.is_none_or(|it| rules.managers_of(&it).is_empty()),
            partly_managed: !manages_all(account, caller),
        }),
    })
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
        (!names.is_empty()).then(|| format!("{text}: {}", first_of(&names)))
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

/// Returns warnings that name the managers who can pull more through scoped robot accounts under `new`.
pub(crate) fn manager_gains(
    old: &AccessRules,
    new: &AccessRules,
    accounts: &[Arc<ScopedRobotCaller>],
) -> Vec<String> {
    let gains = new.manager_gains(old, accounts);
    let mut warnings = Vec::from_iter(gains.iter().take(NAMED_MAX).map(|gain| {
        format!(
            "these managers gain pull access to {}, because they can get the secret of a scoped robot account: {}",
            first_of(&gain.repos),
            first_of(&gain.managers)
        )
    }));
    let more: usize = gains.iter().skip(NAMED_MAX).map(|gain| gain.managers.len()).sum();
    warnings.extend(
        (more > 0).then(|| format!("{more} more managers gain access through scoped robot accounts")),
    );
    warnings
}

fn first_of(names: &[String]) -> String {
    let more = format!("{} more", names.len().saturating_sub(NAMED_MAX));
    let shown = names.iter().take(NAMED_MAX).chain((names.len() > NAMED_MAX).then_some(&more));
    join_names(&shown.map(String::as_str).collect::<Vec<_>>())
}
