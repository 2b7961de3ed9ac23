//! The sources of credentials outside the cluster: OIDC providers, single sign-on, the htpasswd file and
//! the admin token.
//!
//! `trow_api_oci::auth` checks a request's credentials with them, and `trow_api_policy::access` decides what the
//! caller may do.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod admin_token;
pub mod oidc;
pub mod sso;
pub mod users;
