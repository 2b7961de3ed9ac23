//! Rejects client requests while the metadata is known to be wrong. Peer requests are still served.

use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::Request;
use tower::util::MapRequestLayer;
use trow_api_oci::http::middleware::RejectedRequest;
use trow_api_spec::Problem;

use super::StateScrub;

const WHY: &str = "this node's metadata differs from the majority's, so it rejects client requests: use another \
    node, and see `trow cluster status`";
/// The endpoints that remain available for diagnosis.
const STILL_ANSWERED: [&str; 2] = ["/-/trow/v1/status", "/-/trow/v1/scrub"];

impl StateScrub {
    /// Returns the reason why this node rejects client requests, if it does.
    pub fn refusal(&self) -> Option<String> {
        self.refuses.load(Ordering::Relaxed).then(|| WHY.to_owned())
    }

    /// Makes `router` return 503 while there is a [rejection reason](StateScrub::rejection_reason).
    pub fn guard(&self, router: Router) -> Router {
        let refuses = self.refuses.clone();
        router.layer(MapRequestLayer::new(move |mut request: Request| {
            if refuses.load(Ordering::Relaxed) && !STILL_ANSWERED.contains(&request.uri().path()) {
                request.extensions_mut().insert(RejectedRequest(Problem::Unavailable, WHY));
            }
            request
        }))
    }
}
