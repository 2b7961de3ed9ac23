//! Authentication of requests. Authorization is in [`trow_api_policy::access`].
//!
//! [`Auth`] verifies passwords, secrets and tokens, which is all that the admin API needs. `Authenticator` adds
//! token scopes and the authentication challenges for `/v2` clients.
//!
//! - Invalid credentials are rejected, even where none are required.
//! - The response to an unauthorized caller does not depend on the stored content.
//! - Secrets are compared in constant time, and are never logged or sent.

mod admin_token;
mod authenticator;
mod challenge;
mod client;
mod credential_kind;
mod credentials;
mod fingerprint;
mod htpasswd;
mod login;
mod password_cache;
pub mod robot;
mod scope;
mod sender;
mod session;
mod settings;
pub(crate) mod token_endpoint;
mod tokens;
mod users;
mod verify;

pub use admin_token::AdminToken;
pub(crate) use authenticator::{AccessRequest, Authenticator, RequiredPermission, RequiredScope};
pub(crate) use challenge::unauthorized;
pub use client::{Client, InvalidNetwork, Network};
pub use htpasswd::{Htpasswd, InvalidLine, Work};
pub use login::{Auth, AuthParts};
pub(crate) use scope::Resource;
pub use sender::Sender;
pub use session::Session;
pub use settings::AuthSettings;
pub use token_endpoint::CLI_CLIENT_ID;
pub use tokens::TokenKey;
pub use users::{Busy, Users};
