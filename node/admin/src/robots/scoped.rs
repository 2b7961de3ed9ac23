//! The robot accounts that teams manage.
//!
//! - **Invariant:** to a caller who manages none of an account's repositories, the account does not exist.
//! - **Invariant:** only a caller who manages all of them gets a secret.

mod report;

use serde::{Deserialize, Serialize};
use trow_api_admin::audit::record::kind;
use trow_api_admin::types::access::{RobotDeletion, RobotRequest, RobotSecretResponse};
use trow_api_oci::Auth;
use trow_api_oci::auth::recipients;
use trow_api_oci::auth::robot::new_secret;
use trow_api_oci::auth::scoped_robot::{ScopedRobot, ScopedSecret};
use trow_api_oci::records::{self, Record, Stored, UnknownFields, Update};
use trow_api_policy::access::teams::{account_name, is_scoped_name};
use trow_api_policy::access::{Permissions, ROBOT_PREFIX, Restriction};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::clock::now;
use trow_raft_types::{
    Recipient, RecordAudit, RecordChange, RecordClass, RecordKind, RecordName, RobotSecret,
};

use super::{overlap_warning, unknown};
use crate::error::AdminError;
use crate::lifetime::{self, DEFAULT_LIFETIME};
use crate::metadata::{Committed, READ_BEFORE_WRITE_TIMEOUT, propagate_access};
pub(crate) use report::{list, manager_changes, manager_gains};

/// The maximum number of accounts in one scope.
const ACCOUNTS_MAX: u64 = 100;

/// The number of accounts in a scope, which is the key. It changes atomically with the accounts.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ScopeUsage {
    accounts: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for ScopeUsage {
    const KIND: RecordKind =
        RecordKind { name: RecordName::RobotScope, class: RecordClass::BackedUp, limit: u64::MAX };
}

pub(super) async fn create(
    auth: &Auth,
    caller: &Permissions,
    name: &str,
    asked: RobotRequest,
) -> Result<Committed<RobotSecretResponse>, AdminError> {
    reject_groups(&asked)?;
    let restriction = Restriction::parse(&asked.can.unwrap_or_default(), &asked.repos.unwrap_or_default())
        .map_err(AdminError::BadRequest)?;
    caller.check_manages(&restriction).map_err(AdminError::Denied)?;
    let scopes = caller.rules().scopes_of(&restriction).map_err(AdminError::Conflict)?;
    let key = account_name(&scopes, name).map_err(AdminError::BadRequest)?;
    let (life, full) = (
        lifetime::limited(auth, asked.expires.as_deref(), DEFAULT_LIFETIME)?,
        format!("{ROBOT_PREFIX}{key}"),
    );
    if auth.is_user(&full) {
        return Err(AdminError::Conflict(format!("{full} is a user in auth.htpasswd: choose another name")));
    }
    let plan = |view: &View| {
        if view.record(ScopedRobot::KIND, &key)?.is_some() {
            return Err(AdminError::Conflict(format!(
                "{full} already exists: choose another name, or use `trow robot rotate` for a new secret"
            )));
        }
        let (secret, stored) = issue(view, caller, life)?;
        let account = ScopedRobot {
            scopes: scopes.iter().map(ToString::to_string).collect(),
            can: restriction.verbs().to_vec(),
            repos: restriction.patterns(),
            secret: stored,
            secret_lifetime: life,
            created_at: now(),
            created_by: caller.caller().name().to_owned(),
            ..ScopedRobot::default()
        };
        let mut changes = count(view, &account.scopes, 1)?;
        changes.push(account.put(&key, 0));
        Ok(Update { changes, audit: Some(audit(&key, "created", &account)), result: (account, secret) })
    };
    let created = records::update(&auth.parts().metadata, caller.caller().name(), plan).await?;
    let mut response = respond(auth, caller, &key, created).await?;
    // A new account revokes nothing.
    response.body.unconfirmed.clear();
    Ok(response)
}

