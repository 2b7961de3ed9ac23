//! Endpoints of the pull-through cache, which lets clients read the repositories of upstream registries.
//!
//! The node fetches and caches their content behind the [`Upstreams`](crate::upstreams::Upstreams) trait. Upstream
//! repositories are read-only.
//!
//! An upstream's name is only a lookup key: the node maps it to an address, and never connects to it directly.

pub mod fake;

mod blob;
pub(crate) mod endpoints;
mod lists;
pub(crate) mod manifest;
mod request;

pub(crate) use request::UpstreamRequest;
