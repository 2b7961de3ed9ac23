//! The pull-through cache API, which lets clients read the repositories of upstream registries.
//!
//! This module defines the names of upstream registries, repositories and images, and their endpoints. The node
//! fetches and caches their content behind the [`Upstreams`] trait. Upstream repositories are read-only.
//!
//! A name is only a lookup key: the node maps it to an address, and never connects to the name itself.

pub mod fake;

mod blob;
pub(crate) mod endpoints;
mod lists;
mod manifest;
mod request;

pub(crate) use request::UpstreamRequest;
