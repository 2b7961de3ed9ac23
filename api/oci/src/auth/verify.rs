//! Verifies each kind of credentials.

use std::sync::Arc;
use std::time::SystemTime;

use subtle::ConstantTimeEq as _;
use trow_api_policy::access::oidc::TokenRejection;
use trow_api_policy::access::teams::is_scoped_name;
use trow_api_policy::access::{AccessRules, Caller, OidcCaller, ROBOT_PREFIX, RobotCaller};
use trow_api_spec::{Error, Problem};
use trow_raft_state::StateError;
use trow_raft_types::{Robot, RobotSecret, clock};

use super::challenge::unauthorized;
use super::client::Client;
use super::credential_kind::CredentialKind;
use super::fingerprint::Fingerprint;
use super::login::{Auth, AuthState, Expiry, Login, invalid_credentials};
use super::mirror::MirrorSecret;
use super::scoped_robot::ScopedRobot;
use super::sso_verify::log_in_again;
use super::tokens::{Holder, Signer, Token};
use super::{expiry, local_logins, robot};
use crate::records::Record as _;

const ANONYMOUS: Login =
    Login { caller: Caller::Anonymous, holder: Some(Holder::Nobody), expiry: Expiry::Never };

impl Auth {
    /// Returns the caller that the credentials prove.
    pub(super) async fn verify(
        &self,
        auth_state: &AuthState,
        kind: CredentialKind<'_>,
        client: &Client,
    ) -> Result<Login, Error> {
        match kind {
            CredentialKind::Anonymous => Ok(ANONYMOUS),
            CredentialKind::Admin(hash) => Ok(Login {
                caller: Caller::Admin,
                holder: auth_state
                    .signer
                    .as_ref()
                    .map(|signer| Holder::Admin { fingerprint: signer.fingerprint(&hash) }),
                expiry: Expiry::Never,
            }),
            CredentialKind::RobotSecret { name, secret } if is_scoped_name(name) => {
                self.check_scoped_robot(name, secret)
            }
            CredentialKind::RobotSecret { name, secret } => self.check_robot(name, secret),
            CredentialKind::MirrorSecret(secret) => self.check_mirror(secret),
            CredentialKind::LoginToken { token, user } => {
                self.check_username(auth_state, user, self.check_login_token(auth_state, token)?)
            }
            CredentialKind::PersonalToken(token) => self.check_personal_token(auth_state, token),
            CredentialKind::OidcToken { token, user } => {
                self.check_username(auth_state, user, self.check_oidc_token(auth_state, token).await?)
            }
            CredentialKind::Password { user, password } => {
                self.check_password(auth_state, user, password, client).await
            }
            CredentialKind::ScopedToken(_) | CredentialKind::Invalid => Err(invalid_credentials()),
        }
    }

    /// Rejects a token that was sent under the name of a user.
    fn check_username(
        &self,
        auth_state: &AuthState,
        user: Option<&str>,
        login: Login,
    ) -> Result<Login, Error> {
        // Anyone can obtain a valid token that matches no rule, and must not be able to enumerate users with it.
        let is_misnamed = user.is_some_and(|user| self.is_user(user))
            && auth_state.rules.permissions(login.caller.clone()).is_authenticated();
        if is_misnamed { Err(invalid_credentials()) } else { Ok(login) }
    }

    async fn check_password(
        &self,
        auth_state: &AuthState,
        user: &str,
        password: &[u8],
        client: &Client,
    ) -> Result<Login, Error> {
        let Some(users) = &self.parts().settings.users else {
            // Credentials are ignored if logins are not configured.
            return if auth_state.has_logins { Err(invalid_credentials()) } else { Ok(ANONYMOUS) };
        };
        let ended_at = local_logins::ended_at(&self.parts().metadata.local(), user)?;
        let holder = users.fingerprint(user).map(|(fingerprint, at)| Holder::User {
            name: user.to_owned(),
            fingerprint,
            loaded_at: Some(at),
            ended_at,
        });
        match users.verify(user, password, client.from).await {
            Ok(true) => Ok(Login { caller: Caller::User(user.into()), holder, expiry: Expiry::Never }),
            Ok(false) => Err(invalid_credentials()),
            Err(_) => Err(Error::new(Problem::Unavailable, "too many concurrent logins; try again")),
        }
    }

