//! Single sign-on, personal access tokens and scoped robot accounts, with the fake OIDC provider.

mod callers;
mod cli;
mod login;
mod rechecks;
pub mod site;
mod teams;
mod tokens;
