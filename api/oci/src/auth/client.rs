//! Determines a client's address and the URL that it uses to reach the registry, including through proxies.
//!
//! The `X-Forwarded-` headers are honored only on connections from a trusted proxy.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use axum::extract::ConnectInfo;
use http::header::{HOST, USER_AGENT};
use http::request::Parts;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;
use trow_raft_types::Origin;

use crate::audit::{RequestEvent, RequestKind};
use crate::http::request_id;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
/// Name prefixes of headers that proxies add.
const PROXY_HEADERS: [&str; 9] = [
    "x-forwarded-",
    "forwarded",
    "via",
    "x-real-ip",
    "x-original-",
    "x-envoy-",
    "x-scheme",
    "front-end-https",
    "cf-",
];

/// Maximum length of a host, including the port.
const HOST_MAX: usize = 260;

/// A network or address in `server.trusted_proxies`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

/// The error for text that is not an IP address or CIDR range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an IP address or CIDR range, such as 10.0.0.7, 10.0.0.0/8 or fd00::/8")]
pub struct InvalidNetwork;

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Network).map_err(|_| InvalidNetwork)
    }
}

/// The client that sent a request.
#[derive(Clone, Debug)]
pub struct Client {
    /// The address of the client.
    pub(super) from: Option<IpAddr>,
    /// The requested host, exactly as the client wrote it, because some clients compare it literally.
    host: Option<HeaderValue>,
    /// `http` or `https`, as seen by the client. `None` if a proxy does not report it or is not trusted.
    scheme: Option<&'static str>,
    agent: Option<HeaderValue>,
}

impl Client {
    /// Returns whether the request names the same host as `url`. Ports are ignored.
    pub(super) fn has_requested_host_of(&self, url: &str) -> bool {
        let requested =
            self.host.as_ref().and_then(|host| http::uri::Authority::try_from(host.as_bytes()).ok());
        let url = url.parse::<http::Uri>().ok();
        requested
            .zip(url.as_ref().and_then(http::Uri::host))
            .is_some_and(|(own, host)| own.host().eq_ignore_ascii_case(host))
    }

    /// Identifies the client of a request. `tls` is whether the listener uses TLS.
    pub(super) fn from_request(head: &Parts, proxies: &[Network], tls: bool) -> Client {
        let host = match head.uri.authority() {
            Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
            None => head.headers.get(HOST).cloned(),
        };
        let is_trusted = peer(&head.extensions).is_some_and(|peer| trusts(proxies, peer));
        let host = is_trusted.then(|| forwarded_host(&head.headers, host.as_ref())).flatten().or(host);
        Client {
            from: client_address(&head.headers, &head.extensions, proxies),
            host: host.filter(|host| is_valid_host(host.as_bytes())),
            scheme: scheme(head, proxies, tls),
            agent: head.headers.get(USER_AGENT).cloned(),
        }
    }

