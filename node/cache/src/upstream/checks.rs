//! Requests that fetch no content: probes of unreachable registries, and checks of credentials.

use std::time::Instant;

use futures::future::join_all;
use http::{HeaderMap, Method};
use reqwest::Url;
use trow_api_spec::{Host, UpstreamName};

use super::metrics::RequestKind;
use super::registry::RegistryRequest;
use super::transport::Request;
use super::{Registries, UpstreamError};

impl Registries {
    /// Probes each origin that only this node fails to reach. Any response ends its failure. Returns the number
    /// of probes.
    pub(crate) async fn probe_unreachable(&self) -> usize {
        let origins = self.egress().to_probe();
        join_all(origins.iter().map(|(host, url)| self.probe(host, url))).await.len()
    }

    async fn probe(&self, host: &Host, failed: &Url) {
        let Ok(registry) = self.active.load().registry_at(host, self.login) else { return };
        let transport = registry.transport();
        let mut url = failed.clone();
        url.set_query(None);
        url.set_path("/v2/");
        let request =
            Request { method: Method::HEAD, url, headers: HeaderMap::new(), authorization: None, body: None };
        drop(transport.send(RequestKind::Probe, &request).await);
    }

    /// Checks the credentials that a registry may have rejected.
    pub(crate) async fn check_denied_logins(&self) {
        let check = |name: UpstreamName| async move {
            let began = Instant::now();
            self.egress().record_login_check(name.host(), self.check_login(&name).await, began);
        };
        join_all(self.egress().logins_to_check(Instant::now()).into_iter().map(check)).await;
    }

    /// Checks that the registry accepts the credentials at all, as `docker login` does. `name` selects them.
    pub(super) async fn check_login(&self, name: &UpstreamName) -> Result<(), UpstreamError> {
        let (path, query, headers) = Default::default();
        let request = RegistryRequest {
            method: Method::GET,
            kind: RequestKind::Probe,
            name,
            path,
            query,
            headers,
            push: None,
        };
        self.registry(name)?.get(request).await.map(drop)
    }
}
