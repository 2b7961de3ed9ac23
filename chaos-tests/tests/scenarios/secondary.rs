//! A second site that follows the first, and takes over from it.

mod accounts;
mod copies;
mod deletions;
mod guide;
mod holds;
mod kubernetes;
mod model;
mod roles;
pub mod sites;
