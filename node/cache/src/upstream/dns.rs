//! Resolves upstream host names, filtering out forbidden addresses.
//!
//! **Invariant:** a connection uses the address that was checked, which defeats DNS rebinding.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::BoxFuture;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::sync::Semaphore;

use super::address::AddressClass;
use super::settings::ConnectTo;

/// Limits concurrent lookups. Each occupies a blocking thread until the resolver responds, and blob I/O needs
/// those threads too.
static LOOKUPS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(32)));
/// The time that a lookup waits for a permit.
const LOOKUP_WAIT: Duration = Duration::from_secs(2);

/// A DNS resolver, which tests can replace.
pub trait Lookup: Send + Sync + 'static {
    /// Returns all addresses of `name`.
    fn lookup(&self, name: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>>;
}

/// The resolver of the operating system.
pub struct SystemResolver;

impl Lookup for SystemResolver {
    fn lookup(&self, name: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let busy = || io::Error::new(io::ErrorKind::TimedOut, "too many concurrent DNS lookups");
            let permit = tokio::time::timeout(LOOKUP_WAIT, Arc::clone(&LOOKUPS).acquire_owned()).await;
            let permit = permit.map_err(|_| busy())?.map_err(|_| busy())?;
            // The thread holds the permit, because it keeps running if the caller is cancelled.
            let work = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                Ok((name.as_str(), 0).to_socket_addrs()?.map(|address| address.ip()).collect())
            });
            work.await.map_err(io::Error::other)?
        })
    }
}

/// The error for a name or URL that resolves to a forbidden address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ForbiddenAddress(pub(super) AddressClass);

impl fmt::Display for ForbiddenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            AddressClass::Forbidden => {
                "resolves to a blocked address (a cloud metadata service or a non-host address)"
            }
            _ => "resolves to a private address, which requires allow_private = true",
        })
    }
}

impl std::error::Error for ForbiddenAddress {}

/// The reason why a URL may not be requested through a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProxyCheckError {
    /// The URL resolves to a forbidden address.
    Forbidden(ForbiddenAddress),
    /// The name does not resolve locally, so the proxy's destination cannot be checked.
    Unresolved,
}

/// Checks addresses, and resolves names to allowed addresses only.
#[derive(Clone)]
pub(super) struct AddressGuard {
    pub(super) lookup: Arc<dyn Lookup>,
    pub(super) allow_private: bool,
    pub(super) allow_unresolved: bool,
    pub(super) connect_to: Option<ConnectTo>,
}

impl AddressGuard {
    fn check(&self, class: AddressClass) -> Result<(), ForbiddenAddress> {
        match class {
            AddressClass::Public => Ok(()),
            AddressClass::Private if self.allow_private => Ok(()),
            class => Err(ForbiddenAddress(class)),
        }
    }

    /// Returns the address that replaces the host `name`, if any.
    pub(super) fn replacement(&self, name: &str) -> Option<&ConnectTo> {
        self.connect_to.as_ref().filter(|to| to.name == name)
    }

    /// Checks a URL whose host is an IP address. Names are checked when they are resolved.
    pub(super) fn check_url(&self, url: &Url) -> Result<(), ForbiddenAddress> {
        match url.host() {
            Some(url::Host::Ipv4(address)) => self.check(AddressClass::of(address.into())),
            Some(url::Host::Ipv6(address)) => self.check(AddressClass::of(address.into())),
            _ => Ok(()),
        }
    }

    /// Checks a URL that a proxy will resolve and connect to, using every address that it resolves to locally.
    pub(super) async fn check_for_proxy(&self, url: &Url) -> Result<(), ProxyCheckError> {
        self.check_url(url).map_err(ProxyCheckError::Forbidden)?;
        let Some(url::Host::Domain(name)) = url.host() else { return Ok(()) };
        match self.lookup.lookup(name.to_owned()).await {
            Ok(addresses) if !addresses.is_empty() => {
                let worst = addresses.into_iter().map(AddressClass::of).max();
                self.check(worst.unwrap_or(AddressClass::Forbidden)).map_err(ProxyCheckError::Forbidden)
            }
            _ if self.allow_private || self.allow_unresolved => Ok(()),
            _ => Err(ProxyCheckError::Unresolved),
        }
    }
}

impl Resolve for AddressGuard {
    fn resolve(&self, name: Name) -> Resolving {
        let guard = self.clone();
        Box::pin(async move {
            let found = match guard.replacement(name.as_str()).map(|to| &to.host) {
                None => guard.lookup.lookup(name.as_str().to_owned()).await?,
                Some(url::Host::Domain(other)) => guard.lookup.lookup(other.clone()).await?,
                Some(url::Host::Ipv4(address)) => vec![(*address).into()],
                Some(url::Host::Ipv6(address)) => vec![(*address).into()],
            };
            let best = found.iter().map(|address| AddressClass::of(*address)).min();
            let is_allowed = |address: &IpAddr| guard.check(AddressClass::of(*address)).is_ok();
            let allowed: Vec<_> = found.into_iter().filter(is_allowed).collect();
            match best {
                Some(best) if allowed.is_empty() => Err(ForbiddenAddress(best).into()),
                _ => Ok(Box::new(allowed.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs),
            }
        })
    }
}
