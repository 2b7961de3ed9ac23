//! The HTTP clients for upstreams.
//!
//! Each combination of connection settings has its own set of clients, so a connection made under one setting,
//! such as `allow_private`, is never reused under another. The clients neither follow redirects nor decompress
//! responses.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use reqwest::{Client, ClientBuilder, Url, redirect};
use rustls_pki_types::CertificateDer;
use trow_tls::proxies::Proxies;
use trow_tls::server_certificate;

use super::dns::AddressGuard;

/// Some proxies in front of registries reject requests without a `User-Agent`.
const USER_AGENT: &str = concat!("trow/", env!("CARGO_PKG_VERSION"));
/// How many idle connections to one host are kept.
const IDLE_MAX: usize = 16;

/// A failure to build a client.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// The clients for one combination of settings: one for direct connections, and one for each proxy in use.
pub(super) struct Clients {
    pub(super) guard: AddressGuard,
    proxies: Proxies,
    /// CA or server certificates trusted in addition to the system's.
    certificates: Vec<CertificateDer<'static>>,
    timeout: Duration,
    /// The clients built so far, by proxy.
    built: Mutex<HashMap<Option<Url>, Client>>,
}

impl Clients {
    pub(super) fn new(
        guard: AddressGuard,
        proxies: Proxies,
        certificates: Vec<CertificateDer<'static>>,
        timeout: Duration,
    ) -> Arc<Clients> {
        Arc::new(Clients { guard, proxies, certificates, timeout, built: Mutex::default() })
    }

    /// Returns the client for `url`, and whether it uses a proxy.
    pub(super) fn for_url(&self, url: &Url) -> Result<(Client, bool), ClientError> {
        // A proxy would resolve the name itself.
        let is_replaced = url.host_str().is_some_and(|name| self.guard.replacement(name).is_some());
        let proxy = self.proxies.for_url(url).filter(|_| !is_replaced);
        let mut built = self.built.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = built.get(&proxy) {
            return Ok((client.clone(), proxy.is_some()));
        }
        let builder = match &proxy {
            // The proxy's address is trusted because the operator chose it. The URL is checked before sending.
            Some(proxy) => self.builder()?.proxy(reqwest::Proxy::all(proxy.clone())?),
            None => self.builder()?.dns_resolver(Arc::new(self.guard.clone())),
        };
        #[cfg(test)]
        let builder = match &proxy {
            None => super::tests::loopback::on_loopback(builder, self.guard.clone()),
            Some(_) => builder,
        };
        let client = builder.build()?;
        built.insert(proxy.clone(), client.clone());
        Ok((client, proxy.is_some()))
    }

    fn builder(&self) -> Result<ClientBuilder, ClientError> {
        let builder = Client::builder()
            .user_agent(USER_AGENT)
            .no_proxy()
            .redirect(redirect::Policy::none())
            .referer(false)
            .connect_timeout(self.timeout)
            .pool_max_idle_per_host(IDLE_MAX)
            // With HTTP/2, an abandoned body would consume the flow-control window of a shared connection.
            .http1_only();
        let mut tls = server_certificate::with_extra_roots(self.certificates.clone())?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(builder.tls_backend_preconfigured(tls))
    }
}
