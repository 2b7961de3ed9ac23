//! Reads and writes lists of referrers, which are image indexes.

use bytes::Bytes;
use serde_json::Value;
use trow_raft_types::Digest;

/// The media type of a referrers list.
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Builds an index from JSON descriptors.
pub fn index(descriptors: Vec<String>) -> Bytes {
    let list = descriptors.join(",");
    format!("{{\"schemaVersion\":2,\"mediaType\":\"{INDEX}\",\"manifests\":[{list}]}}").into()
}

/// Returns the descriptors of an index. Returns `None` if `bytes` is not an index, or is the subject itself
/// rather than a list of its referrers.
pub fn descriptors(bytes: &[u8], subject: &Digest) -> Option<Vec<Value>> {
    if Digest::of(subject.algorithm(), bytes) == *subject {
        return None;
    }
    let Value::Object(mut index) = serde_json::from_slice(bytes).ok()? else { return None };
    let Value::Array(list) = index.remove("manifests")? else { return None };
    Some(list.into_iter().filter(Value::is_object).collect())
}
