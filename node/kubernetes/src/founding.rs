//! Ensures that a cluster is bootstrapped only once, even if its volumes are lost.
//!
//! The bootstrap nodes write their IDs to the cluster's Secret before they start consensus. Nodes that
//! find other
//! IDs there do not bootstrap. They wait for those nodes, or for an operator to remove the record.

use async_trait::async_trait;
use k8s_openapi::ByteString;
use trow_cluster::bootstrap::decide::NodeSet;
use trow_cluster::bootstrap::{Denied, Overseer};

use super::secret::{BIRTH, ClusterSecret, Data, format_record};
use super::{ApiError, Kubernetes};

/// Whether a cluster has already been bootstrapped, and by which nodes.
#[derive(Debug, PartialEq, Eq)]
enum Born {
    No,
    /// By these same nodes.
    Same,
    Others(String),
}

fn born(data: Option<&Data>, founders: &NodeSet) -> Born {
    match data.and_then(|data| data.get(BIRTH)) {
        None => Born::No,
        Some(found) if found.0 == format_record(founders).as_bytes() => Born::Same,
        Some(found) => Born::Others(String::from_utf8_lossy(&found.0).into_owned()),
    }
}

fn later(error: &ApiError) -> Denied {
    Denied::ForNow(format!("the bootstrap record in the cluster's Secret: {error}"))
}

/// Decides whether this node may bootstrap a cluster.
pub struct Founding(pub Kubernetes);

impl Founding {
    /// Returns the reason why this node may not bootstrap, if it needs an operator's attention.
    pub fn held_up(&self) -> Option<String> {
        self.0.held_up.load().as_deref().cloned()
    }

    /// Removes the bootstrap record that blocked this node, for a restore. A record written since then is kept.
    ///
    /// # Errors
    /// Fails if the API is unreachable or rejects the request.
    pub async fn allow_again(&self) -> Result<(), ApiError> {
        let Some(refused_by) = self.0.held_up.load_full() else { return Ok(()) };
        let Some(found) = self.secret().read().await? else { return Ok(()) };
        let mut data = found.data.clone().unwrap_or_default();
        let birth = data.remove(BIRTH).map(|nodes| String::from_utf8_lossy(&nodes.0).into_owned());
        if birth.is_some_and(|nodes| *refused_by == self.why_not(&nodes)) {
            self.secret().write(Some(found), data).await?;
            tracing::warn!("restore cleared the bootstrap record, bootstrapping a new cluster");
        }
        Ok(())
    }

    fn secret(&self) -> ClusterSecret {
        ClusterSecret(self.0.clone())
    }

    fn judge(&self, born: &Born) -> Result<(), Denied> {
        let Born::Others(nodes) = born else {
            self.0.held_up.store(None);
            return Ok(());
        };
        let why = self.why_not(nodes);
        self.0.held_up.store(Some(why.clone().into()));
        Err(Denied::ForGood(why))
    }

    fn why_not(&self, nodes: &str) -> String {
        let (secret, namespace) = (self.0.names.secret(), &self.0.names.namespace);
        format!(
            "a cluster was already bootstrapped here by the nodes {nodes}, and none of its members is reachable: \
             start the Pods that have their volumes. Only if all data is permanently lost, run `trow restore`, or \
             allow an empty cluster: kubectl -n {namespace} patch secret {secret} --type=json -p \
             '[{{\"op\":\"remove\",\"path\":\"/data/{BIRTH}\"}}]'"
        )
    }
}

#[async_trait]
impl Overseer for Founding {
    fn expect(&self) -> Result<usize, String> {
        let set = &self.0.names.set;
        let Some(scale) = *self.0.scale.borrow() else {
            return Err(format!("the Kubernetes API, to read the replica count of {set}"));
        };
        let others = || format!("the first Pods of {set} to bootstrap the cluster");
        scale.founders(self.0.names.ordinal).ok_or_else(others)
    }

    async fn may_found(&self, founders: &NodeSet) -> Result<(), Denied> {
        let found = self.secret().read().await.map_err(|error| later(&error))?;
        self.judge(&born(found.and_then(|secret| secret.data).as_ref(), founders))
    }

    async fn record(&self, founders: &NodeSet) -> Result<(), Denied> {
        loop {
            let found = self.secret().read().await.map_err(|error| later(&error))?;
            let mut data = found.as_ref().and_then(|secret| secret.data.clone()).unwrap_or_default();
            let born = born(Some(&data), founders);
            self.judge(&born)?;
            if born == Born::Same {
                return Ok(());
            }
            data.insert(BIRTH.to_owned(), ByteString(format_record(founders).into()));
            match self.secret().write(found, data).await {
                Ok(()) => {
                    tracing::info!(nodes = ?founders, "recorded the bootstrap in the cluster's Secret");
                    return Ok(());
                }
                // Another node wrote first. The next iteration checks its record.
                Err(error) if error.is_conflict() => {}
                Err(error) => return Err(later(&error)),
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
        let data = Data::from([(BIRTH.to_owned(), ByteString(format_record(&set(&[2, 1])).into()))]);
        assert_eq!(born(None, &set(&[1])), Born::No);
        assert_eq!(born(Some(&Data::new()), &set(&[1])), Born::No);
        assert_eq!(born(Some(&data), &set(&[1, 2])), Born::Same);
        for others in [&[1][..], &[1, 2, 3], &[3, 4]] {
            let found = "0000000000000001,0000000000000002".to_owned();
            assert_eq!(born(Some(&data), &set(others)), Born::Others(found));
        }
    }
}
