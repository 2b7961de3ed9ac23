//! Upstream images through three nodes are fetched once, streamed while they arrive, cached, and served during an outage.
//!
//! The upstream registry is a fake ([`chaos_tests::upstream`]) that counts requests. Clients and nodes connect only
//! to loopback.

mod arriving;
mod browse;
mod clients;
mod cold;
mod complete;
mod cri;
pub mod fixture;
mod fresh;
mod hostile;
mod in_use;
mod kubelet;
mod logins;
mod moved;
mod names;
pub mod private;
mod protected;
mod public;
mod registries;
mod settings;
mod space;
mod tls;
mod warm;
