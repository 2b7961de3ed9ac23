//! `access`: gets and sets the access policy, explains its decisions and revokes tokens.
//!
//! A policy is validated before it is set, so an invalid one never replaces the policy in effect.

mod explain;
mod logins;
mod proofs;
mod warnings;

use std::time::{Duration, Instant};

use futures::future::join_all;
use trow_api_admin::endpoints::access::{
    CheckAccessPolicy, GetAccessHistory, GetAccessPolicy, RevokeSessions, SetAccessPolicy,
};
use trow_api_admin::types::access::RevocationResponse;
use trow_api_admin::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};
use trow_api_oci::Auth;
use trow_api_oci::auth::sso_user::{SsoUser, provider_id};
use trow_api_oci::records::Record as _;
use trow_api_policy::access::changes::AccessChanges;
use trow_api_policy::access::check::{Accounts, Validator};
use trow_api_policy::access::oidc::ProviderProblem;
use trow_api_policy::access::{AccessPolicy, AccessRules, Caller, ClusterPermission, Permissions};
use trow_api_policy::declaration::PolicyName;
use trow_api_policy::image_policy::{Invalid, LENGTH_MAX};
use trow_api_spec::Prefixes;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{PolicyKind, StateError, View};
use trow_raft_types::command::{
    ACCESS_LEVEL, CREDENTIALS_LEVEL, RECORDS_LEVEL, SAFE_DEFAULTS_LEVEL, SCAN_LEVEL, SECONDARY_LEVEL,
};
use trow_raft_types::{Applied, Command, Outcome, Rejection};

use super::error::AdminError;
use super::metadata::{
    READ_BEFORE_WRITE_TIMEOUT, accepted, commit, commit_response, propagate_access, read_or_stale,
    revocation_response,
};
use super::request::{self, Request};
use super::revisions;
use super::robots::scoped::{manager_changes, manager_gains};
use super::router::Scope;
use crate::apply::manual::ManualChange;
use crate::metadata::Committed;

pub use warnings::AccessWarnings;

/// The time limit for comparing the permissions of two policies.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn routes(routes: &mut Scope<'_, Prefixes>) {
    routes.add(get);
    routes.add(history);
    routes.add(set);
    routes.add(check);
    routes.add(explain::explain);
    routes.add(explain::identity);
    routes.add(log_out);
    routes.add(logins::end);
    routes.add(proofs::get);
}

async fn get(r: Request<GetAccessPolicy, Prefixes>) -> Result<PolicyResponse, AdminError> {
    revisions::get(&r.metadata, PolicyName::Access, r.parameters()?.revision, current(&r.auth, &r.state))
        .await
}

async fn history(r: Request<GetAccessHistory, Prefixes>) -> Result<PolicyHistory, AdminError> {
    revisions::history(&r.metadata, PolicyKind::Access).await
}

/// Returns the access policy or, if none is set, the default derived from the configuration.
async fn current(auth: &Auth, prefixes: &Prefixes) -> Result<PolicyResponse, AdminError> {
    let (view, stale) = read_or_stale(&auth.parts().metadata).await;
    let (rules, accounts) = (&auth.parts().rules, auth.accounts()?);
    let Some(row) = view.access()? else {
        return Ok(PolicyResponse {
            document: Some(rules.default_text()),
            stale,
            ..PolicyResponse::default()
        });
    };
    let (text, limits) = (String::from_utf8_lossy(&row.document).into_owned(), rules.limits());
    let prefixes = prefixes.clone();
    let get = move || {
        let document = AccessPolicy::parse(&text).map_err(AdminError::Policy)?;
        let mut warnings = Validator::new(&document, &accounts).warnings(limits, &prefixes);
        warnings.extend(document.protection_warnings(&view)?);
        Ok(PolicyResponse {
            revision: Some(row.revision),
            document: Some(text),
            warnings,
            stale,
            ..PolicyResponse::default()
        })
    };
    blocking(get).await
}

async fn check(r: Request<CheckAccessPolicy, Prefixes>) -> Result<PolicyCheck, AdminError> {
    let auth = &r.auth;
    let prefixes = &*r.state;
    let caller = &r.permissions;
    let query = r.parameters()?;
    let text = request::text(r.body(), "an access policy", LENGTH_MAX).await?;
    let warnings =
        validate(auth, prefixes, caller, &text, None).await?.confirm(caller.caller(), query.force)?;
    let auth = auth.clone();
    let changes = if query.changes { Some(blocking(move || changes(&auth, &text)).await?) } else { None };
    Ok(PolicyCheck { warnings, converted: None, changes })
}

/// Compares a policy with the current one. Kubernetes Roles are the same in both, and are left out.
fn changes(auth: &Auth, text: &str) -> Result<AccessChanges, AdminError> {
    let (view, current) = (auth.parts().metadata.local(), &auth.parts().rules);
    let old = view
        .access()?
        .map_or_else(|| current.default_text(), |row| String::from_utf8_lossy(&row.document).into_owned());
    let rules = |text: &str| {
        AccessPolicy::parse(text)
            .map(|policy| AccessRules::new(policy, 0, Vec::new(), current.limits()))
            .map_err(AdminError::Policy)
    };
    let (repos, deadline) = (view.repos(None, usize::MAX)?, Instant::now() + COMPARISON_TIMEOUT);
    Ok(AccessChanges::between([&rules(&old)?, &rules(text)?], &auth.accounts()?, &repos, deadline))
}

