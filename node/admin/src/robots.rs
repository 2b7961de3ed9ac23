//! `robots`: creates, lists, rotates and deletes robot accounts. A secret appears in one response only.
//!
//! Only administrators reach the accounts of this module. All other requests go to `scoped`.

pub(super) mod disable;
pub(super) mod recipients;
pub(super) mod scoped;

use std::str::FromStr;
use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use trow_api_admin::endpoints::access::{CreateRobot, DeleteRobot, ListRobots, RotateRobotSecret};
use trow_api_admin::types::access::{
    RobotAccount, RobotDeletion, RobotList, RobotRequest, RobotSecretResponse,
};
use trow_api_oci::Auth;
use trow_api_oci::auth::robot::new_secret;
use trow_api_policy::access::robot::{DEFAULT_OVERLAP, GROUPS_MAX};
use trow_api_policy::access::teams::is_scoped_name;
use trow_api_policy::access::{AccessRules, Caller, Permissions, ROBOT_PREFIX, RobotCaller, is_valid_name};
use trow_api_policy::declaration::ObjectName;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::clock::now;
use trow_raft_types::command::{CREDENTIALS_LEVEL, RECORDS_LEVEL};
use trow_raft_types::{Command, Outcome, Rejection, Robot, RobotSecret};

use super::apply::owner::{Owner, check_unlocked};
use super::blob::rfc3339;
use super::error::AdminError;
use super::lifetime::{self, milliseconds};
use super::metadata::{
    READ_BEFORE_WRITE_TIMEOUT, accepted, commit_response, propagate_access, read_or_stale,
};
use super::request::{Request, parsed};
use super::router::Scope;
use crate::metadata::Committed;
use crate::secondary::check_primary;

/// A robot account name without its prefix. The prefix is optional when parsing.
pub(super) struct RobotName(String);

impl FromStr for RobotName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RobotName, &'static str> {
        let name = text.strip_prefix(ROBOT_PREFIX).unwrap_or(text);
        let why = "a robot account name must be at most 64 lower-case letters, digits, '.', '_' and '-', and start \
            with a letter or digit";
        is_valid_name(name).then(|| RobotName(name.to_owned())).ok_or(why)
    }
}

/// Like [`RobotName`], but it may include a scope.
struct ExistingName(String);

impl FromStr for ExistingName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ExistingName, &'static str> {
        match text.strip_prefix(ROBOT_PREFIX).unwrap_or(text) {
            name if is_scoped_name(name) => Ok(ExistingName(name.to_owned())),
            _ => text.parse().map(|RobotName(name)| ExistingName(name)),
        }
    }
}

pub(crate) fn routes(routes: &mut Scope<'_>) {
    routes.add(list);
    routes.add(create);
    routes.add(rotate);
    routes.add(delete);
    routes.add(disable::disable);
}

async fn list(r: Request<ListRobots>) -> Result<RobotList, AdminError> {
    let ((view, stale), auth, caller) =
        (read_or_stale(&r.metadata).await, r.auth.clone(), r.permissions.clone());
    let read = move || {
        let mut robots = scoped::list(&view, &auth, &caller)?;
        if caller.is_admin() {
            for (name, row) in view.robots()? {
                robots.push(document(&view, &auth, &name, &row.robot)?);
            }
        }
        robots.sort_by(|a, b| a.name.cmp(&b.name));
        Ok::<_, StateError>(robots)
    };
    Ok(RobotList { robots: blocking(read).await?, stale })
}

async fn create(r: Request<CreateRobot>) -> Result<Committed<RobotSecretResponse>, Response> {
    let work = async {
        let (RobotName(name), asked) = (parsed(&r.parameters()?.name)?, r.json().await?);
        match asked.can.is_some() || asked.repos.is_some() {
            true => scoped::create(&r.auth, &r.permissions, &name, asked).await,
            false if r.permissions.is_admin() => create_unscoped(&r.auth, r.permissions.caller(), name, asked).await,
            false => Err(AdminError::Denied(
                "only an administrator can create an account that the access policy applies to: specify --can and --repos".to_owned(),
            )),
        }
    };
    work.await.map_err(|error| into_response(&r, error))
}

