//! Who sends a request. What that caller may do is decided in [`trow_api_policy::access`].
//!
//! [`Auth`] checks passwords, secrets and tokens; it is all that administration needs. `Authenticator` adds scopes and
//! the ways in which clients of `/v2` are asked to log in.
//!
//! - Wrong credentials are refused, even where none are needed.
//! - A caller without the right gets the same answer whatever is stored.
//! - Secrets are compared in constant time, and are never logged or sent.

mod admin_token;
mod authenticator;
mod challenge;
mod client;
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

pub use admin_token::AdminToken;
pub(crate) use authenticator::{AccessRequest, Authenticator, Need, RequiredScope};
pub(crate) use challenge::unauthorized;
pub use client::{Client, InvalidNetwork, Network};
pub use htpasswd::{BadLine, Htpasswd, Work};
pub use login::{Auth, AuthParts};
pub(crate) use scope::Resource;
pub(crate) use sender::Sender;
pub use session::Session;
pub use settings::AuthSettings;
pub use tokens::TokenKey;
pub use users::{Busy, Users};
