//! What people do with Trow on Kubernetes, each told against a real one: `cargo xtask test release --test stories`.
//!
//! They take an hour or two together, so `cargo test` without their name leaves them out; the target `kubernetes` is short.

mod access;
mod air_gap;
mod away;
mod backup;
mod bad_input;
mod drain;
mod gitops;
mod ingress;
mod install;
mod migration;
mod mirror;
mod newcomer;
mod outage;
mod pods;
mod policy;
mod recover;
mod retention;
mod rollback;
mod scale;
mod second;
mod tutorial;
mod uninstall;
mod upgrade;
mod volumes;
mod way_out;
mod webhook;
