//! Keeps a node that has no cluster yet from serving the default permissions, if the chart declares an access policy.
//!
//! A member needs no such check, because the bootstrap sets a placeholder policy before it adds any member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use trow_api_oci::http::middleware::{RejectedRequest, mark_rejected};
use trow_api_spec::Problem;
use trow_kubernetes::{DeclarationObjects, Kubernetes};
use trow_raft_consensus::Metadata;

const NO_POLICY: &str = "this node has not joined its cluster and has no access policy yet: try again";

/// Makes `router` respond to registry requests with 503 until this node is a member.
pub(super) fn reject_until_member(
    kubernetes: Option<&Kubernetes>,
    metadata: &Metadata,
    router: Router,
) -> Router {
    let Some(objects) = kubernetes.cloned().map(DeclarationObjects) else { return router };
    let metadata = metadata.clone();
    // Only the first requests of a member read the metadata store.
    let is_member = AtomicBool::new(false);
    let lacks_policy = move || {
        if is_member.load(Ordering::Relaxed)
            || objects.declared().is_some_and(|declared| !declared.access_policy)
        {
            return false;
        }
        let has_joined = metadata.local().member(metadata.id()).is_ok_and(|member| member.is_some());
        is_member.store(has_joined, Ordering::Relaxed);
        !has_joined
    };
    mark_rejected(
        router,
        Arc::new(move |request| {
            let is_rejected = request.uri().path().starts_with("/v2") && lacks_policy();
            is_rejected.then_some(RejectedRequest(Problem::Unavailable, NO_POLICY))
        }),
    )
}
