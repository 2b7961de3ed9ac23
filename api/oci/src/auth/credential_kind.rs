//! Decides which kind of credentials a request has, before they are verified.
//!
//! Clients have only a username and a password to send a token with, so the kind follows from the form. Each
//! request has exactly one kind, and a failed verification never falls back to another.

use trow_api_policy::access::{Caller, ROBOT_PREFIX};

use super::admin_token::{AdminHash, AdminToken};
use super::credentials::Credentials;
use super::personal_token::TOKEN_PREFIX;
use super::robot::SECRET_PREFIX;
use super::tokens::LOGIN_PREFIX;

/// bcrypt ignores any further bytes of a password, and every signed token is longer than this.
const PASSWORD_MAX: usize = 72;

/// Credentials by kind. A token's `user` is the name that was sent with it, if any. Must not be logged.
#[derive(Clone, Copy)]
pub(super) enum CredentialKind<'c> {
    /// No credentials.
    Anonymous,
    /// An admin token. It is the only kind that is already verified.
    Admin(AdminHash),
    /// A robot account's name without its prefix, and its secret.
    RobotSecret { name: &'c str, secret: &'c str },
    /// The secret of the chart's mirror, under any name.
    MirrorSecret(&'c str),
    /// A token from `trow login` or the console.
    LoginToken { token: &'c str, user: Option<&'c str> },
    /// A personal access token, under any name.
    PersonalToken(&'c str),
    /// A token from an OIDC provider.
    OidcToken { token: &'c str, user: Option<&'c str> },
    /// Any other bearer token. Only the distribution API accepts it, if the token endpoint has issued it.
    ScopedToken(&'c str),
    /// Any other username and password.
    Password { user: &'c str, password: &'c [u8] },
    /// Credentials that cannot be valid.
    Invalid,
}

impl<'c> CredentialKind<'c> {
    /// Classifies `credentials`. `has_providers` is whether the access policy has an OIDC provider.
    pub(super) fn of(credentials: &'c Credentials, admin: &AdminToken, has_providers: bool) -> Self {
        match credentials {
            Credentials::None => Self::Anonymous,
            Credentials::Malformed => Self::Invalid,
            Credentials::Bearer(token) => Self::of_bearer(token, admin, has_providers),
            Credentials::Basic { user, password } => Self::of_basic(user, password, admin, has_providers),
        }
    }

    fn of_bearer(token: &'c str, admin: &AdminToken, has_providers: bool) -> Self {
        if let Some(hash) = admin.find(token.as_bytes()) {
            Self::Admin(hash)
        } else if token.starts_with(LOGIN_PREFIX) {
            Self::LoginToken { token, user: None }
        } else if token.starts_with(TOKEN_PREFIX) {
            Self::PersonalToken(token)
        } else if !is_jwt(token) {
            Self::ScopedToken(token)
        } else if has_providers {
            Self::OidcToken { token, user: None }
        } else {
            Self::Invalid
        }
    }

    fn of_basic(user: &'c str, password: &'c [u8], admin: &AdminToken, has_providers: bool) -> Self {
        // The CLI treats a token file with a colon as NAME:SECRET, but an admin token may also contain a colon.
        if let Some(hash) = admin.find(&[user.as_bytes(), b":", password].concat()) {
            return Self::Admin(hash);
        }
        if user == Caller::ADMIN {
            return admin.find(password).map_or(Self::Invalid, Self::Admin);
        }
        // Secrets and tokens come from files and pipes, which add a trailing newline.
        let text = std::str::from_utf8(password).unwrap_or_default().trim_end();
        let is_long = text.len() > PASSWORD_MAX;
        match user.strip_prefix(ROBOT_PREFIX) {
            Some(name) if text.starts_with(SECRET_PREFIX) => Self::RobotSecret { name, secret: text },
            _ if super::mirror::is_secret(text) => Self::MirrorSecret(text),
            _ if is_long && text.starts_with(LOGIN_PREFIX) => {
                Self::LoginToken { token: text, user: Some(user) }
            }
            _ if is_long && text.starts_with(TOKEN_PREFIX) => Self::PersonalToken(text),
            _ if is_long && is_jwt(text) && has_providers => {
                Self::OidcToken { token: text, user: Some(user) }
            }
            _ => Self::Password { user, password },
        }
    }
}

/// Returns whether `text` looks like a JSON Web Token: three parts, of which the first is a JSON object.
fn is_jwt(text: &str) -> bool {
    text.starts_with("ey") && text.bytes().filter(|byte| *byte == b'.').count() == 2
}
