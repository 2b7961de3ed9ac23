//! The admin API, as the server, the CLI and the console all see it. This crate does no I/O.
//!
//! [`endpoints`] declares each route with its parameters and permission, and [`types`] has the JSON bodies. [`client`]
//! and [`openapi`] derive requests and the OpenAPI document from those declarations. The other modules hold the
//! formats and rules that both the server and its clients apply, such as the [`health`] summary.

pub mod artifact;
pub mod audit;
pub mod client;
pub mod diff;
pub mod endpoint;
pub mod endpoints;
pub mod health;
pub mod openapi;
pub mod pod_name;
pub mod policy_kind;
pub mod text;
pub mod types;
pub mod warnings;
pub mod zones;
