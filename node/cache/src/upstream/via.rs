//! Loop detection: recognizes this cluster's own requests by their `Via` header.
//!
//! An upstream may be this cluster itself, under another name or behind a proxy, in which case each request
//! would cause another. Upstream requests therefore carry a name for this cluster in `Via`, and a client
//! request that contains it is rejected with 508 (Loop Detected).

use http::header::VIA;
use http::{HeaderMap, HeaderValue};
use trow_raft_types::Digest;

/// The name of this cluster in `Via`. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ViaName {
    name: String,
    header: HeaderValue,
}

impl ViaName {
    /// Derives the name from `cluster`, which can be any text unique to this cluster. The name does not reveal it.
    pub fn derive(cluster: &str) -> ViaName {
        let digest = Digest::sha256(format!("trow via {cluster}").as_bytes()).hex();
        let name = format!("trow-{}", &digest[..16]);
        let header =
            HeaderValue::try_from(format!("1.1 {name}")).unwrap_or(HeaderValue::from_static("1.1 trow"));
        ViaName { name, header }
    }

    /// Marks a request as this cluster's.
    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        headers.insert(VIA, self.header.clone());
    }

    /// Returns whether a request with these headers originated from this cluster, directly or indirectly.
    pub fn is_in(&self, headers: &HeaderMap) -> bool {
        let values = headers.get_all(VIA).iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|hop| hop.split_whitespace().nth(1) == Some(&self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_knows_its_own_requests_behind_proxies_too() {
        let (own, other) = (ViaName::derive("1"), ViaName::derive("2"));
        let mut headers = HeaderMap::new();
        assert!(!own.is_in(&headers));
        own.add_to(&mut headers);
        assert!(own.is_in(&headers) && !other.is_in(&headers));
        let through = format!("1.0 a, {}, 1.1 b (c)", headers[VIA].to_str().unwrap());
        headers.insert(VIA, through.parse().unwrap());
        assert!(own.is_in(&headers));
        headers.insert(VIA, "1.1 trow, trow".parse().unwrap());
        assert!(!own.is_in(&headers));
    }
}
