//! `tokens`: the personal access tokens of single sign-on users. A secret appears in one response only.

use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::sso::{CreateToken, ListTokens, RevokeToken, RevokeUserToken};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::access::RevocationResponse;
use trow_api_admin::types::sso::{NewToken, TokenList, TokenSummary};
use trow_api_oci::auth::personal_token::{self, PersonalToken};
use trow_api_oci::auth::sso_user::{RefreshToken, SsoUser, UserState, user_id};
use trow_api_oci::records::{self, Record as _, Stored, Update};
use trow_api_policy::access::{Restriction, Verb, is_valid_name};
use trow_raft_consensus::blocking;
use trow_raft_state::View;
use trow_raft_types::RecordAudit;
use trow_raft_types::clock::now;

use super::blob::rfc3339;
use super::error::AdminError;
use super::lifetime::{self, DEFAULT_LIFETIME};
use super::metadata::{Committed, READ_TIMEOUT, propagate_access, read_or_stale, revocation_response};
use super::request::Request;
use super::router::Scope;
use super::sso;

/// The maximum number of tokens of one user.
const TOKENS_MAX: usize = 20;

pub(crate) fn routes(routes: &mut Scope<'_>) {
    routes.add(list);
    routes.add(create);
    routes.add(revoke);
    routes.add(revoke_for_user);
}

async fn list(r: Request<ListTokens>) -> Result<TokenList, AdminError> {
    let (view, stale) = read_or_stale(&r.metadata).await;
    Ok(TokenList { tokens: owner(&r, &view)?.value.tokens.iter().map(summary).collect(), stale })
}

async fn create(r: Request<CreateToken>) -> Result<Committed<NewToken>, AdminError> {
    let (name, asked, id) = (valid(r.parameters()?.name)?, r.json().await?, user_id(r.actor()));
    let can = asked.can.unwrap_or_else(|| vec![Verb::Push, Verb::Delete]);
    let restriction = Restriction::parse(&can, &asked.repos.unwrap_or_else(|| vec!["**".to_owned()]))
        .map_err(AdminError::BadRequest)?;
    let (life, (secret, hash)) = (
        lifetime::limited(&r.auth, asked.expires.as_deref(), DEFAULT_LIFETIME)?,
        personal_token::generate(&id),
    );
    let token = PersonalToken {
        name,
        hash,
        can: restriction.verbs().to_vec(),
        repos: restriction.patterns(),
        created_at: now(),
        expires_at: now() + life,
        ..PersonalToken::default()
    };
    let details = format!("{}: {restriction}, for {}", token.name, human_duration(life));
    let plan = |view: &View| {
        let Stored { revision, value: mut user } = owner(&r, view)?;
        add(&mut user.tokens, token.clone())?;
        let audit = Some(RecordAudit::new(kind::TOKEN, &user.name, "created").with_reason(&details));
        let is_rechecked = view.record(RefreshToken::KIND, &id)?.is_some();
        Ok::<_, AdminError>(Update {
            changes: vec![user.put(&id, revision)],
            audit,
            result: (!is_rechecked).then_some(user.valid_until),
        })
    };
    let (ends_at, index) = records::update(&r.metadata, r.actor(), plan).await?;
    let not_rechecked = ends_at.and_then(rfc3339).map(|end| {
        format!("there is no refresh token for your account, so this token stops working at {end} until you log in again")
    });
    let mut warnings = Vec::from_iter(not_rechecked);
    propagate_access(&r.metadata, index, &mut warnings).await;
    Ok(Committed { body: NewToken { token: summary(&token), secret, warnings, log_id: index }, index })
}

async fn revoke(r: Request<RevokeToken>) -> Result<Committed<RevocationResponse>, AdminError> {
    let name = valid(r.parameters()?.name)?;
    let unknown = |_: &str| format!("you have no token named {name}: see `trow token list`");
    remove(&r, &name, |view| owner(&r, view), unknown).await
}

async fn revoke_for_user(r: Request<RevokeUserToken>) -> Result<Committed<RevocationResponse>, AdminError> {
    let RevokeUserToken { user, token } = r.parameters()?;
    let name = valid(token)?;
    let unknown = |user: &str| format!("{user} has no token named {name}: see `trow sso show`");
    let view = r.metadata.read(READ_TIMEOUT).await?;
    let named = sso::find(&view, r.permissions.rules(), &user)?.value;
    let has_token = |user: &SsoUser| user.tokens.iter().any(|token| token.name == name);
    let mut user = named.name.clone();
    // The token may be from before a change of the username.
    if !has_token(&named) {
        let others = blocking(move || SsoUser::with_account(&view, &named.sub, &named.claims)).await?;
        user = others.into_iter().find(has_token).map_or(user, |other| other.name);
    }
    remove(&r, &name, |view| sso::find(view, r.permissions.rules(), &user), unknown).await
}