/// Records a denial in the audit log.
fn into_response<E>(r: &Request<E>, error: AdminError) -> Response {
    match error {
        AdminError::Denied(why) => {
            r.auth.deny(&r.permissions, &r.head, &r.auth.client(&r.head), why).into_response()
        }
        other => other.into_response(),
    }
}

async fn create_unscoped(
    auth: &Auth,
    caller: &Caller,
    name: String,
    asked: RobotRequest,
) -> Result<Committed<RobotSecretResponse>, AdminError> {
    let expires = asked.expires.ok_or_else(|| {
        AdminError::BadRequest("expires is missing: specify a duration such as 90d, or never".to_owned())
    })?;
    if auth.is_user(&format!("{ROBOT_PREFIX}{name}")) {
        return Err(AdminError::Conflict(format!(
            "{ROBOT_PREFIX}{name} is a user in auth.htpasswd: choose another name"
        )));
    }
    let (life, actor) = (lifetime::unlimited(&expires)?, caller.name());
    let (secret, stored) = issue(auth, caller, life)?;
    let robot = Robot {
        groups: groups(asked.groups.unwrap_or_default())?,
        secret: stored,
        previous: None,
        secret_lifetime: life,
        created_at: now(),
        created_by: actor.to_owned(),
    };
    put(auth, actor, (name, 0), robot, secret).await
}

/// Generates a secret for the caller, and returns it with its stored form.
fn issue(auth: &Auth, caller: &Caller, life: Option<u64>) -> Result<(String, RobotSecret), StateError> {
    let (view, (secret, hash)) = (auth.parts().metadata.local(), new_secret());
    let is_supported = view.level()? >= CREDENTIALS_LEVEL;
    let recipient = is_supported.then(|| trow_api_oci::auth::recipients::of(&view, caller)).transpose()?;
    Ok((secret, RobotSecret { hash, expires_at: life.map(|life| now() + life), recipient }))
}

async fn rotate(r: Request<RotateRobotSecret>) -> Result<Committed<RobotSecretResponse>, Response> {
    replace_secret(&r).await.map_err(|error| into_response(&r, error))
}

async fn replace_secret(
    r: &Request<RotateRobotSecret>,
) -> Result<Committed<RobotSecretResponse>, AdminError> {
    let auth = &r.auth;
    let actor = r.actor();
    let (ExistingName(name), asked) = (parsed(&r.parameters()?.name)?, r.json().await?);
    let overlap = asked.overlap.as_deref().map(|text| milliseconds("overlap", text)).transpose()?;
    if asked.can.is_some() || asked.repos.is_some() {
        let why = "a rotation cannot change `can` or `repos`: create another account";
        return Err(AdminError::BadRequest(why.to_owned()));
    }
    if is_scoped_name(&name) || !r.permissions.is_admin() {
        return scoped::rotate(
            auth,
            &r.permissions,
            &name,
            asked,
            overlap.unwrap_or(DEFAULT_OVERLAP.as_millis() as u64),
        )
        .await;
    }
    let view = r.metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
    let row = view.robot(&name)?.ok_or_else(|| unknown(&name))?;
    if let Some(source) = check_unlocked(&view, &ObjectName::Robot(name.clone()))? {
        return Err(AdminError::Conflict(format!(
            "robot/{name} is declared by the source {source}, which would restore its secret: change its `secretFile`. \
             In an emergency, use `trow robot disable {name}`"
        )));
    }
    let old = row.robot;
    let life = asked.expires.as_deref().map_or(Ok(old.secret_lifetime), lifetime::unlimited)?;
    let (secret, stored) = issue(auth, r.permissions.caller(), life)?;
    let until = (now() + overlap.unwrap_or(DEFAULT_OVERLAP.as_millis() as u64))
        .min(old.secret.expires_at.unwrap_or(u64::MAX));
    let robot = Robot {
        groups: asked.groups.map_or(Ok(old.groups), groups)?,
        secret: stored,
        // With no overlap, drop the old secret immediately, regardless of other nodes' clocks.
        previous: (overlap != Some(0)).then_some(RobotSecret { expires_at: Some(until), ..old.secret }),
        secret_lifetime: life,
        ..old
    };
    put(auth, actor, (name, row.revision), robot, secret).await
}

