//! Ensures that a cluster is bootstrapped only once, even if its volumes are lost.
//!
//! The bootstrap nodes write their IDs to the cluster's Secret before they start consensus. Nodes that find other
//! IDs there do not bootstrap. They wait for those nodes, or for an operator to remove the record.

use async_trait::async_trait;
use k8s_openapi::ByteString;
use trow_cluster::bootstrap::decide::NodeSet;
use trow_cluster::bootstrap::{BootstrapGuard, Denied};

use super::secret::{BOOTSTRAP_KEY, ClusterSecret, Data, format_record};
use super::{ApiError, Kubernetes};

/// Whether a cluster has already been bootstrapped, and by which nodes.
#[derive(Debug, PartialEq, Eq)]
enum BootstrapState {
    No,
    /// By these same nodes.
    Same,
    Others(String),
}

fn bootstrap_state(data: Option<&Data>, founders: &NodeSet) -> BootstrapState {
    match data.and_then(|data| data.get(BOOTSTRAP_KEY)) {
        None => BootstrapState::No,
        Some(found) if found.0 == format_record(founders).as_bytes() => BootstrapState::Same,
        Some(found) => BootstrapState::Others(String::from_utf8_lossy(&found.0).into_owned()),
    }
}

fn retry_later(error: &ApiError) -> Denied {
    Denied::Pending(format!("the bootstrap record in the cluster's Secret: {error}"))
}

/// Decides whether this node may bootstrap a cluster.
pub struct SecretGuard(pub Kubernetes);

impl SecretGuard {
    /// Returns the reason why this node may not bootstrap, if it needs an operator's attention.
    pub fn blocker(&self) -> Option<String> {
        self.0.bootstrap_blocker.load().as_deref().cloned()
    }

    /// Removes the bootstrap record that blocked this node, for a restore. A record written since then is kept.
    ///
    /// # Errors
    /// Fails if the API is unreachable or rejects the request.
    pub async fn clear_record(&self) -> Result<(), ApiError> {
        let Some(refused_by) = self.0.bootstrap_blocker.load_full() else { return Ok(()) };
        let Some(found) = self.secret().read().await? else { return Ok(()) };
        let mut data = found.data.clone().unwrap_or_default();
        let birth = data.remove(BOOTSTRAP_KEY).map(|nodes| String::from_utf8_lossy(&nodes.0).into_owned());
        if birth.is_some_and(|nodes| *refused_by == self.blocker_message(&nodes)) {
            self.secret().write(Some(found), data).await?;
            tracing::warn!("restore cleared the bootstrap record, bootstrapping a new cluster");
        }
        Ok(())
    }

    fn secret(&self) -> ClusterSecret {
        ClusterSecret(self.0.clone())
    }

    fn check(&self, born: &BootstrapState) -> Result<(), Denied> {
        let BootstrapState::Others(nodes) = born else {
            self.0.bootstrap_blocker.store(None);
            return Ok(());
        };
        let why = self.blocker_message(nodes);
        self.0.bootstrap_blocker.store(Some(why.clone().into()));
        Err(Denied::NeedsOperator(why))
    }

    fn blocker_message(&self, nodes: &str) -> String {
        let (secret, namespace) = (self.0.names.secret(), &self.0.names.namespace);
        format!(
            "a cluster was already bootstrapped here by the nodes {nodes}, and none of its members is reachable: \
             start the Pods that have their volumes. Only if all data is permanently lost, run `trow restore`, or \
             allow an empty cluster: kubectl -n {namespace} patch secret {secret} --type=json -p \
             '[{{\"op\":\"remove\",\"path\":\"/data/{BOOTSTRAP_KEY}\"}}]'"
        )
    }
}

#[async_trait]
impl BootstrapGuard for SecretGuard {
    fn expect(&self) -> Result<usize, String> {
        let set = &self.0.names.set;
        let Some(scale) = *self.0.scale.borrow() else {
            return Err(format!("the Kubernetes API, to read the replica count of {set}"));
        };
        let others = || format!("the first Pods of {set} to bootstrap the cluster");
        scale.bootstrap_expect(self.0.names.ordinal).ok_or_else(others)
    }

    async fn may_bootstrap(&self, founders: &NodeSet) -> Result<(), Denied> {
        let found = self.secret().read().await.map_err(|error| retry_later(&error))?;
        self.check(&bootstrap_state(found.and_then(|secret| secret.data).as_ref(), founders))
    }

    async fn record(&self, founders: &NodeSet) -> Result<(), Denied> {
        loop {
            let found = self.secret().read().await.map_err(|error| retry_later(&error))?;
            let mut data = found.as_ref().and_then(|secret| secret.data.clone()).unwrap_or_default();
            let born = bootstrap_state(Some(&data), founders);
            self.check(&born)?;
            if born == BootstrapState::Same {
                return Ok(());
            }
            data.insert(BOOTSTRAP_KEY.to_owned(), ByteString(format_record(founders).into()));
            match self.secret().write(found, data).await {
                Ok(()) => {
                    tracing::info!(nodes = ?founders, "recorded the bootstrap in the cluster's Secret");
                    return Ok(());
                }
                // Another node wrote first. The next iteration checks its record.
                Err(error) if error.is_conflict() => {}
                Err(error) => return Err(retry_later(&error)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::NodeId;

    use super::*;

    #[test]
    fn only_those_who_were_first_found_the_cluster() {
        let set = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<NodeSet>();
        let data = Data::from([(BOOTSTRAP_KEY.to_owned(), ByteString(format_record(&set(&[2, 1])).into()))]);
        assert_eq!(bootstrap_state(None, &set(&[1])), BootstrapState::No);
        assert_eq!(bootstrap_state(Some(&Data::new()), &set(&[1])), BootstrapState::No);
        assert_eq!(bootstrap_state(Some(&data), &set(&[1, 2])), BootstrapState::Same);
        for others in [&[1][..], &[1, 2, 3], &[3, 4]] {
            let found = "0000000000000001,0000000000000002".to_owned();
            assert_eq!(bootstrap_state(Some(&data), &set(others)), BootstrapState::Others(found));
        }
    }
}
