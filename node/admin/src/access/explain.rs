//! `access/explain` and `whoami`: the permissions of a caller, and the rules that grant them.

use std::sync::Arc;

use trow_api_admin::endpoints::access::{ExplainAccess, GetIdentity};
use trow_api_admin::types::access::{AccessExplainResponse, Identity, IdentityKind};
use trow_api_oci::auth::sso_user::{SsoUser, UserState, user_id};
use trow_api_oci::records::Record as _;
use trow_api_policy::access::check::Accounts;
use trow_api_policy::access::explain::{self, Explanation};
use trow_api_policy::access::oidc::TokenRejection;
use trow_api_policy::access::{AccessRules, Caller, Restriction};
use trow_api_spec::Prefixes;
use trow_raft_consensus::blocking;
use trow_raft_state::View;
use trow_raft_types::{RepoName, clock};

use crate::error::AdminError;
use crate::metadata::read_or_stale;
use crate::request::Request;

pub(super) async fn explain(
    r: Request<ExplainAccess, Prefixes>,
) -> Result<AccessExplainResponse, AdminError> {
    let auth = &r.auth;
    let prefixes = &*r.state;
    let question = r.json().await?;
    let repo = explain::repository(&question.repository, prefixes).map_err(AdminError::BadRequest)?;
    let (view, stale) = read_or_stale(&auth.parts().metadata).await;
    let (rules, accounts) = (auth.parts().rules.get()?, auth.accounts()?);
    let mut answer = AccessExplainResponse {
        repository: repo.to_string(),
        revision: rules.revision(),
        immutable: rules.immutable_tags(&repo).0,
        stale,
        ..AccessExplainResponse::default()
    };
    match (question.who, question.token) {
        (None, None) => {
            answer.holders = Some(blocking(move || explain::grantees(&rules, &accounts, &repo)).await)
        }
        (Some(who), None) => {
            answer.caller = Some(explain_name(&view, &rules, &accounts, (&who, question.claims), &repo)?);
        }
        (None, Some(token)) => match auth.verify_oidc_token(&rules, token.trim()).await {
            Ok((holder, _)) => {
                answer.caller =
                    Some(explain::for_permissions(&rules.permissions(Caller::Oidc(Arc::new(holder))), &repo));
            }
            Err(TokenRejection::Invalid(why)) => answer.refused = Some(why),
            Err(TokenRejection::Unavailable(why)) => return Err(AdminError::Unavailable(why)),
        },
        (Some(_), Some(_)) => {
            return Err(AdminError::BadRequest("specify either `who` or `token`".to_owned()));
        }
    }
    Ok(answer)
}

/// Explains the permissions of `who`. A single sign-on user has the stored claims in addition to `claims`.
fn explain_name(
    view: &View,
    rules: &Arc<AccessRules>,
    accounts: &Accounts,
    (who, mut claims): (&str, Vec<(String, String)>),
    repo: &RepoName,
) -> Result<Explanation, AdminError> {
    let user = SsoUser::get(view, &user_id(&who.to_ascii_lowercase()))?
        .map(|it| it.value)
        .filter(|user| user.is_of(rules));
    claims.extend(user.iter().flat_map(SsoUser::claim_pairs));
    let mut explained =
        explain::for_name(rules, Some(accounts), who, claims, repo).map_err(AdminError::BadRequest)?;
    let is_sso =
        rules.login_provider().is_some_and(|(provider, _)| who.starts_with(&format!("{}:", provider.name)));
    match user.map(|user| user.state(rules, clock::now())) {
        None if is_sso => {
            explained.notes.push(format!("{who} has not logged in yet: assume claims with --claim"))
        }
        None | Some(UserState::Active) => {}
        Some(UserState::Expired) => {
            explained.notes.push(format!("{who} must log in again to use these permissions"))
        }
        Some(state @ (UserState::Suspended | UserState::Blocked)) => {
            explained.notes.push(format!("{who} is {}, so no rule applies", state.as_str()));
            for decision in explained.verbs.iter_mut().chain(&mut explained.cluster) {
                (decision.allowed, decision.rule, decision.line) = (false, None, None);
            }
        }
    }
    Ok(explained)
}

/// Describes the caller.
pub(super) async fn identity(r: Request<GetIdentity, Prefixes>) -> Result<Identity, AdminError> {
    let auth = &r.auth;
    let caller = r.permissions.caller();
    let (_, stale) = read_or_stale(&auth.parts().metadata).await;
    let permissions = auth.parts().rules.get()?.permissions(caller.clone());
    Ok(Identity {
        name: caller.name().to_owned(),
        kind: match caller {
            Caller::Anonymous => IdentityKind::Anonymous,
            Caller::User(_) => IdentityKind::User,
            Caller::Robot(_) | Caller::ScopedRobot(_) | Caller::Mirror => IdentityKind::Robot,
            Caller::Sso(_) => IdentityKind::Sso,
            Caller::PersonalToken(_) => IdentityKind::Token,
            Caller::Oidc(_) => IdentityKind::Oidc,
            Caller::Admin => IdentityKind::Admin,
        },
        groups: permissions.groups().iter().cloned().collect(),
        rules: permissions.caller_rules(),
        limited_to: caller
            .restriction()
            .filter(|_| matches!(caller, Caller::PersonalToken(_)))
            .map(Restriction::patterns),
        stale,
    })
}
