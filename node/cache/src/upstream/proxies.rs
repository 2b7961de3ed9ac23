//! The HTTP proxy for a URL: `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`.

use std::sync::Arc;

use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use reqwest::Url;

/// The mapping from URLs to HTTP proxies.
#[derive(Clone)]
pub struct Proxies(Option<Arc<Matcher>>);

impl Proxies {
    /// Reads the proxy configuration from the environment.
    pub fn from_env() -> Proxies {
        Proxies(Some(Arc::new(Matcher::from_env())))
    }

    /// No proxy at all.
    #[cfg(test)]
    pub fn none() -> Proxies {
        Proxies(None)
    }

    /// One proxy for everything but what `no` lists.
    #[cfg(test)]
    pub fn all(proxy: &str, no: &str) -> Proxies {
        Proxies(Some(Arc::new(Matcher::builder().all(proxy.to_owned()).no(no.to_owned()).build())))
    }

    /// Returns the proxy for `url`, if any.
    pub(super) fn for_url(&self, url: &Url) -> Option<Proxy> {
        self.0.as_ref()?.intercept(&url.as_str().parse().ok()?).map(Proxy)
    }
}

/// A proxy with its credentials.
pub(super) struct Proxy(Intercept);

impl Proxy {
    /// Returns the proxy's address, without credentials.
    pub(super) fn address(&self) -> String {
        self.0.uri().to_string()
    }

    pub(super) fn build(&self) -> reqwest::Result<reqwest::Proxy> {
        let proxy = reqwest::Proxy::all(self.address())?;
        Ok(match self.0.basic_auth() {
            Some(header) => proxy.custom_http_auth(header.clone()),
            None => proxy,
        })
    }
}