    fn check_robot(&self, name: &str, secret: &str) -> Result<Login, Error> {
        let (row, hash) = (
            self.parts().metadata.local().robot(name)?.ok_or_else(invalid_credentials)?,
            robot::hash(secret.as_bytes()),
        );
        let mut secrets = std::iter::once(&row.robot.secret).chain(&row.robot.previous);
        let shown = secrets.find(|known| known.hash.ct_eq(&hash).into()).ok_or_else(invalid_credentials)?;
        if let Some(end) = shown.expires_at.filter(|end| *end <= clock::now()) {
            return Err(expired_secret(name, end));
        }
        let holder = Holder::Robot { name: name.to_owned(), fingerprint: Fingerprint::from_hash(&hash) };
        Ok(Login {
            caller: robot_caller(name, &row.robot, shown),
            holder: Some(holder),
            expiry: Expiry::Never,
        })
    }

    /// An unknown secret counts as anonymous. Nobody chose to log the hosts in, so that must not fail a pull that works
    /// without it, for example at another site.
    fn check_mirror(&self, secret: &str) -> Result<Login, Error> {
        Ok(MirrorSecret::verify(&self.parts().metadata.local(), secret)?.map_or(ANONYMOUS, |hash| {
            let holder = Holder::Mirror { fingerprint: Fingerprint::from_hash(&hash) };
            Login { caller: Caller::Mirror, holder: Some(holder), expiry: Expiry::Never }
        }))
    }

    fn check_scoped_robot(&self, name: &str, secret: &str) -> Result<Login, Error> {
        let account =
            ScopedRobot::get(&self.parts().metadata.local(), name)?.ok_or_else(invalid_credentials)?.value;
        let hash = robot::hash(secret.as_bytes());
        let mut secrets = std::iter::once(&account.secret).chain(&account.previous);
        let shown =
            secrets.find(|known| known.hash_bytes().ct_eq(&hash).into()).ok_or_else(invalid_credentials)?;
        if shown.expires_at <= clock::now() {
            return Err(expired_secret(name, shown.expires_at));
        }
        let caller = Caller::ScopedRobot(account.caller(name, shown).ok_or_else(invalid_credentials)?);
        let holder = Holder::Robot { name: name.to_owned(), fingerprint: Fingerprint::from_hash(&hash) };
        Ok(Login { caller, holder: Some(holder), expiry: Expiry::Never })
    }

    fn check_login_token(&self, auth_state: &AuthState, text: &str) -> Result<Login, Error> {
        let over = || unauthorized("the session has expired or was revoked: log in again");
        let token = auth_state.signer.as_ref().and_then(|signer| signer.read_login(text, SystemTime::now()));
        let token = token.ok_or_else(over)?;
        let caller = self.caller_of(auth_state, &token)?.ok_or_else(|| match token.holder {
            Holder::Sso { .. } => log_in_again(&auth_state.rules, "the session has expired or was revoked"),
            _ => over(),
        })?;
        Ok(Login { caller, expiry: Expiry::LoginToken(token.expires_at()), holder: Some(token.holder) })
    }

    async fn check_oidc_token(&self, auth_state: &AuthState, text: &str) -> Result<Login, Error> {
        let (issued, end) =
            self.verify_oidc_token(&auth_state.rules, text).await.map_err(|rejection| match rejection {
                TokenRejection::Invalid(why) => unauthorized(format!("token rejected: {why}")),
                TokenRejection::Unavailable(why) => {
                    Error::new(Problem::Unavailable, format!("failed to verify the token: {why}"))
                }
            })?;
        let holder = issuer_fingerprint(&auth_state.rules, &issued).map(|fingerprint| Holder::Issued {
            name: issued.name.clone(),
            claims: issued.claims.clone(),
            fingerprint,
        });
        Ok(Login { caller: Caller::Oidc(Arc::new(issued)), holder, expiry: Expiry::OidcToken(end) })
    }

