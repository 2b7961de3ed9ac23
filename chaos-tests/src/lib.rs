//! The system test harness: real processes, fault injection, recorded histories and their checkers.
//!
//! It starts the built `trow` binary and observes it from outside: over HTTP, through the CLI and in its data
//! directories. It imports only value types from Trow, so it tests what a user sees.
//!
//! - [`require`], [`cleanup`]: test prerequisites, and cleanup when a test is killed
//! - [`binary`], [`ports`], [`process`], [`cluster`]: running nodes and clusters
//! - [`test_cluster`]: the fixture that most scenarios start with
//! - [`content`], [`client`], [`upload`], [`image`], [`admin`], [`metrics`], [`webhook`]: test data and clients
//! - [`load_balancer`], [`health_checks`], [`conformance`]: one address for all nodes, and the OCI conformance tests
//! - [`tool`], [`layout`], [`registry`], [`containerd`], [`docker`], [`browser`]: third-party programs
//! - [`upstream`], [`proxies`], [`issuer`]: a fake upstream registry, proxies in front of it, and a fake OIDC provider
//! - [`metric_catalog`]: the list of all metrics
//! - [`history`], [`check`], [`load`], [`keep_alive_client`], [`mixed`], [`audit`]: workloads, and checks of their
//!   results
//! - [`fault`], [`failpoint`], [`disk`], [`powered`], [`strace`], [`steps`], [`link`], [`clock`],
//!   [`lagging_follower`]: fault injection
//! - [`kubernetes`]: a real Kubernetes cluster with the chart installed
//! - [`report`], [`timing`], [`wait`]: results, timing assertions and waiting for conditions
//! - [`release`]: the release run, which combines all classes of faults
//!
//! - **Invariant:** a scenario's processes and mounts are removed when its handle is dropped or its test is killed.
//! - **Invariant:** an unknown outcome never counts as a success or a failure.

pub mod cleanup;
pub mod require;

pub mod binary;
pub mod clock;
pub mod cluster;
pub mod crypto;
pub mod ports;
pub mod process;
pub mod test_cluster;

pub mod admin;
pub mod client;
pub mod content;
pub mod image;
pub mod metric_catalog;
pub mod metrics;
pub mod upload;
pub mod webhook;

pub mod browser;
pub mod conformance;
pub mod containerd;
pub mod docker;
pub mod issuer;
pub mod keycloak;
pub mod layout;
pub mod load_balancer;
pub mod proxies;
pub mod registry;
pub mod s3;
pub mod scan;
pub mod tool;
pub mod tutorial;
pub mod upstream;

pub mod audit;
pub mod check;
pub mod health_checks;
pub mod history;
pub mod keep_alive_client;
pub mod load;
pub mod mixed;

pub mod disk;
pub mod failpoint;
pub mod fault;
pub mod fault_proxy;
pub mod lagging_follower;
pub mod link;
pub mod powered;
pub mod sigstore;
pub mod steps;
pub mod strace;

pub mod chart;
pub mod kubernetes;

pub mod release;
pub mod report;
pub mod timing;
pub mod wait;

mod shutdown;

// Only tests use it. Cargo.toml explains why it is not a development dependency.
use proptest as _;
