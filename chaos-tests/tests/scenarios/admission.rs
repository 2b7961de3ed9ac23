//! The admission webhooks of three nodes, called as an API server calls them: over HTTPS, with only the caBundle.

mod copies;
pub mod fixture;
mod leader;
mod paused;
mod signed;