/// Replaces the secret. The previous one remains valid for `overlap` milliseconds.
pub(super) async fn rotate(
    auth: &Auth,
    caller: &Permissions,
    name: &str,
    asked: RobotRequest,
    overlap: u64,
) -> Result<Committed<RobotSecretResponse>, AdminError> {
    reject_groups(&asked)?;
    let key = resolve(auth, caller, name).await?;
    let plan = |view: &View| {
        let Stored { revision, value: old } = find(view, caller, &key)?;
        if !manages_all(&old, caller) {
            return Err(AdminError::Denied(format!(
                "{} manages only some repositories of {ROBOT_PREFIX}{key}, and so cannot get its secret: create an account with narrower patterns, and delete this one",
                caller.caller().name()
            )));
        }
        let life = lifetime::limited(auth, asked.expires.as_deref(), old.secret_lifetime)?;
        let (secret, stored) = issue(view, caller, life)?;
        let until = (now() + overlap).min(old.secret.expires_at);
        // With no overlap, drop the old secret immediately, regardless of other nodes' clocks.
        let previous = (overlap > 0).then_some(ScopedSecret { expires_at: until, ..old.secret });
        let account = ScopedRobot { secret: stored, previous, secret_lifetime: life, ..old };
        let (changes, audit) = (vec![account.put(&key, revision)], Some(audit(&key, "rotated", &account)));
        Ok(Update { changes, audit, result: (account, secret) })
    };
    respond(auth, caller, &key, records::update(&auth.parts().metadata, caller.caller().name(), plan).await?)
        .await
}

pub(super) async fn delete(
    auth: &Auth,
    caller: &Permissions,
    name: &str,
) -> Result<Committed<RobotDeletion>, AdminError> {
    let (metadata, key) = (&auth.parts().metadata, resolve(auth, caller, name).await?);
    let plan = |view: &View| {
        let account = find(view, caller, &key)?.value;
        let mut changes = count(view, &account.scopes, -1)?;
        changes.push(ScopedRobot::remove(view, &key)?);
        Ok::<_, AdminError>(Update { changes, audit: Some(audit(&key, "deleted", &account)), result: () })
    };
    let ((), index) = records::update(metadata, caller.caller().name(), plan).await?;
    tracing::info!(robot = key, index, "deleted robot account");
    Ok(super::deletion_response(metadata, &key, index, Vec::new()).await)
}

/// Rejects the account's secrets until it is rotated. Returns its key and the log index of the change.
pub(super) async fn disable(
    auth: &Auth,
    caller: &Permissions,
    name: &str,
) -> Result<(String, u64), AdminError> {
    let key = resolve(auth, caller, name).await?;
    let plan = |view: &View| {
        let Stored { revision, value: old } = find(view, caller, &key)?;
        let secret = ScopedSecret { expires_at: RobotSecret::DISABLED, ..old.secret };
        let account = ScopedRobot { secret, previous: None, ..old };
        let (changes, audit) = (vec![account.put(&key, revision)], Some(audit(&key, "disabled", &account)));
        Ok::<_, AdminError>(Update { changes, audit, result: () })
    };
    let ((), index) = records::update(&auth.parts().metadata, caller.caller().name(), plan).await?;
    Ok((key, index))
}

/// Disables the secrets of an account that one of `users` has received. Returns the log index of the change.
pub(super) async fn disable_received(
    auth: &Auth,
    actor: &str,
    key: &str,
    users: &[String],
) -> Result<u64, AdminError> {
    let plan = |view: &View| {
        let Stored { revision, value: mut account } =
            ScopedRobot::get(view, key)?.ok_or_else(|| unknown(key))?;
        account.previous.take_if(|secret| users.contains(&secret.issued_to));
        if users.contains(&account.secret.issued_to) {
            account.secret.expires_at = RobotSecret::DISABLED;
        }
        let (changes, audit) = (vec![account.put(key, revision)], Some(audit(key, "disabled", &account)));
        Ok::<_, AdminError>(Update { changes, audit, result: () })
    };
    Ok(records::update(&auth.parts().metadata, actor, plan).await?.1)
}

fn is_visible(account: &ScopedRobot, caller: &Permissions) -> bool {
    manages_all(account, caller) || account.restriction().is_some_and(|it| caller.manages_part_of(&it))
}

fn manages_all(account: &ScopedRobot, caller: &Permissions) -> bool {
    caller.is_admin() || account.restriction().is_some_and(|it| caller.check_manages(&it).is_ok())
}

