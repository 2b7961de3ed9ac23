//! Keeps clients away from a state that is known to be wrong. Other nodes are answered as before.

use std::sync::atomic::Ordering;

use axum::Router;
use axum::extract::Request;
use tower::util::MapRequestLayer;
use trow_api_oci::http::middleware::RejectedRequest;
use trow_api_spec::Problem;

use super::StateScrub;

const WHY: &str = "this node's metadata differs from the majority's, so it rejects client requests: use another \
    node, and see `trow cluster status`";
/// Where an administrator finds out more.
const STILL_ANSWERED: [&str; 2] = ["/-/trow/v1/status", "/-/trow/v1/scrub"];

impl StateScrub {
    /// Why this node answers no client, if it does not.
    pub fn refusal(&self) -> Option<String> {
        self.refuses.load(Ordering::Relaxed).then(|| WHY.to_owned())
    }

    /// Has `router` answer 503 while there is a [refusal](StateScrub::refusal).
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
