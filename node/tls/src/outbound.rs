//! HTTP clients for a node's requests to other systems.
//!
//! The caller states whom the client trusts, which proxy it uses and which redirects it follows. reqwest's
//! defaults would take the proxy from the environment, and follow any redirect.

use reqwest::{Client, ClientBuilder, Url, redirect};
use rustls_pki_types::CertificateDer;

use crate::proxies::Proxies;
use crate::server_certificate;

/// Some proxies in front of registries reject requests without a `User-Agent`.
const USER_AGENT: &str = concat!("trow/", env!("CARGO_PKG_VERSION"));

/// The CA or server certificates that a client trusts.
pub enum Roots {
    /// The system's, and these.
    SystemAnd(Vec<CertificateDer<'static>>),
    /// Only these.
    Only(Vec<CertificateDer<'static>>),
}

/// The forward proxy of a client.
pub enum Proxy {
    /// Connects directly.
    None,
    /// Sends every request through this proxy.
    Always(Url),
    /// Selects the proxy for each URL, as the proxy variables specify.
    ByUrl(Proxies),
}

/// A failure to build a client.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The proxy's URL is invalid, or the client cannot be initialized.
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    /// A certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// Starts an HTTP/1.1 client. It has no timeouts until the caller sets them.
pub fn builder(
    roots: Roots,
    proxy: Proxy,
    redirects: redirect::Policy,
) -> Result<ClientBuilder, ClientError> {
    let mut tls = match roots {
        Roots::SystemAnd(certificates) => server_certificate::with_extra_roots(certificates)?,
        Roots::Only(certificates) => server_certificate::with_only_roots(certificates)?,
    };
    // With HTTP/2, an abandoned body would consume the flow-control window of a shared connection.
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let builder = Client::builder()
        .user_agent(USER_AGENT)
        .no_proxy()
        .redirect(redirects)
        .referer(false)
        .http1_only()
        .tls_backend_preconfigured(tls);
    Ok(match proxy {
        Proxy::None => builder,
        Proxy::Always(url) => builder.proxy(reqwest::Proxy::all(url)?),
        Proxy::ByUrl(proxies) => builder.proxy(reqwest::Proxy::custom(move |url| proxies.for_url(url))),
    })
}
