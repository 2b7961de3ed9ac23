//! End-to-end tests on a real Kubernetes cluster: `cargo xtask test kubernetes`.
//!
//! They take an hour or two, so `cargo test` runs them only by name. The target `kubernetes` is a short test.

mod access;
mod air_gap;
mod away;
mod backup;
mod bad_input;
mod cut_off;
mod drain;
mod gitops;
mod ingress;
mod install;
mod migration;
mod mirror;
mod newcomer;
mod outage;
mod pinning;
mod pods;
mod policy;
mod private;
mod production;
mod recover;
mod retention;
mod rollback;
mod scale;
mod scan;
mod second;
mod tutorial;
mod uninstall;
mod upgrade;
mod volumes;
mod way_out;
mod webhook;
