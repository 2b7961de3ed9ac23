//! Decides whether a stopping node leaves the cluster permanently.
//!
//! When in doubt, the node assumes that it will return. Leaving is irreversible, so a scale-down must
//! be certain.

use std::time::Duration;

use super::{ApiError, Kubernetes};

/// How long a stopping node retries the check for a scale-down.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether a scale-down has removed this Pod while keeping others. Returns false on any error.
pub async fn is_scaled_down(kubernetes: &Kubernetes) -> bool {
    match kubernetes.get_scale_within(CHECK_TIMEOUT).await {
        Ok(scale) => scale.is_scaled_down(kubernetes.names.ordinal),
        Err(error) => {
            tracing::info!(cause = %error, "failed to check for a scale-down, stopping without a drain");
            false
        }
    }
}

/// Returns whether a new Pod will replace this one, unlike in an uninstall or after scaling down. This is
/// assumed if the API is unreachable.
pub async fn is_replaced(kubernetes: &Kubernetes) -> bool {
    match kubernetes.get_scale().await {
        Ok(scale) if scale.is_stopping() || scale.is_scaled_down(kubernetes.names.ordinal) => false,
        Ok(_) => !kubernetes.is_namespace_deleted().await,
        Err(error) => !matches!(error, ApiError::Rejected { code: 401 | 403 | 404, .. }),
    }
}

/// Returns whether the other nodes are also stopping, in which case a drain could never finish.
///
/// An uninstall removes the StatefulSet and Trow's permissions. Expanding the volumes also deletes the
/// StatefulSet, but preserves the quorum.
pub async fn are_all_stopping(kubernetes: &Kubernetes, has_quorum: bool) -> bool {
    if let Some(scale) = *kubernetes.scale.borrow() {
        return scale.replicas <= 0 || (scale.is_deleted && !has_quorum);
    }
    !has_quorum
        && matches!(kubernetes.get_scale().await, Err(ApiError::Rejected { code: 401 | 403 | 404, .. }))
}