/// The result of validating a policy.
pub(crate) struct Validated {
    pub(crate) warnings: Vec<String>,
    /// The explanation, if the policy would lock out all current administrators.
    pub(crate) lockout: Option<String>,
}

impl Validated {
    /// Returns the warnings, unless the policy causes a lockout that the admin token has not forced.
    fn confirm(self, caller: &Caller, force: bool) -> Result<Vec<String>, AdminError> {
        let Some(why) = self.lockout else { return Ok(self.warnings) };
        let why = format!("{why}; add one, or use --force with the admin token");
        match (force, caller) {
            (true, Caller::Admin) => Ok(self.warnings),
            (true, _) => Err(AdminError::Denied(format!("{why}, which this request did not use"))),
            (false, _) => Err(AdminError::Conflict(why)),
        }
    }
}

/// Parses a policy, and fails unless every member can parse it too.
pub(crate) async fn parse_supported(metadata: &Metadata, text: &str) -> Result<AccessPolicy, AdminError> {
    metadata.check_level(ACCESS_LEVEL)?;
    let text = text.to_owned();
    let (document, text) = blocking(move || (AccessPolicy::parse(&text), text)).await;
    let document = document.map_err(AdminError::Policy)?;
    super::syntax::check(metadata, "access policy", |syntax| super::syntax::access_policy(&text, syntax))?;
    if document.login_provider().is_some() || document.grants_manage() {
        metadata.check_level(RECORDS_LEVEL).map_err(|error| {
            AdminError::Conflict(format!(
                "the access policy was not set, because it has `login` or `manage`: {error}"
            ))
        })?;
    }
    for (permission, level) in
        [(ClusterPermission::Scan, SCAN_LEVEL), (ClusterPermission::Replicate, SECONDARY_LEVEL)]
    {
        if document.grants(permission) {
            metadata.check_level(level).map_err(|error| {
                AdminError::Conflict(format!(
                    "the access policy was not set, because it has `{permission}`: {error}"
                ))
            })?;
        }
    }
    if document.names_scoped_robots() {
        metadata.check_level(CREDENTIALS_LEVEL).map_err(|error| {
            AdminError::Conflict(format!(
                "the access policy was not set, because it has a rule for scoped robot accounts: {error}"
            ))
        })?;
    }
    if document.names_system_subjects() {
        metadata.check_level(SAFE_DEFAULTS_LEVEL).map_err(|error| {
            AdminError::Conflict(format!(
                "the access policy was not set, because it names system:authenticated or system:mirror: {error}"
            ))
        })?;
    }
    Ok(document)
}

/// Validates a policy that `caller` wants to set, against the `future` accounts or the current ones.
pub(crate) async fn validate(
    auth: &Auth,
    prefixes: &Prefixes,
    caller: &Permissions,
    text: &str,
    future: Option<Accounts>,
) -> Result<Validated, AdminError> {
    let (metadata, limits) = (&auth.parts().metadata, auth.parts().rules.limits());
    let document = parse_supported(metadata, text).await?;
    let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
    let current = view.access()?;
    let (old, is_admin, reader) = (auth.parts().rules.get()?, caller.is_admin(), auth.clone());
    let read = move || {
        let mut warnings = document.protection_warnings(&view)?;
        let (new, accounts) = (AccessRules::new(document.clone(), 0, Vec::new(), limits), reader.accounts()?);
        // Only an administrator can see all robot accounts.
        if is_admin {
            warnings.extend(manager_changes(&view, &old, &new)?);
        }
        warnings.extend(manager_gains(&old, &new, if is_admin { &accounts.scoped } else { &[] }));
        Ok::<_, AdminError>((warnings, accounts, document))
    };
    let (of_state, accounts, document) = blocking(read).await?;
    let check = Validator::new(&document, future.as_ref().unwrap_or(&accounts));
    let (mut mistakes, mut warnings) = (check.errors(), check.warnings(limits, prefixes));
    warnings.extend(of_state);
    warnings.extend(login_warning(auth, &document)?);
    // Only an administrator can make a node send requests to the addresses in a policy.
    let problems = join_all(
        document
            .issuers
            .iter()
            .filter(|_| caller.is_admin())
            .map(|issuer| auth.parts().verifier.check(issuer)),
    )
    .await;
    for (issuer, problem) in document.issuers.iter().zip(problems) {
        let (field, line) = (format!("issuers.{}", issuer.name), issuer.line);
        match problem {
            Some(ProviderProblem::Error(why)) => mistakes.push(Invalid { field, line, column: 1, why }),
            Some(ProviderProblem::Warning(why)) => warnings.push(format!("line {line}: {field}: {why}")),
            None => {}
        }
    }
    if !mistakes.is_empty() {
        return Err(AdminError::Policy(mistakes));
    }
    let current = current.filter(|_| check.administrator_line().is_none());
    Ok(Validated {
        warnings,
        lockout: current.and_then(|row| lockout(&String::from_utf8_lossy(&row.document), &accounts)),
    })
}

