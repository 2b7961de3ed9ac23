//! The client of upstreams against fake registries.

mod answers;
mod connection_pool;
mod credential_helpers;
mod fake;
mod head_refused;
mod limits;
mod lists;
mod login;
pub(super) mod loopback;
mod manifest_with_body;
mod proxied;
mod redirected_registry;
mod redirects;
mod reloaded;
mod remote;
mod self_signed;
