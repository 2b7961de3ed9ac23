//! Real processes, real faults, recorded histories, checkers.
//!
//! This crate starts the built `trow` program and looks at it from outside: over HTTP, through its
//! command line, and in its data directories. It imports nothing of Trow but value types, so that it
//! keeps judging what a user sees whatever changes inside.
//!
//! - [`require`]: what a test needs of the machine, and how it says that it was not run;
//! - [`cleanup`]: ending processes and thawing disks when a test is killed;
//! - [`binary`], [`ports`], [`process`], [`cluster`]: the program under test, running;
//! - [`content`], [`client`], [`upload`], [`image`], [`admin`], [`metrics`]: pushing, pulling, asking;
//! - [`load_balancer`], [`conformance`]: one address for all nodes, and the official judge of what it answers;
//! - [`tool`], [`layout`], [`registry`], [`containerd`], [`docker`]: what other people's programs need, and
//!   those programs;
//! - [`browser`]: Chromium, for the console;
//! - [`webhook`]: asking as an API server does;
//! - [`upstream`], [`proxies`]: a registry to pull from, which counts what it is asked and can be made to behave badly,
//!   and what may lie before it;
//! - [`issuer`]: an issuer of tokens that plays GitHub's;
//! - [`metric_catalog`]: every metric there is;
//! - [`history`], [`check`], [`load`], [`keep_alive_client`], [`mixed`], [`audit`]: what clients saw, and whether it was right;
//! - [`fault`], [`failpoint`], [`disk`], [`powered`], [`strace`], [`steps`], [`link`], [`lagging_follower`]: what is
//!   done to it;
//! - [`kubernetes`]: a real Kubernetes, and Trow on it;
//! - [`report`], [`timing`]: what a scenario found, and whether it was fast enough;
//! - [`release`]: every fault with every other, until each has happened often enough.
//!
//! Invariant: whatever a scenario starts or mounts is gone when its handle is dropped or its test is killed.
//! Invariant: an outcome that is not known counts as unknown, never as success or failure.

pub mod cleanup;
pub mod require;

pub mod binary;
pub mod cluster;
pub mod ports;
pub mod process;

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
pub mod layout;
pub mod load_balancer;
pub mod proxies;
pub mod registry;
pub mod s3;
pub mod tool;
pub mod tutorial;
pub mod upstream;

pub mod audit;
pub mod check;
pub mod history;
pub mod keep_alive_client;
pub mod load;
pub mod mixed;

pub mod disk;
pub mod failpoint;
pub mod fault;
pub mod lagging_follower;
pub mod link;
pub mod powered;
pub mod steps;
pub mod strace;

pub mod chart;
pub mod kubernetes;

pub mod release;
pub mod report;
pub mod timing;

mod shutdown;