    /// Returns an audit event with the client's address, user agent and requested host.
    pub fn audit_event(&self, kind: RequestKind) -> RequestEvent<'_> {
        fn text(value: Option<&HeaderValue>) -> Option<&str> {
            std::str::from_utf8(value?.as_bytes()).ok()
        }
        let (agent, registry) = (text(self.agent.as_ref()), text(self.host.as_ref()));
        RequestEvent { client_ip: self.from, user_agent: agent, registry, ..RequestEvent::new(kind) }
    }

    /// Returns the request details to store in Raft log entries.
    pub(super) fn origin(&self, with_address: bool) -> Origin {
        let RequestEvent { client_ip: from, user_agent: agent, registry, .. } =
            self.audit_event(RequestKind::Denied);
        let id = request_id::current().map(|id| id.to_string()).unwrap_or_default();
        let address = from.filter(|_| with_address).map(|from| from.to_string()).unwrap_or_default();
        Origin::new(&id, &address, agent.unwrap_or_default(), registry.unwrap_or_default())
    }

    /// Returns whether the scheme is unknown, because a proxy does not report it or is not trusted.
    pub(super) fn is_proxied(&self) -> bool {
        self.scheme.is_none()
    }

    /// Returns the host that the client requested.
    pub fn host(&self) -> Option<&str> {
        self.host.as_ref()?.to_str().ok()
    }

    /// Returns whether the client is known to use TLS.
    pub fn is_https(&self) -> bool {
        self.scheme == Some("https")
    }

    /// Returns whether the client is known to use plain HTTP as far as this node or a trusted proxy can see.
    pub(super) fn is_plain_http(&self) -> bool {
        self.scheme == Some("http")
    }

    /// Returns whether the requested host is an IP address, `localhost` or the name of a Kubernetes Service. Any other
    /// name may belong to a load balancer that terminates TLS unnoticed. `services` are the short names of this one's.
    pub(super) fn has_direct_host(&self, services: &[String]) -> bool {
        let Some(Ok(requested)) = self.host().map(http::uri::Authority::from_str) else { return false };
        let host = requested.host().trim_end_matches('.').to_ascii_lowercase();
        parse_address(&host).is_some()
            || host == "localhost"
            || [".svc", ".svc.cluster.local"].iter().any(|suffix| host.ends_with(suffix))
            || services.contains(&host)
    }

    /// Returns the URL of `path` on this registry, as seen by this client.
    pub(crate) fn url(&self, path: &str) -> Option<String> {
        Some(format!("{}://{}{path}", self.scheme?, self.host.as_ref()?.to_str().ok()?))
    }
}

/// Returns the client's address: the last hop that is not a trusted proxy.
fn client_address(headers: &HeaderMap, extensions: &Extensions, proxies: &[Network]) -> Option<IpAddr> {
    let mut client = peer(extensions)?;
    let hops = headers.get_all(FORWARDED_FOR).iter().map(|hops| hops.to_str().unwrap_or_default());
    let mut hops: Vec<&str> = hops.flat_map(|hops| hops.split(',')).collect();
    while trusts(proxies, client) {
        let Some(before) = hops.pop().and_then(|hop| parse_address(hop.trim())) else { break };
        client = before;
    }
    Some(client)
}

/// Returns the host that the client requested from a trusted proxy, if the proxy reports its name or port.
fn forwarded_host(headers: &HeaderMap, host: Option<&HeaderValue>) -> Option<HeaderValue> {
    let first = |name| Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
    let name = first(FORWARDED_HOST).filter(|name| is_valid_host(name.as_bytes()));
    // A proxy behind a load balancer that terminates TLS reports port 80 for HTTPS.
    let port = first(FORWARDED_PORT)
        .and_then(|port| port.parse::<u16>().ok())
        .filter(|port| ![0, 80, 443].contains(port));
    if name.is_none() && port.is_none() {
        return None;
    }
    let host = host.and_then(|host| host.to_str().ok());
    // nginx's `$host` is the `Host` header without its port.
    let is_longer = |host: &&str| {
        host.rsplit_once(':').zip(name).is_some_and(|((own, _), name)| own.eq_ignore_ascii_case(name))
    };
    let name = host.filter(is_longer).or(name).or(host)?;
    let has_port = name.rsplit(']').next().is_some_and(|end| end.contains(':'));
    match port.filter(|_| !has_port) {
        Some(port) => HeaderValue::try_from(format!("{name}:{port}")).ok(),
        None => HeaderValue::from_str(name).ok(),
    }
}

fn scheme(head: &Parts, proxies: &[Network], tls: bool) -> Option<&'static str> {
    // Wrongly assuming `http` would make clients send passwords unencrypted. On a TLS listener, `https` is safe.
    let unknown = tls.then_some("https");
    let Some(said) = head.headers.get(FORWARDED_PROTO) else {
        return if tls || suggests_proxy(head, proxies) { unknown } else { Some("http") };
    };
    if !peer(&head.extensions).is_some_and(|peer| trusts(proxies, peer)) {
        return unknown;
    }
    let said = said.to_str().unwrap_or_default().split(',').next().unwrap_or_default().trim();
    ["https", "http"].into_iter().find(|scheme| said.eq_ignore_ascii_case(scheme)).or(unknown)
}

