//! The console in a real browser, with real nodes. Screenshots are saved in `target/console`.

mod access;
mod cache;
mod cluster;
mod cooldown;
mod demo;
mod every_page;
mod failover;
mod fixture;
mod images;
mod keycloak;
mod login;
mod overview;
mod policy;
mod replication;
mod serving;
mod vulnerabilities;