/// Stores the robot account if its current revision is `base`.
async fn put(
    auth: &Auth,
    actor: &str,
    (name, base): (String, u64),
    robot: Robot,
    secret: String,
) -> Result<Committed<RobotSecretResponse>, AdminError> {
    let metadata = &auth.parts().metadata;
    check_primary(&metadata.local())?;
    let shown = document(&metadata.local(), auth, &name, &robot)?;
    let applied = metadata.propose(actor, Command::PutRobot { name: name.clone(), base, robot }).await?;
    if let Outcome::Rejected(Rejection::RevisionDiffers { .. }) = applied.outcome {
        return Err(AdminError::Conflict(match base {
            0 => {
                format!("{} already exists: use `trow robot rotate {name}` for a new secret", shown.name)
            }
            _ => format!("{} was changed concurrently: check it and try again", shown.name),
        }));
    }
    let applied = accepted(applied)?;
    tracing::info!(robot = shown.name, index = applied.index, "issued robot account secret");
    let unmatched = unmatched_warning(&auth.parts().rules.get()?, &shown.name, &shown.groups);
    let warnings = [unmatched, overlap_warning(&shown), former_source_warning(&shown)];
    let mut warnings = warnings.into_iter().flatten().collect();
    let mut unconfirmed = propagate_access(metadata, applied.index, &mut warnings).await;
    // A new account revokes nothing.
    unconfirmed.retain(|_| base != 0);
    Ok(commit_response(
        RobotSecretResponse { robot: shown, secret, warnings, unconfirmed, log_id: applied.index },
        &applied,
    ))
}

/// Warns if no rule applies to the account with this full name.
pub(crate) fn unmatched_warning(rules: &Arc<AccessRules>, name: &str, groups: &[String]) -> Option<String> {
    let caller = RobotCaller { name: name.to_owned(), groups: groups.to_vec(), expires_at: None };
    (!rules.permissions(Caller::Robot(Arc::new(caller))).has_explicit_rule()).then(|| {
        format!("no rule matches {name} or its groups yet, so it has only the permissions of every logged-in client: see `trow access`")
    })
}

async fn delete(r: Request<DeleteRobot>) -> Result<Committed<RobotDeletion>, AdminError> {
    let auth = &r.auth;
    let actor = r.actor();
    let ExistingName(name) = parsed(&r.parameters()?.name)?;
    if is_scoped_name(&name) || !r.permissions.is_admin() {
        return scoped::delete(auth, &r.permissions, &name).await;
    }
    let metadata = &auth.parts().metadata;
    let object = ObjectName::Robot(name.clone());
    let drift = check_unlocked(&metadata.local(), &object)?.map(|source| {
        format!("{object} is declared by the source {source}, whose next `trow apply` creates it without a valid secret: remove it there too")
    });
    // Before an upgrade to this level, there are no declarations that could bring a secret back.
    if metadata.check_level(RECORDS_LEVEL).is_ok() {
        disable::record_secrets(metadata, actor, &name).await?;
    }
    let applied = metadata.propose(actor, Command::RemoveRobot { name: name.clone() }).await?;
    if applied.outcome == Outcome::Rejected(Rejection::NotFound) {
        return Err(unknown(&name));
    }
    let deleted_at = accepted(applied)?.index;
    let (index, others) = disable::reject_disabled_secrets(metadata, actor).await?;
    let index = if others.is_empty() { deleted_at } else { index };
    tracing::info!(robot = name, index, "deleted robot account");
    Ok(deletion_response(
        metadata,
        &name,
        index,
        drift.into_iter().chain(disable::shared_warnings(&others)).collect(),
    )
    .await)
}