/// Returns whether a plaintext request may have passed through a TLS-terminating proxy.
fn suggests_proxy(head: &Parts, proxies: &[Network]) -> bool {
    // nginx's default. No registry client uses it.
    head.version == http::Version::HTTP_10
        || head.uri.scheme_str() == Some("https")
        || head.headers.get(HOST).is_some_and(|host| host.as_bytes().ends_with(b":443"))
        || head.headers.keys().any(|name| PROXY_HEADERS.iter().any(|start| name.as_str().starts_with(start)))
        // Only single addresses count: a trusted range, such as the Pod network, also has direct clients.
        || peer(&head.extensions).is_some_and(|peer| proxies.contains(&Network(peer.into())) && !is_for_loopback(head))
}

/// Returns whether the client addressed a loopback host, where a password does not cross the network.
fn is_for_loopback(head: &Parts) -> bool {
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    host.split(':').next() == Some("localhost")
        || parse_address(host).is_some_and(|address| address.is_loopback())
}

fn peer(extensions: &Extensions) -> Option<IpAddr> {
    Some(extensions.get::<ConnectInfo<SocketAddr>>()?.0.ip().to_canonical())
}

fn trusts(proxies: &[Network], address: IpAddr) -> bool {
    proxies.iter().any(|proxy| proxy.0.contains(&address))
}

/// Parses a forwarded address, to which some proxies append a port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip()));
    address.ok().map(|address| address.to_canonical())
}

