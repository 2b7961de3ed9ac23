//! The webhooks over real HTTP on a loopback port, with one node's metadata and in-memory blobs.

#[allow(dead_code, reason = "shared with the tests of the OCI API")]
#[path = "../../../oci/tests/http/peers.rs"]
mod peers;
mod reviews;
#[allow(dead_code, reason = "shared with the tests of other crates")]
#[path = "../../../../chaos-tests/src/sigstore.rs"]
mod sigstore;
#[allow(dead_code, reason = "shared with the tests of the OCI API")]
#[path = "../../../oci/tests/http/support.rs"]
mod support;
mod unenforced;
mod webhook;

mod admission;
mod bad_reviews;
mod facts;
mod keyless;
mod labels;
mod mutation;
mod pinning;
mod policy_changes;
mod review_log;
mod signature_searches;
mod signatures;
