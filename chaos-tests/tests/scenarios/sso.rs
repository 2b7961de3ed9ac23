//! Single sign-on, personal access tokens and scoped robot accounts, with the fake OIDC provider.

mod callers;
mod cli;
mod credentials;
pub mod fixture;
mod login;
mod provider_faults;
mod rechecks;
mod revocation;
mod rotation;
mod teams;
mod tokens;
