//! OIDC tokens through three nodes: key rotation, outages, clock skew and logins.

mod keys;
mod site;
mod tokens;
