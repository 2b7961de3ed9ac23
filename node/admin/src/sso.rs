//! `login` and `sso/…`: lists, blocks, expires and deletes single sign-on users.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::sso::{
    BlockSsoUser, DeleteSsoUser, ExpireSsoUser, ExpireUncheckedUsers, GetLoginOptions, GetSsoUser,
    ListSsoUsers, UnblockSsoUser,
};
use trow_api_admin::text::{pluralize, truncate};
use trow_api_admin::types::sso::{
    ExpiredUsers, LoginOptions, SsoUserChange, SsoUserDetails, SsoUserList, SsoUserSummary,
};
use trow_api_oci::auth::sso_user::{RefreshToken, SsoUser, UserState, user_id};
use trow_api_oci::records::{self, Record as _, Stored, Update};
use trow_api_policy::access::AccessRules;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::RecordAudit;
use trow_raft_types::clock::now;

use super::blob::rfc3339;
use super::error::AdminError;
use super::metadata::{Committed, READ_TIMEOUT, propagate_access, read_or_stale};
use super::request::Request;
use super::robots::recipients::{disable_received, known_to, privileged};
use super::router::Scope;
use super::tokens;

/// The number of users that one request changes concurrently.
const CONCURRENT_CHANGES: usize = 64;

pub(crate) fn routes(routes: &mut Scope<'_>) {
    routes.add(login_options);
    routes.add(list);
    routes.add(show);
    routes.add(block);
    routes.add(unblock);
    routes.add(expire);
    routes.add(expire_unchecked);
    routes.add(delete);
}

async fn login_options(r: Request<GetLoginOptions>) -> Result<LoginOptions, AdminError> {
    let found = r.permissions.rules().login_provider();
    let (provider, console) =
        found.map(|(provider, login)| (provider.name.clone(), login.console.clone())).unzip();
    Ok(LoginOptions { provider, console })
}

async fn list(r: Request<ListSsoUsers>) -> Result<SsoUserList, AdminError> {
    let ((view, stale), rules) = (read_or_stale(&r.metadata).await, r.auth.parts().rules.get()?);
    let read = move || {
        let mut users = Vec::new();
        SsoUser::scan(&view, |_, user| users.push(summary(&view, &rules, &user.value)))?;
        users.into_iter().collect::<Result<Vec<_>, StateError>>()
    };
    let mut users = blocking(read).await?;
    users.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(SsoUserList { users, stale })
}

async fn show(r: Request<GetSsoUser>) -> Result<SsoUserDetails, AdminError> {
    let name = r.parameters()?.user;
    let ((view, stale), rules) = (read_or_stale(&r.metadata).await, r.auth.parts().rules.get()?);
    let read = move || {
        let user = find(&view, &rules, &name)?.value;
        let (robots, robots_with_unknown_recipient) = known_to(&view, &names_of(&view, &user)?)?;
        let under_all_names = SsoUser::with_account(&view, &user.sub, &user.claims)?;
        Ok(SsoUserDetails {
            user: summary(&view, &rules, &user)?,
            suspended_at: user.suspended_at.and_then(rfc3339),
            tokens: under_all_names.iter().flat_map(|it| &it.tokens).map(tokens::summary).collect(),
            robots,
            robots_with_unknown_recipient,
            sub: user.sub,
            claims: user.claims,
            stale,
        })
    };
    blocking(read).await
}

async fn block(r: Request<BlockSsoUser>) -> Result<Committed<SsoUserChange>, AdminError> {
    let blocked = |user: SsoUser| match user.blocked {
        true => Some(user),
        false => Some(SsoUser {
            blocked: true,
            fingerprint: rand::random(),
            valid_until: 0,
            tokens: Vec::new(),
            ..user
        }),
    };
    let BlockSsoUser { user, dry_run } = r.parameters()?;
    let mut change = Change::find(&r, &user).await?;
    // The block comes first, so that the user gets no further secret.
    if !dry_run {
        change.commit(&r, "blocked", Names::All, blocked).await?;
    }
    let (view, rules, names) =
        (r.metadata.read(READ_TIMEOUT).await?, r.auth.parts().rules.get()?, change.names.clone());
    change.disabled = blocking(move || privileged(&view, &rules, &names)).await?;
    if !dry_run && !change.disabled.is_empty() {
        change.index = disable_received(&r.auth, r.actor(), &change.disabled, &change.names).await?;
    }
    change.respond(&r).await
}

