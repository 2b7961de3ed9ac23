//! Repositories of other registries ("upstreams"), which clients read through this one.
//!
//! This module has the names of upstream registries, repositories and images, and their endpoints. The node
//! fetches and caches their content behind the trait [`Upstreams`]. Upstream repositories are read only.
//!
//! A name is only ever a key: the node looks up which address belongs to it, and never connects to the name itself.

pub mod fake;
pub mod upstreams;

mod blob;
pub(crate) mod endpoints;
mod lists;
mod manifest;
mod request;

pub(crate) use request::UpstreamRequest;
pub use upstreams::{Content, PullError, Pulled, Relayed, Upstreams};
