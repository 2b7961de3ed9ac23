//! Rejects client requests while the metadata is known to be wrong. Peer requests are still served.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use trow_api_oci::http::middleware::{RejectedRequest, mark_rejected};
use trow_api_spec::Problem;

use super::StateScrub;

const REJECTION_MESSAGE: &str = "this node's metadata differs from the majority's, so it rejects client requests: use another \
    node, and see `trow cluster status`";
/// The endpoints that remain available for diagnosis.
const EXEMPT_PATHS: [&str; 2] = ["/-/trow/v1/status", "/-/trow/v1/scrub"];

impl StateScrub {
    /// Returns the reason why this node rejects client requests, if it does.
    pub fn rejection_reason(&self) -> Option<String> {
        self.rejects_clients.load(Ordering::Relaxed).then(|| REJECTION_MESSAGE.to_owned())
    }

    /// Makes `router` return 503 while there is a [rejection reason](StateScrub::rejection_reason).
    pub fn guard(&self, router: Router) -> Router {
        let refuses = self.rejects_clients.clone();
        mark_rejected(
            router,
            Arc::new(move |request| {
                let is_rejected =
                    refuses.load(Ordering::Relaxed) && !EXEMPT_PATHS.contains(&request.uri().path());
                is_rejected.then_some(RejectedRequest(Problem::Unavailable, REJECTION_MESSAGE))
            }),
        )
    }
}
