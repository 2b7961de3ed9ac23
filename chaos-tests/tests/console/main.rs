//! The console in a real browser, before real nodes. Pictures of the pages are kept in `target/console`.

mod access;
mod cache;
mod cluster;
mod every_page;
mod failover;
mod images;
mod login;
mod policy;
mod replication;
mod serving;
mod site;