/// Warns if single sign-on cannot work on this node, or if the policy invalidates the current users.
fn login_warning(auth: &Auth, new: &AccessPolicy) -> Result<Option<String>, AdminError> {
    let (parts, old) = (auth.parts(), auth.parts().rules.get()?);
    let has_users = parts.metadata.local().record_summary(SsoUser::KIND)?.count > 0;
    let why = match (old.login_provider().filter(|_| has_users), new.login_provider()) {
        (Some((old, _)), new) if new.is_none_or(|(new, _)| provider_id(new) != provider_id(old)) => {
            "the login provider is removed, or its name, url or audience changes: the sessions and personal access tokens of all its users stop working"
        }
        (Some((_, old)), Some((_, new))) if old.username != new.username => {
            "`login.username` changes: every user for whom the new claim has another value is suspended, and their next login creates a new user without personal access tokens"
        }
        (Some((_, old)), Some((_, new))) if old.userinfo && !new.userinfo => {
            "`login.userinfo` is turned off: at the next recheck, users lose the groups and other claims that only userinfo has"
        }
        (_, Some(_)) if !parts.settings.has_console => {
            "single sign-on needs the console, but server.console is false on this node"
        }
        _ => return Ok(None),
    };
    Ok(Some(why.to_owned()))
}

async fn set(r: Request<SetAccessPolicy, Prefixes>) -> Result<Committed<SetPolicyResponse>, AdminError> {
    let (query, caller) = (r.parameters()?, &r.permissions);
    let text = request::text(r.body(), "an access policy", LENGTH_MAX).await?;
    let manual = ManualChange::check(&r, PolicyName::Access, query.is_override)?;
    let mut warnings =
        validate(&r.auth, &r.state, caller, &text, None).await?.confirm(caller.caller(), query.force)?;
    warnings.extend(manual.record(&r, query.revision, &text).await?);
    let applied = commit_policy(&r.metadata, r.actor(), query.revision, text).await?;
    let unconfirmed = propagate_access(&r.metadata, applied.index, &mut warnings).await;
    let (revision, log_id) = (applied.index, applied.index);
    Ok(commit_response(
        SetPolicyResponse { revision, converted: false, warnings, unconfirmed, log_id },
        &applied,
    ))
}

/// Sets a validated policy if the current revision is `base`.
pub(crate) async fn commit_policy(
    metadata: &Metadata,
    actor: &str,
    base: Option<u64>,
    text: String,
) -> Result<Applied, AdminError> {
    let applied = metadata.propose(actor, Command::SetAccess { base, document: text.into() }).await?;
    if let Outcome::Rejected(Rejection::RevisionDiffers { current }) = applied.outcome {
        return Err(AdminError::Conflict(format!(
            "the access policy was not set, because it has changed to revision {current}: see `trow access diff`"
        )));
    }
    let applied = accepted(applied)?;
    tracing::info!(revision = applied.index, "access policy updated");
    Ok(applied)
}

/// Warns if the current policy has administrators now, but none with the `future` accounts.
pub(crate) fn last_administrator_warning(
    auth: &Auth,
    view: &View,
    future: &Accounts,
) -> Result<Option<String>, StateError> {
    let policy =
        view.access()?.and_then(|row| AccessPolicy::parse(&String::from_utf8_lossy(&row.document)).ok());
    let (policy, current) = (policy.unwrap_or_default(), auth.accounts()?);
    let [before, after] =
        [&current, future].map(|accounts| Validator::new(&policy, accounts).administrator_line());
    Ok(before.filter(|_| after.is_none()).map(|line| {
        format!("no account has `cluster: [admin]` any more (line {line} of the access policy), which leaves only the admin token")
    }))
}

/// Explains the lockout by a policy without administrators, if the `current` policy has any.
fn lockout(current: &str, accounts: &Accounts) -> Option<String> {
    let line =
        Validator::new(&AccessPolicy::parse(current).unwrap_or_default(), accounts).administrator_line()?;
    Some(format!(
        "the access policy was not set: it grants `cluster: [admin]` to no existing user or robot account, so all \
         current administrators (line {line} of the current policy) would be locked out"
    ))
}

async fn log_out(r: Request<RevokeSessions, Prefixes>) -> Result<Committed<RevocationResponse>, AdminError> {
    let auth = &r.auth;
    let caller = r.permissions.caller();
    let metadata = &auth.parts().metadata;
    let has_seed = metadata.check_level(CREDENTIALS_LEVEL).is_ok();
    let applied = commit(metadata, caller.name(), Command::LogOut).await?;
    let warnings = Vec::from_iter((!has_seed).then(|| {
        "whoever has join.secret can still forge tokens, because the upgrade is not finished: upgrade all nodes, \
         run `trow cluster upgrade --finish`, and repeat this command"
            .to_owned()
    }));
    tracing::info!(index = applied.index, "revoked all sessions and tokens");
    Ok(revocation_response(metadata, applied.index, warnings).await)
}