/// Waits for the members to stop accepting an account, and returns the response.
async fn deletion_response(
    metadata: &Metadata,
    name: &str,
    index: u64,
    mut warnings: Vec<String>,
) -> Committed<RobotDeletion> {
    let unconfirmed = propagate_access(metadata, index, &mut warnings).await;
    Committed {
        body: RobotDeletion {
            name: Some(format!("{ROBOT_PREFIX}{name}")),
            warnings,
            unconfirmed,
            log_id: index,
        },
        index,
    }
}

fn overlap_warning(robot: &RobotAccount) -> Option<String> {
    Some(format!("{}: rotate with --overlap 0s to revoke it now", robot.rotation_reason.as_ref()?))
}

/// Warns about a new secret for an account that the chart has unlocked.
fn former_source_warning(robot: &RobotAccount) -> Option<String> {
    robot.source.as_ref().map(|_| {
        format!(
            "{} still belongs to the chart, which restores the secret from its Secret once the values declare it again: \
             change that Secret too",
            robot.name
        )
    })
}

fn document(view: &View, auth: &Auth, name: &str, robot: &Robot) -> Result<RobotAccount, StateError> {
    let secrets = robot
        .secrets_at(now())
        .filter_map(|secret| Some((secret.recipient.clone()?, *secret == robot.secret)));
    let lost_permission =
        |recipient: &Permissions| (!recipient.is_admin()).then_some("is no longer an administrator");
    let (owner, disabled) =
        (Owner::of(view, &ObjectName::Robot(name.to_owned()))?, robot.secret.is_disabled());
    let (rules, name) = (auth.parts().rules.get()?, format!("{ROBOT_PREFIX}{name}"));
    let caller = RobotCaller { name: name.clone(), groups: robot.groups.clone(), expires_at: None };
    Ok(RobotAccount {
        rules: Some(rules.permissions(Caller::Robot(Arc::new(caller))).caller_rules()),
        disabled,
        locked: owner.as_ref().is_some_and(|owner| owner.is_locked),
        source: owner.map(|owner| owner.source),
        name,
        groups: robot.groups.clone(),
        expires_at: robot.secret.expires_at.filter(|_| !disabled).and_then(rfc3339),
        expired: robot.secret.expires_at.is_some_and(|end| end <= now()),
        previous_until: robot
            .previous
            .as_ref()
            .and_then(|it| it.expires_at)
            .filter(|end| now() < *end)
            .and_then(rfc3339),
        created_at: rfc3339(robot.created_at),
        created_by: robot.created_by.clone(),
        secret_issued_to: robot.secret.recipient.as_ref().map(|recipient| recipient.name.clone()),
        rotation_reason: recipients::rotation_reason((view, auth, &rules), secrets, lost_permission)?,
        scoped: None,
    })
}

fn unknown(name: &str) -> AdminError {
    AdminError::NotFound(format!("{ROBOT_PREFIX}{name} not found: see `trow robot list`"))
}

fn groups(mut groups: Vec<String>) -> Result<Vec<String>, AdminError> {
    groups.sort();
    groups.dedup();
    match groups.iter().find(|group| !is_valid_name(group)) {
        Some(bad) => Err(AdminError::BadRequest(format!(
            "{bad:?}: a group name must be at most 64 lower-case letters, digits, '.', '_' and '-', without the \
             group: prefix"
        ))),
        None if groups.len() > GROUPS_MAX => {
            Err(AdminError::BadRequest(format!("a robot account can be in at most {GROUPS_MAX} groups")))
        }
        None => Ok(groups),
    }
}
