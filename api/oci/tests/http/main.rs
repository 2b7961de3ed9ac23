//! The API over real HTTP on a loopback port, above one node's metadata and blobs in memory.

mod peers;
mod support;

mod append;
mod attachments;
mod blobs;
mod conditional;
mod deletes;
mod errors;
mod foreign_layers;
mod hostile;
mod imports;
mod indexes;
mod kinds;
mod link_grace;
mod lists;
mod manifest_cache;
mod manifests;
mod mirror;
mod model;
mod names;
mod ollama;
mod pages;
mod permissions;
mod protection;
mod pulls;
mod push_order;
mod quotas;
mod ranges;
mod referrers_tag;
mod retention;
mod sha512;
mod stale;
mod tokens;
mod uploads;
mod upstreams;
