//! The servers of this node, without the registry's API, which is the crate `api`.
//!
//! `listener` accepts the connections of clients, and `admin` answers administrators. `ops` and `metrics` are for monitoring.
//! `webhook` has the TLS side of the admission webhook that Kubernetes calls.

pub mod admin;
pub mod listener;
pub mod metrics;
pub mod ops;
pub mod users;
pub mod webhook_tls;
