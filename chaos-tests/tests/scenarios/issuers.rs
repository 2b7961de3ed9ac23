//! OIDC tokens through three nodes: key rotation, outages, clock skew and logins.

mod fixture;
mod keys;
mod tokens;
