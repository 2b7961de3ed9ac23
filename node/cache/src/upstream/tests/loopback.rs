//! HTTP clients for tests: they connect to this machine only. Attempts to connect elsewhere are refused and recorded.
//!
//! - **Invariant:** no test of this crate opens a connection beyond loopback or asks a resolver, whatever is broken.

use std::error::Error;
use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Either, Ready, ready};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{ClientBuilder, Url};
use tower::{Layer, Service};
use trow_tls::proxies::Proxies;

use crate::upstream::dns::{AddressGuard, Lookup};
use crate::upstream::{Registries, UpstreamSettings};

type BoxError = Box<dyn Error + Send + Sync>;

/// The addresses that were refused.
static LED: Mutex<Vec<IpAddr>> = Mutex::new(Vec::new());

/// Whether the client of any test tried to connect there.
pub fn was_led_to(address: &str) -> bool {
    LED.lock().contains(&address.parse().unwrap())
}

fn judge(address: IpAddr) -> Result<(), BoxError> {
    if address.to_canonical().is_loopback() {
        return Ok(());
    }
    LED.lock().push(address);
    Err(format!("a client of a test is led to {address}").into())
}

/// Keeps a client on this machine. The kernel helps: from a loopback address there is no way to another machine.
pub fn on_loopback(builder: ClientBuilder, guard: AddressGuard) -> ClientBuilder {
    let from = IpAddr::from(Ipv4Addr::LOCALHOST);
    builder.local_address(from).dns_resolver(Arc::new(Resolved(guard))).connector_layer(Connected)
}

/// Resolves `localhost` and no other name.
pub struct Nameless;

impl Lookup for Nameless {
    fn lookup(&self, name: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        let found = match name.as_str() {
            "localhost" => Ok(vec![Ipv4Addr::LOCALHOST.into()]),
            _ => Err(io::Error::other(format!("a test asks for {name}, which it does not know"))),
        };
        Box::pin(ready(found))
    }
}

impl Registries {
    /// Without proxies, and with no name but `localhost`.
    pub(crate) fn on_loopback(settings: UpstreamSettings) -> Registries {
        Registries::with(settings, Arc::new(Nameless), Proxies::default())
    }
}

/// Checks the addresses of names, after the real guard.
struct Resolved(AddressGuard);

impl Resolve for Resolved {
    fn resolve(&self, name: Name) -> Resolving {
        let found = self.0.resolve(name);
        Box::pin(async move {
            let found: Vec<SocketAddr> = found.await?.collect();
            found.iter().try_for_each(|address| judge(address.ip()))?;
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// Checks addresses in URLs, which are not resolved.
#[derive(Clone)]
struct Connected;

impl<S> Layer<S> for Connected {
    type Service = Connecting<S>;

    fn layer(&self, inner: S) -> Connecting<S> {
        Connecting(inner)
    }
}

#[derive(Clone)]
struct Connecting<S>(S);

impl<S: Service<To, Error = BoxError>, To: Debug> Service<To> for Connecting<S> {
    type Response = S::Response;
    type Error = BoxError;
    type Future = Either<S::Future, Ready<Result<S::Response, BoxError>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, to: To) -> Self::Future {
        match judge_url(&format!("{to:?}")) {
            Ok(()) => Either::Left(self.0.call(to)),
            Err(why) => Either::Right(ready(Err(why))),
        }
    }
}

/// Checks where a connection leads. reqwest shows that only in its debug output, `Name(URL)`. Anything else is refused.
fn judge_url(shown: &str) -> Result<(), BoxError> {
    let url = shown.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    let url: Url = url.ok_or_else(|| format!("no URL: {shown}"))?.parse()?;
    match url.host() {
        Some(url::Host::Domain(_)) => Ok(()),
        Some(url::Host::Ipv4(address)) => judge(address.into()),
        Some(url::Host::Ipv6(address)) => judge(address.into()),
        None => Err(format!("no host: {shown}").into()),
    }
}
