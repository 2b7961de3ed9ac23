//! A Lease through which a node that is cut off learns that the other nodes have a quorum.
//!
//! It is not used for elections. A reader relies only on seeing it change, so the nodes' clocks do not matter.

use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use trow_raft_types::ClusterId;

use super::failure_log::FailureLog;
use super::{ApiError, Kubernetes};

/// The annotation with the ID of the holder's cluster. After a recovery, Pods may belong to different clusters.
const CLUSTER: &str = "trow.io/cluster";
/// A change between two reads that are further apart is not recent.
const READ_GAP_MAX: Duration = Duration::from_secs(4);

/// A reader or writer of the Lease.
pub struct QuorumLease {
    kubernetes: Kubernetes,
    /// When the last successful read began, and the renewal time that it returned.
    last_read: Option<(Instant, Option<MicroTime>)>,
    failures: FailureLog,
}

impl QuorumLease {
    /// Creates the handle. Sends no request.
    pub fn new(kubernetes: Kubernetes) -> QuorumLease {
        QuorumLease { kubernetes, last_read: None, failures: FailureLog::default() }
    }

    /// Announces that `cluster` has a quorum. A failure is logged.
    pub async fn renew(&mut self, cluster: ClusterId) {
        let written = self.write(cluster).await;
        self.failures.record("renew the quorum Lease", &written);
    }

    /// Returns whether a node of `cluster` has renewed the Lease since the last call, which was a moment ago.
    pub async fn was_renewed(&mut self, cluster: ClusterId) -> bool {
        let (began, Kubernetes { api, names, .. }) = (Instant::now(), &self.kubernetes);
        let read = match api.get::<Lease>(&names.lease()).await {
            Err(error) if error.is_not_found() => Ok(Lease::default()),
            read => read,
        };
        self.failures.record("read the quorum Lease", &read);
        let Ok(Lease { metadata, spec }) = read else { return false };
        let is_ours = metadata.annotations.unwrap_or_default().get(CLUSTER) == Some(&cluster.to_string());
        let renewed_at = spec.and_then(|spec| spec.renew_time).filter(|_| is_ours);
        let before = self.last_read.replace((began, renewed_at.clone()));
        renewed_at.is_some()
            && before.is_some_and(|(at, before)| at.elapsed() < READ_GAP_MAX && before != renewed_at)
    }

    /// The nodes create the Lease, because Argo CD does not sync this kind. It is deleted with the StatefulSet.
    async fn write(&self, cluster: ClusterId) -> Result<(), ApiError> {
        let Kubernetes { api, names, .. } = &self.kubernetes;
        let set = api.get::<StatefulSet>(&names.set).await?.metadata;
        if set.deletion_timestamp.is_some() {
            return Ok(());
        }
        let uid = set.uid.unwrap_or_default();
        let fields = json!({
            "metadata": {
                "name": names.lease(),
                "annotations": { CLUSTER: cluster.to_string() },
                "ownerReferences": [{ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": names.set, "uid": uid }],
            },
            "spec": { "holderIdentity": names.pod, "renewTime": MicroTime(Timestamp::now()) },
        });
        match api.merge(&api.namespaced::<Lease>(), &names.lease(), &fields).await {
            Err(error) if error.is_not_found() => {
                let lease: Lease = serde_json::from_value(fields).expect("the fields are those of a Lease");
                api.create(&lease).await.map(drop)
            }
            merged => merged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeApi;

    #[tokio::test]
    async fn only_a_recent_renewal_by_the_same_cluster_is_evidence() {
        let (api, cluster) = (FakeApi::start().await, ClusterId(7));
        api.scale(0, 3);
        let [mut leader, mut reader] = [0, 1].map(|pod| QuorumLease::new(Kubernetes::of_fake(&api, pod)));
        leader.renew(cluster).await;
        assert!(!reader.was_renewed(cluster).await, "the first read shows no change");
        assert!(!reader.was_renewed(cluster).await);
        leader.renew(cluster).await;
        assert!(reader.was_renewed(cluster).await);

        leader.renew(cluster).await;
        reader.last_read.as_mut().unwrap().0 -= READ_GAP_MAX;
        assert!(!reader.was_renewed(cluster).await, "the renewal may be old");
        leader.renew(ClusterId(8)).await;
        assert!(!reader.was_renewed(cluster).await);
        leader.renew(cluster).await;
        api.refuse_all(Some(403));
        assert!(!reader.was_renewed(cluster).await);
    }
}