async fn unblock(r: Request<UnblockSsoUser>) -> Result<Committed<SsoUserChange>, AdminError> {
    change(&r, &r.parameters()?.user, "unblocked", Names::All, |user| {
        Some(SsoUser { blocked: false, ..user })
    })
    .await
}

async fn expire(r: Request<ExpireSsoUser>) -> Result<Committed<SsoUserChange>, AdminError> {
    change(&r, &r.parameters()?.user, "expired", Names::All, expired).await
}

async fn expire_unchecked(r: Request<ExpireUncheckedUsers>) -> Result<Committed<ExpiredUsers>, AdminError> {
    let (view, rules) = (r.metadata.read(READ_TIMEOUT).await?, r.permissions.rules().clone());
    let names = blocking(move || SsoUser::unchecked(&view, &rules, now())).await?;
    let (metadata, actor, rules) = (&r.metadata, r.actor(), r.permissions.rules());
    let expire = |name: String| async move {
        let plan = |view: &View| match SsoUser::get(view, &user_id(&name))? {
            Some(user) if user.value.is_unchecked(view, rules, now())? => {
                plan_change(view, &name, "expired", expired)
            }
            // The user has logged in since.
            _ => Ok(Update { changes: Vec::new(), audit: None, result: 0 }),
        };
        let (_, index) = records::update(metadata, actor, plan).await?;
        Ok::<_, AdminError>((name, index))
    };
    let mut done: Vec<_> =
        stream::iter(names).map(expire).buffer_unordered(CONCURRENT_CHANGES).try_collect().await?;
    done.sort();
    let index = done.iter().map(|(_, index)| *index).max().unwrap_or(0);
    let users = Vec::from_iter(done.into_iter().filter(|(_, index)| *index > 0).map(|(name, _)| name));
    tracing::info!(users = users.len(), index, "expired unchecked single sign-on users");
    let mut warnings = Vec::new();
    let unconfirmed = propagate_access(metadata, index, &mut warnings).await;
    let (view, auth) = (metadata.local(), r.auth.clone());
    let robots = blocking(move || auth.robots_at_risk(&view)).await?.unchecked.len() as u64;
    warnings.extend((robots > 0).then(|| {
        format!(
            "users who have expired or cannot be rechecked still know the secrets of {}: see `trow robot list`",
            pluralize(robots, "robot account")
        )
    }));
    Ok(Committed { body: ExpiredUsers { users, warnings, unconfirmed, log_id: index }, index })
}

fn expired(mut user: SsoUser) -> Option<SsoUser> {
    user.expire();
    Some(user)
}

async fn delete(r: Request<DeleteSsoUser>) -> Result<Committed<SsoUserChange>, AdminError> {
    change(&r, &r.parameters()?.user, "deleted", Names::One, |_| None).await
}

/// Which of a person's names a change applies to.
#[derive(Clone, Copy)]
enum Names {
    One,
    All,
}

async fn change<E>(
    r: &Request<E>,
    name: &str,
    action: &str,
    applies_to: Names,
    edit: fn(SsoUser) -> Option<SsoUser>,
) -> Result<Committed<SsoUserChange>, AdminError> {
    let mut change = Change::find(r, name).await?;
    change.commit(r, action, applies_to, edit).await?;
    change.respond(r).await
}

/// A change of one person, as far as it has come.
#[derive(Default)]
struct Change {
    name: String,
    /// Every name under which the person has logged in.
    names: Vec<String>,
    /// The robot accounts whose secret is disabled.
    disabled: Vec<String>,
    warnings: Vec<String>,
    index: u64,
}

impl Change {
    async fn find<E>(r: &Request<E>, name: &str) -> Result<Change, AdminError> {
        let view = r.metadata.read(READ_TIMEOUT).await?;
        let user = find(&view, r.permissions.rules(), name)?.value;
        let name = user.name.clone();
        Ok(Change { name, names: blocking(move || names_of(&view, &user)).await?, ..Change::default() })
    }

