//! The HTTP clients for upstreams.
//!
//! Each combination of connection settings has its own set of clients, so a connection made under one setting,
//! such as `allow_private`, is never reused under another. The clients neither follow redirects nor decompress
//! responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::{Client, ClientBuilder, Url, redirect};
use rustls_pki_types::CertificateDer;
use trow_tls::outbound::{self, ClientError, Proxy, Roots};
use trow_tls::proxies::Proxies;

use super::dns::AddressGuard;

/// How many idle connections to one host are kept.
const IDLE_MAX: usize = 16;

/// The clients for one combination of settings: one for direct connections, and one for each proxy in use.
pub(super) struct Clients {
    pub(super) guard: AddressGuard,
    proxies: Proxies,
    /// CA or server certificates trusted in addition to the system's.
    certificates: Vec<CertificateDer<'static>>,
    timeout: Duration,
    /// The clients by proxy, and when each was built.
    built: Mutex<HashMap<Option<Url>, (Client, Instant)>>,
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
        let mut built = self.built.lock();
        if let Some((client, _)) = built.get(&proxy) {
            return Ok((client.clone(), proxy.is_some()));
        }
        let builder = match &proxy {
            // The proxy's address is trusted because the operator chose it. The URL is checked before sending.
            Some(proxy) => self.builder(Proxy::Always(proxy.clone()))?,
            None => self.builder(Proxy::None)?.dns_resolver(Arc::new(self.guard.clone())),
        };
        #[cfg(test)]
        let builder = match &proxy {
            None => super::tests::loopback::on_loopback(builder, self.guard.clone()),
            Some(_) => builder,
        };
        let client = builder.build()?;
        built.insert(proxy.clone(), (client.clone(), Instant::now()));
        Ok((client, proxy.is_some()))
    }

    /// Discards the connection pools that existed at `time`. If a gateway has silently dropped one connection, each
    /// idle one would time out too. Running requests continue.
    pub(super) fn discard_pools(&self, time: Instant) {
        self.built.lock().retain(|_, (_, built_at)| *built_at > time);
    }

    fn builder(&self, proxy: Proxy) -> Result<ClientBuilder, ClientError> {
        let builder =
            outbound::builder(Roots::SystemAnd(self.certificates.clone()), proxy, redirect::Policy::none())?;
        Ok(builder.connect_timeout(self.timeout).pool_max_idle_per_host(IDLE_MAX))
    }
}
