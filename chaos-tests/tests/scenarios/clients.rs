//! Real clients against three nodes. Each pushes through one node, pulls through another and deletes through the third.
//!
//! The clients are Debian packages, or built by `cargo xtask setup`, and connect only to loopback. Pulled content is
//! compared by digest, and deleted content must be absent on every node. The harness deletes for clients that cannot.
//!
//! `TROW_LAYER_MIB` is the size of the large layer, 16 by default. A full run uses 1024, and needs 5 GiB of disk space.
//! docs/guides/clients.md shows the same commands.

mod buildah;
mod containerd;
mod cosign;
mod crane;
mod docker;
mod documented;
mod fixture;
mod helm;
mod nginx;
mod oras;
mod podman;
mod regctl;
mod skopeo;
mod tls;
mod users;
