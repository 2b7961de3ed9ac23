//! Authentication of requests. Authorization is in [`trow_api_policy::access`].
//!
//! [`Auth`] verifies passwords, secrets and tokens, which is all that the admin API needs. `Authenticator` adds
//! token scopes and the authentication challenges for `/v2` clients.
//!
//! - Invalid credentials are rejected, even where none are required. Only the mirror's count as anonymous.
//! - The response to an unauthorized caller does not depend on the stored content.
//! - Secrets are compared in constant time, and are never logged or sent.

mod admin_token;
mod authenticator;
mod browser_login;
mod challenge;
mod client;
mod credential_kind;
mod credentials;
pub mod expiry;
mod fingerprint;
mod htpasswd;
pub mod local_logins;
mod login;
pub mod mirror;
mod password_cache;
pub mod personal_token;
pub mod proof;
pub mod realm;
pub mod recipients;
pub mod robot;
mod scan_worker;
mod scope;
pub mod scoped_robot;
mod sender;
mod session;
mod settings;
mod signing_keys;
pub mod sso_user;
mod sso_verify;
pub(crate) mod token_endpoint;
mod token_use;
mod tokens;
mod users;
mod verify;

pub use admin_token::{AdminToken, InvalidAdminToken};
pub(crate) use authenticator::{AccessRequest, Authenticator, RequiredPermission, RequiredScope};
pub use browser_login::{CODE_PREFIX, LoginAttempt, pkce_challenge, random_text};
pub(crate) use challenge::unauthorized;
pub use client::{Client, InvalidNetwork, Network};
pub use htpasswd::{Htpasswd, InvalidLine, Work};
pub use login::{Auth, AuthParts, robot_accounts};
pub(crate) use scope::Resource;
pub use sender::Sender;
pub use session::Session;
pub use settings::AuthSettings;
pub use signing_keys::TokenKey;
pub use token_endpoint::CLI_CLIENT_ID;
pub use users::{Busy, Users};