/// Returns whether the host is safe to use in a URL and in a quoted string.
fn is_valid_host(text: &[u8]) -> bool {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(byte);
    (1..=HOST_MAX).contains(&text.len()) && text.iter().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXIES: [&str; 3] = ["10.0.0.0/8", "127.0.0.1", "fd00::/8"];

    /// A request from `peer` with these headers.
    fn request(peer: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = http::Request::get("/v2/");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        head.extensions.insert(ConnectInfo(SocketAddr::new(peer.parse().unwrap(), 1)));
        head
    }

    fn seen(head: &Parts, tls: bool) -> Client {
        Client::from_request(head, &PROXIES.map(|network| network.parse::<Network>().unwrap()), tls)
    }

    #[test]
    fn a_client_is_the_last_one_that_is_no_trusted_proxy() {
        for (peer, forwarded, client) in [
            ("192.0.2.1", &[][..], "192.0.2.1"),
            ("192.0.2.1", &["10.0.0.1"], "192.0.2.1"),
            ("127.0.0.1", &["192.0.2.7"], "192.0.2.7"),
            // What the client wrote itself comes first.
            ("127.0.0.1", &["10.0.0.1, 192.0.2.7"], "192.0.2.7"),
            ("127.0.0.1", &["192.0.2.9, 192.0.2.7", "10.1.2.3"], "192.0.2.7"),
            ("::ffff:10.0.0.1", &["192.0.2.7:4711"], "192.0.2.7"),
            ("fd00::1", &["[2001:db8::1]:80"], "2001:db8::1"),
            ("fd00::1", &["[2001:db8::1]"], "2001:db8::1"),
            ("10.0.0.1", &["10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &["192.0.2.7, unknown, 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &[""], "10.0.0.1"),
        ] {
            let headers: Vec<_> = forwarded.iter().map(|value| ("x-forwarded-for", *value)).collect();
            let found = seen(&request(peer, &headers), false).from;
            assert_eq!(found, Some(client.parse().unwrap()), "{peer} {forwarded:?}");
        }
    }

    #[test]
    fn the_address_is_that_by_which_the_client_came() {
        let url = |peer: &str, tls: bool, headers: &[(&str, &str)]| {
            seen(&request(peer, headers), tls).url("/v2/token")
        };
        let host = ("host", "Registry.example:5000");
        for (peer, tls, proto, scheme) in [
            ("192.0.2.1", false, None, Some("http")),
            ("192.0.2.1", true, None, Some("https")),
            ("10.0.0.1", false, None, Some("http")),
            ("10.0.0.1", false, Some("https"), Some("https")),
            ("10.0.0.1", false, Some("HTTPS, http"), Some("https")),
            ("10.0.0.1", true, Some("http"), Some("http")),
            ("10.0.0.1", false, Some("gopher"), None),
            // Nobody vouches for it, and if it is wrong a password would be sent unencrypted.
            ("192.0.2.1", false, Some("https"), None),
            ("192.0.2.1", false, Some("http"), None),
            ("192.0.2.1", true, Some("http"), Some("https")),
        ] {
            let mut headers = vec![host];
            headers.extend(proto.map(|proto| ("x-forwarded-proto", proto)));
            let expected = scheme.map(|scheme| format!("{scheme}://Registry.example:5000/v2/token"));
            assert_eq!(url(peer, tls, &headers), expected, "{peer} {tls} {proto:?}");
        }
        // A proxy that ends TLS and does not say so.
        for by in ["x-forwarded-for", "x-forwarded-server", "x-real-ip", "forwarded", "via"] {
            assert_eq!(url("10.0.0.1", false, &[host, (by, "192.0.2.7")]), None, "{by}");
            let tls = url("10.0.0.1", true, &[host, (by, "192.0.2.7")]);
            assert_eq!(tls.as_deref(), Some("https://Registry.example:5000/v2/token"), "{by}");
        }
        assert_eq!(url("192.0.2.1", false, &[]), None);
        let long = "a".repeat(HOST_MAX + 1);
        for bad in ["a\"b", "a b", "user@a", "a/b", "a,b", "", &long] {
            assert_eq!(url("192.0.2.1", false, &[("host", bad)]), None, "{bad:?}");
        }
        assert_eq!(url("192.0.2.1", false, &[("host", "[::1]:5000")]).unwrap(), "http://[::1]:5000/v2/token");
    }

    #[test]
    fn no_unencrypted_url_is_named_behind_a_proxy_that_only_sets_the_host() {
        let host = ("host", "registry.example");
        let mut nginx = request("192.0.2.1", &[host]);
        nginx.version = http::Version::HTTP_10;
        for head in [
            nginx,
            request("127.0.0.1", &[host]),
            request("192.0.2.1", &[("host", "registry.example:443")]),
            request("192.0.2.1", &[host, ("x-forwarded-port", "443")]),
        ] {
            assert_eq!(seen(&head, false).url("/v2/token"), None, "{head:?}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_can_report_the_host_and_port() {
        for (host, name, port, expected) in [
            ("10.0.0.8:5000", "trow.test", "", "trow.test"),
            ("10.0.0.8:5000", "trow.test:8443, inner.test", "9", "trow.test:8443"),
            ("10.0.0.8:5000", "[fd00::1]", "8443", "[fd00::1]:8443"),
            ("trow.test", "", "8443", "trow.test:8443"),
            ("trow.test", "", "80", "trow.test"),
            ("Trow.test:8443", "trow.test", "443", "Trow.test:8443"),
            ("trow.test", "a\"b", "x", "trow.test"),
        ] {
            let headers = [("host", host), ("x-forwarded-host", name), ("x-forwarded-port", port)];
            assert_eq!(seen(&request("10.0.0.1", &headers), false).host(), Some(expected), "{headers:?}");
            assert_eq!(seen(&request("192.0.2.1", &headers), false).host(), Some(host), "{headers:?}");
        }
    }

    #[test]
    fn a_local_client_beside_a_trusted_proxy_is_direct() {
        for host in ["127.0.0.1:5000", "localhost:5000", "[::1]:5000"] {
            assert!(!seen(&request("127.0.0.1", &[("host", host)]), false).is_proxied(), "{host}");
        }
    }

    #[test]
    fn only_networks_are_trusted() {
        for bad in ["", "10", "10.0.0.0/33", "example.org", "10.0.0.0/8, 10.0.0.1", "*"] {
            assert_eq!(bad.parse::<Network>(), Err(InvalidNetwork), "{bad:?}");
        }
    }
}
