//! `access`: gets and sets the access policy, explains its decisions and revokes tokens.
//!
//! A policy is validated before it is set, so an invalid one never replaces the policy in effect.

mod explain;
mod logins;

use std::time::{Duration, Instant};

use axum::body::Body;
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
use trow_api_policy::access::{AccessPolicy, AccessRules, Caller, Permissions};
use trow_api_policy::image_policy::{Invalid, LENGTH_MAX};
use trow_api_spec::Prefixes;
use trow_raft_consensus::blocking;
use trow_raft_state::PolicyKind;
use trow_raft_types::command::{ACCESS_LEVEL, CREDENTIALS_LEVEL, RECORDS_LEVEL, SCAN_LEVEL};
use trow_raft_types::{Command, Outcome, Rejection};

use super::error::AdminError;
use super::metadata::{
    READ_BEFORE_WRITE_TIMEOUT, accepted, commit, commit_response, propagate_access, read_or_stale,
};
use super::request::{self, Request};
use super::revisions;
use super::robots::scoped::{manager_changes, manager_gains};
use super::router::Scope;
use crate::metadata::Committed;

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
}

async fn get(r: Request<GetAccessPolicy, Prefixes>) -> Result<PolicyResponse, AdminError> {
    revisions::get(&r.metadata, PolicyKind::Access, r.parameters()?.revision, current(&r.auth, &r.state))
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
        Ok(PolicyResponse { revision: Some(row.revision), document: Some(text), warnings, stale })
    };
    blocking(get).await
}

async fn check(r: Request<CheckAccessPolicy, Prefixes>) -> Result<PolicyCheck, AdminError> {
    let auth = &r.auth;
    let prefixes = &*r.state;
    let caller = &r.permissions;
    let query = r.parameters()?;
    let body = r.body();
    let (text, warnings) = validate(auth, prefixes, caller, query.force, body).await?;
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

/// Returns the text of a policy that `caller` could set, and its warnings.
async fn validate(
    auth: &Auth,
    prefixes: &Prefixes,
    caller: &Permissions,
    force: bool,
    body: Body,
) -> Result<(String, Vec<String>), AdminError> {
    let (metadata, limits) = (&auth.parts().metadata, auth.parts().rules.limits());
    let text = request::text(body, "an access policy", LENGTH_MAX).await?;
    metadata.check_level(ACCESS_LEVEL)?;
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
    if document.grants_scan() {
        metadata.check_level(SCAN_LEVEL).map_err(|error| {
            AdminError::Conflict(format!("the access policy was not set, because it has `scan`: {error}"))
        })?;
    }
    if document.names_scoped_robots() {
        metadata.check_level(CREDENTIALS_LEVEL).map_err(|error| {
            AdminError::Conflict(format!(
                "the access policy was not set, because it has a rule for scoped robot accounts: {error}"
            ))
        })?;
    }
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
    let check = Validator::new(&document, &accounts);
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
    if let Some(current) = current.filter(|_| check.administrator_line().is_none()) {
        check_lockout(&String::from_utf8_lossy(&current.document), &accounts, caller.caller(), force)?;
    }
    Ok((text, warnings))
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
    let auth = &r.auth;
    let prefixes = &*r.state;
    let caller = &r.permissions;
    let query = r.parameters()?;
    let body = r.body();
    let (text, mut warnings) = validate(auth, prefixes, caller, query.force, body).await?;
    let (metadata, caller) = (&auth.parts().metadata, caller.caller());
    let command = Command::SetAccess { base: query.revision, document: text.into() };
    let applied = metadata.propose(caller.name(), command).await?;
    if let Outcome::Rejected(Rejection::RevisionDiffers { current }) = applied.outcome {
        return Err(AdminError::Conflict(format!(
            "the access policy was not set, because it has changed to revision {current}: see `trow access diff`"
        )));
    }
    let applied = accepted(applied)?;
    warnings.extend(propagate_access(metadata, applied.index).await);
    tracing::info!(revision = applied.index, warnings = warnings.len(), "access policy updated");
    let (revision, log_id) = (applied.index, applied.index);
    Ok(commit_response(SetPolicyResponse { revision, converted: false, warnings, log_id }, &applied))
}

/// Rejects a policy without administrators if the `current` policy has any.
fn check_lockout(current: &str, accounts: &Accounts, caller: &Caller, force: bool) -> Result<(), AdminError> {
    let current = AccessPolicy::parse(current).unwrap_or_default();
    let Some(line) = Validator::new(&current, accounts).administrator_line() else { return Ok(()) };
    let why = format!(
        "the access policy was not set: it grants `cluster: [admin]` to no existing user or robot account, so all \
         current administrators (line {line} of the current policy) would be locked out; add one, or use --force \
         with the admin token"
    );
    match (force, caller) {
        (true, Caller::Admin) => Ok(()),
        (true, _) => Err(AdminError::Denied(format!("{why}, which this request did not use"))),
        (false, _) => Err(AdminError::Conflict(why)),
    }
}

async fn log_out(r: Request<RevokeSessions, Prefixes>) -> Result<Committed<RevocationResponse>, AdminError> {
    let auth = &r.auth;
    let caller = r.permissions.caller();
    let metadata = &auth.parts().metadata;
    let has_seed = metadata.check_level(CREDENTIALS_LEVEL).is_ok();
    let applied = commit(metadata, caller.name(), Command::LogOut).await?;
    let mut warnings = Vec::from_iter(propagate_access(metadata, applied.index).await);
    warnings.extend((!has_seed).then(|| {
        "whoever has join.secret can still forge tokens, because the upgrade is not finished: upgrade all nodes, \
         run `trow cluster upgrade --finish`, and repeat this command"
            .to_owned()
    }));
    tracing::info!(index = applied.index, "revoked all sessions and tokens");
    Ok(commit_response(RevocationResponse { log_id: applied.index, warnings }, &applied))
}
