//! Single sign-on, personal access tokens and scoped robot accounts, with the fake OIDC provider.

mod callers;
mod cli;
pub mod fixture;
mod login;
mod rechecks;
mod teams;
mod tokens;
