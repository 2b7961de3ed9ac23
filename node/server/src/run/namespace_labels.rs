//! Looks up namespace labels through another node while this one cannot use the Kubernetes API. Unknown labels would
//! make it deny Pods that the other nodes admit.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::Method;
use serde::{Deserialize, Serialize};
use trow_api_admission::{Namespaces, NoNamespaces};
use trow_api_policy::image_policy::Labels;
use trow_cluster::call::{self, PeerCall, PeerCalls};
use trow_cluster::client::PeerClient;
use trow_cluster::peers::Peers;
use trow_kubernetes::{Kubernetes, NamespaceLabels};

use super::cluster::Cluster;

/// Only peers that have sent a status within this time are asked.
const STATUS_AGE: Duration = Duration::from_secs(2);

/// Returns the source of namespace labels.
pub(super) fn source(kubernetes: Option<&Kubernetes>, cluster: &Cluster) -> Arc<dyn Namespaces> {
    let Some(kubernetes) = kubernetes else { return Arc::new(NoNamespaces) };
    let calls = PeerCalls::new(cluster.metadata.clone(), PeerClient::from_peers(&cluster.peers));
    Arc::new(WithPeers { local: NamespaceLabels(kubernetes.clone()), peers: cluster.peers.clone(), calls })
}

/// Returns the route that serves the other nodes.
pub(super) fn peer_router(kubernetes: Option<&Kubernetes>) -> Router {
    kubernetes.cloned().map_or_else(Router::new, call::route::<GetLabels>)
}

struct WithPeers {
    local: NamespaceLabels,
    peers: Peers,
    calls: PeerCalls,
}

#[async_trait]
impl Namespaces for WithPeers {
    async fn labels(&self, namespace: &str) -> Result<Labels, String> {
        let kubernetes = &self.local.0;
        if kubernetes.api_failure().is_some() {
            let ask = |peer| self.calls.call(peer, GetLabels { namespace: namespace.to_owned() }, kubernetes);
            let mut responses: FuturesUnordered<_> =
                self.peers.fresh_statuses(STATUS_AGE).into_keys().map(ask).collect();
            while let Some(response) = responses.next().await {
                if let Ok(labels) = response {
                    self.local.bypass_cache();
                    return Ok(labels);
                }
            }
        }
        self.local.labels(namespace).await
    }

    fn unavailable_reason(&self) -> Option<&str> {
        self.local.unavailable_reason()
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct GetLabels {
    namespace: String,
}

impl PeerCall for GetLabels {
    type Response = Labels;
    type Handler = Kubernetes;

    const METHOD: Method = Method::POST;
    const PATH: &str = "/kubernetes/labels";
    const TIMEOUT: Duration = Duration::from_secs(1);

    async fn handle(self, kubernetes: &Kubernetes) -> Result<Labels, String> {
        match kubernetes.api_failure() {
            Some(error) => Err(error.to_string()),
            None => NamespaceLabels(kubernetes.clone()).labels(&self.namespace).await,
        }
    }
}