fn find(view: &View, caller: &Permissions, key: &str) -> Result<Stored<ScopedRobot>, AdminError> {
    ScopedRobot::get(view, key)?
        .filter(|account| is_visible(&account.value, caller))
        .ok_or_else(|| unknown(key))
}

/// Returns the key of the account that `name` refers to. Without a scope, it must match one account whose
/// repositories the caller all manages, so that a short name never refers to another team's account.
async fn resolve(auth: &Auth, caller: &Permissions, name: &str) -> Result<String, AdminError> {
    if is_scoped_name(name) {
        return Ok(name.to_owned());
    }
    let (view, caller, suffix) =
        (auth.parts().metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?, caller.clone(), format!("+{name}"));
    let search = move || {
        let mut keys = Vec::new();
        ScopedRobot::scan(&view, |key, account| {
            keys.extend(
                (key.ends_with(&suffix) && manages_all(&account.value, &caller)).then(|| key.to_owned()),
            );
        })?;
        Ok::<_, StateError>(keys)
    };
    match &blocking(search).await?[..] {
        [] => Err(AdminError::NotFound(format!(
            "you manage no robot account named {name}: see `trow robot list` for the full names"
        ))),
        [key] => Ok(key.clone()),
        [first, second, ..] => Err(AdminError::Conflict(format!(
            "several accounts are named {name}: use the full name, such as {ROBOT_PREFIX}{first} or {ROBOT_PREFIX}{second}"
        ))),
    }
}

fn reject_groups(asked: &RobotRequest) -> Result<(), AdminError> {
    let why = "a scoped robot account cannot be in a group: its permissions are those of --can and --repos";
    if asked.groups.iter().all(Vec::is_empty) { Ok(()) } else { Err(AdminError::BadRequest(why.to_owned())) }
}

/// Generates a secret for the caller, and returns it with its stored form.
fn issue(view: &View, caller: &Permissions, life: u64) -> Result<(String, ScopedSecret), StateError> {
    let ((secret, hash), Recipient { name, sub, is_local_user }) =
        (new_secret(), recipients::of(view, caller.caller())?);
    let stored = ScopedSecret {
        hash: hex::encode(hash),
        expires_at: now() + life,
        issued_to: name,
        issued_to_sub: sub,
        issued_to_local_user: is_local_user,
        ..ScopedSecret::default()
    };
    Ok((secret, stored))
}

/// Returns the changes that add `delta` to the number of accounts in each scope.
pub(crate) fn count(view: &View, scopes: &[String], delta: i64) -> Result<Vec<RecordChange>, AdminError> {
    let change = |scope: &String| {
        let Stored { revision, value: usage } = ScopeUsage::get(view, scope)?.unwrap_or_default();
        match usage.accounts.saturating_add_signed(delta) {
            0 => Ok(ScopeUsage::remove(view, scope)?),
            accounts if delta > 0 && accounts > ACCOUNTS_MAX => Err(AdminError::Conflict(format!(
                "{scope} has the maximum of {ACCOUNTS_MAX} robot accounts: delete one with `trow robot delete`"
            ))),
            accounts => Ok(ScopeUsage { accounts, ..usage }.put(scope, revision)),
        }
    };
    scopes.iter().map(change).collect()
}

fn audit(key: &str, action: &str, account: &ScopedRobot) -> RecordAudit {
    let permissions = account.restriction().map(|it| it.to_string()).unwrap_or_default();
    RecordAudit::new(kind::ROBOT, &format!("{ROBOT_PREFIX}{key}"), action).with_reason(permissions)
}

async fn respond(
    auth: &Auth,
    caller: &Permissions,
    key: &str,
    ((account, secret), index): ((ScopedRobot, String), u64),
) -> Result<Committed<RobotSecretResponse>, AdminError> {
    let metadata = &auth.parts().metadata;
    let robot = report::describe(&metadata.local(), auth, caller, key, &account)?;
    tracing::info!(robot = robot.name, index, "issued robot account secret");
    let mut warnings = Vec::from_iter(overlap_warning(&robot));
    let unconfirmed = propagate_access(metadata, index, &mut warnings).await;
    Ok(Committed { body: RobotSecretResponse { robot, secret, warnings, unconfirmed, log_id: index }, index })
}