/// Removes the token `name` of the user that `find` returns. `unknown` describes a user who has no such token.
async fn remove<E>(
    r: &Request<E>,
    name: &str,
    find: impl Fn(&View) -> Result<Stored<SsoUser>, AdminError>,
    unknown: impl Fn(&str) -> String,
) -> Result<Committed<RevocationResponse>, AdminError> {
    let plan = |view: &View| {
        let Stored { revision, value: mut user } = find(view)?;
        let unknown = || AdminError::NotFound(unknown(&user.name));
        user.tokens.remove(user.tokens.iter().position(|token| token.name == name).ok_or_else(unknown)?);
        let audit = Some(RecordAudit::new(kind::TOKEN, &user.name, "revoked").with_reason(name));
        Ok::<_, AdminError>(Update {
            changes: vec![user.put(&user_id(&user.name), revision)],
            audit,
            result: (),
        })
    };
    let ((), index) = records::update(&r.metadata, r.actor(), plan).await?;
    Ok(revocation_response(&r.metadata, index, Vec::new()).await)
}

/// Returns the caller's record. The user may have been blocked since the request was authenticated.
fn owner<E>(r: &Request<E>, view: &View) -> Result<Stored<SsoUser>, AdminError> {
    let user = SsoUser::get(view, &user_id(r.actor()))?;
    let user = user.filter(|user| user.value.state(r.permissions.rules(), now()) == UserState::Active);
    user.ok_or_else(|| AdminError::Denied("your session has ended: log in again".to_owned()))
}

/// Adds a token. Expired ones are dropped if they have its name, or if there is no room for it.
fn add(tokens: &mut Vec<PersonalToken>, new: PersonalToken) -> Result<(), AdminError> {
    let is_full = tokens.len() >= TOKENS_MAX;
    tokens.retain(|old| new.created_at < old.expires_at || !is_full && old.name != new.name);
    let why = match tokens.binary_search_by(|old| old.name.cmp(&new.name)) {
        Ok(_) => format!("you already have a token named {}: revoke it, or choose another name", new.name),
        Err(_) if tokens.len() >= TOKENS_MAX => {
            format!("you have the maximum of {TOKENS_MAX} tokens: revoke one with `trow token revoke`")
        }
        Err(at) => {
            tokens.insert(at, new);
            return Ok(());
        }
    };
    Err(AdminError::Conflict(why))
}

fn valid(name: String) -> Result<String, AdminError> {
    let why = "a token's name must be at most 64 lower-case letters, digits, '.', '_' and '-', and start with a letter or digit";
    if is_valid_name(&name) { Ok(name) } else { Err(AdminError::BadRequest(why.to_owned())) }
}

pub(super) fn summary(token: &PersonalToken) -> TokenSummary {
    TokenSummary {
        name: token.name.clone(),
        can: token.can.clone(),
        repos: token.repos.clone(),
        created_at: rfc3339(token.created_at),
        expires_at: rfc3339(token.expires_at),
        last_used: token.last_used.and_then(rfc3339).and_then(|at| Some(at.split_once('T')?.0.to_owned())),
        expired: token.expires_at <= now(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(name: &str, created_at: u64) -> PersonalToken {
        PersonalToken {
            name: name.to_owned(),
            created_at,
            expires_at: created_at + 10,
            ..PersonalToken::default()
        }
    }

    #[test]
    fn only_expired_tokens_make_room_for_a_new_one() {
        let mut tokens = Vec::new();
        add(&mut tokens, token("old", 0)).unwrap();
        assert!(add(&mut tokens, token("old", 9)).unwrap_err().to_string().contains("already have"));
        (1..TOKENS_MAX).for_each(|number| add(&mut tokens, token(&number.to_string(), 5)).unwrap());
        assert!(add(&mut tokens, token("new", 9)).unwrap_err().to_string().contains("maximum of 20"));
        add(&mut tokens, token("new", 10)).unwrap();
        assert!(tokens.len() == TOKENS_MAX && tokens.iter().all(|token| token.name != "old"));
    }
}