    /// Returns the token's caller, or `None` if the credentials that it was issued for have changed.
    pub(super) fn caller_of(
        &self,
        auth_state: &AuthState,
        token: &Token,
    ) -> Result<Option<Caller>, StateError> {
        Ok(match &token.holder {
            Holder::Nobody => Some(Caller::Anonymous),
            Holder::Admin { fingerprint } => {
                let is_valid = |signer: &&Signer| {
                    self.parts().admin_token.any(|hash| signer.is_fingerprint_of(*fingerprint, hash))
                };
                auth_state.signer.as_ref().filter(is_valid).map(|_| Caller::Admin)
            }
            Holder::User { name, fingerprint, loaded_at, ended_at } => match &self.parts().settings.users {
                Some(users) => {
                    let loaded_at = loaded_at.filter(|_| token.is_fresh(SystemTime::now()));
                    let is_valid = users.accepts(name, *fingerprint, loaded_at)
                        && local_logins::ended_at(&self.parts().metadata.local(), name)? <= *ended_at;
                    is_valid.then(|| Caller::User(name.as_str().into()))
                }
                // A password would likewise be ignored or rejected.
                None => (!auth_state.has_logins).then_some(Caller::Anonymous),
            },
            Holder::Sso { id, fingerprint } => self.sso_caller(auth_state, id, *fingerprint)?,
            Holder::PersonalToken { id, fingerprint } => {
                self.personal_token_caller(auth_state, id, *fingerprint)?
            }
            Holder::Robot { name, fingerprint } if is_scoped_name(name) => {
                ScopedRobot::get(&self.parts().metadata.local(), name)?.and_then(|account| {
                    let mut secrets = account.value.secrets_at(clock::now());
                    let shown = secrets
                        .find(|secret| Fingerprint::from_hash(&secret.hash_bytes()) == *fingerprint)?;
                    account.value.caller(name, shown).map(Caller::ScopedRobot)
                })
            }
            Holder::Robot { name, fingerprint } => {
                self.parts().metadata.local().robot(name)?.and_then(|row| {
                    let shown = row
                        .robot
                        .secrets_at(clock::now())
                        .find(|secret| Fingerprint::from_hash(&secret.hash) == *fingerprint)?;
                    Some(robot_caller(name, &row.robot, shown))
                })
            }
            Holder::Mirror { fingerprint } => {
                let hashes = MirrorSecret::valid_hashes(&self.parts().metadata.local())?;
                hashes
                    .iter()
                    .any(|hash| Fingerprint::from_hash(hash) == *fingerprint)
                    .then_some(Caller::Mirror)
            }
            Holder::Issued { name, claims, fingerprint } => {
                let issued = OidcCaller { name: name.clone(), claims: claims.clone() };
                (issuer_fingerprint(&auth_state.rules, &issued) == Some(*fingerprint))
                    .then(|| Caller::Oidc(Arc::new(issued)))
            }
        })
    }
}

fn expired_secret(name: &str, end: u64) -> Error {
    if end == RobotSecret::DISABLED {
        return unauthorized(format!(
            "this secret of {ROBOT_PREFIX}{name} was disabled: the account needs a new one"
        ));
    }
    let end = expiry::format_timestamp(end);
    unauthorized(format!(
        "the secret of {ROBOT_PREFIX}{name} expired at {end}: create a new one with `trow robot rotate`, or in the \
         account's declaration"
    ))
}

fn robot_caller(name: &str, robot: &Robot, shown: &RobotSecret) -> Caller {
    let (name, groups) = (format!("{ROBOT_PREFIX}{name}"), robot.groups.clone());
    Caller::Robot(Arc::new(RobotCaller { name, groups, expires_at: shown.expires_at }))
}

fn issuer_fingerprint(rules: &AccessRules, issued: &OidcCaller) -> Option<Fingerprint> {
    let (name, _) = issued.provider_and_subject();
    // Adding `login` to a provider ends the sessions that were created with its tokens, which cannot be blocked.
    rules
        .all_providers()
        .find(|issuer| issuer.name == name && issuer.login.is_none())
        .map(Fingerprint::from_issuer)
}