    /// Replaces the user with the result of `edit`, or deletes the user if that is `None`. Any change also deletes the
    /// refresh token.
    async fn commit<E>(
        &mut self,
        r: &Request<E>,
        action: &str,
        applies_to: Names,
        edit: fn(SsoUser) -> Option<SsoUser>,
    ) -> Result<(), AdminError> {
        for other in
            self.names.iter().filter(|other| **other == self.name || matches!(applies_to, Names::All))
        {
            let plan = |view: &View| plan_change(view, other, action, edit);
            let (revision, committed) = records::update(&r.metadata, r.actor(), plan).await?;
            self.index = self.index.max(revision).max(committed);
            tracing::info!(user = other, action, index = self.index, "changed single sign-on user");
            if *other != self.name {
                self.warnings
                    .push(format!("also {action} {other}, which is the same account at the provider"));
            }
        }
        Ok(())
    }

    async fn respond<E>(self, r: &Request<E>) -> Result<Committed<SsoUserChange>, AdminError> {
        let Change { name, names, disabled, mut warnings, index } = self;
        let unconfirmed =
            if index > 0 { propagate_access(&r.metadata, index, &mut warnings).await } else { Vec::new() };
        let view = r.metadata.local();
        let (mut robots, robots_with_unknown_recipient) = blocking(move || known_to(&view, &names)).await?;
        robots.retain(|robot| !disabled.contains(robot));
        let body = SsoUserChange {
            name,
            disabled_robots: disabled,
            robots,
            robots_with_unknown_recipient,
            warnings,
            unconfirmed,
            log_id: index,
        };
        Ok(Committed { body, index })
    }
}

/// The plan's result is the user's revision before the change.
fn plan_change(
    view: &View,
    name: &str,
    action: &str,
    edit: fn(SsoUser) -> Option<SsoUser>,
) -> Result<Update<u64>, AdminError> {
    let id = user_id(name);
    let Some(Stored { revision, value: old }) = SsoUser::get(view, &id)? else {
        return Err(AdminError::NotFound(format!("{name} was deleted by someone else: try again")));
    };
    let changes = match edit(old.clone()) {
        Some(new) if new == old => Vec::new(),
        Some(new) => vec![new.put(&id, revision), RefreshToken::remove(view, &id)?],
        None => vec![SsoUser::remove(view, &id)?, RefreshToken::remove(view, &id)?],
    };
    Ok(Update { changes, audit: Some(RecordAudit::new(kind::SSO, name, action)), result: revision })
}

/// Returns every username under which this person has logged in, including `user.name`.
pub(super) fn names_of(view: &View, user: &SsoUser) -> Result<Vec<String>, StateError> {
    Ok(SsoUser::with_account(view, &user.sub, &user.claims)?.into_iter().map(|user| user.name).collect())
}

/// Returns the user with this name, which may lack the provider's prefix.
pub(super) fn find(view: &View, rules: &AccessRules, name: &str) -> Result<Stored<SsoUser>, AdminError> {
    let name = name.trim().to_ascii_lowercase();
    let prefixed = rules.login_provider().map(|(provider, _)| format!("{}:{name}", provider.name));
    for candidate in [&name].into_iter().chain(&prefixed) {
        if let Some(user) = SsoUser::get(view, &user_id(candidate))? {
            return Ok(user);
        }
    }
    Err(AdminError::NotFound(format!(
        "no user named {:?} has logged in: see `trow sso list`",
        truncate(&name, 400)
    )))
}

fn summary(view: &View, rules: &Arc<AccessRules>, user: &SsoUser) -> Result<SsoUserSummary, StateError> {
    let (now, is_current) = (now(), user.is_of(rules));
    let state = user.state(rules, now);
    Ok(SsoUserSummary {
        name: user.name.clone(),
        state: state.as_str().to_owned(),
        groups: user.permissions(rules).groups().iter().filter(|_| is_current).cloned().collect(),
        last_login: rfc3339(user.last_login),
        valid_until: rfc3339(user.valid_until).filter(|_| state == UserState::Active),
        rechecked: is_current && view.record(RefreshToken::KIND, &user_id(&user.name))?.is_some(),
        token_count: user.tokens.iter().filter(|token| now < token.expires_at).count() as u64,
    })
}
