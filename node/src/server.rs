//! The node's HTTP servers, apart from the distribution API in `api/oci`.
//!
//! `listener` accepts client connections and `admin` serves the admin API. `ops` and `metrics` serve health
//! checks and metrics. `webhook_tls` manages TLS for the Kubernetes admission webhook.

pub mod admin;
pub mod listener;
pub mod metrics;
pub mod ops;
pub mod users;
pub mod webhook_tls;
