//! The addresses of servers.

use url::{Host, Url};

use crate::failure::Failure;

/// The server of `trow serve` and `trow dev`.
pub(crate) const DEFAULT: &str = "http://127.0.0.1:5000";

/// Parses an `http` or `https` URL. `flag` names the argument in the error.
pub(crate) fn parse(flag: &str, text: &str) -> Result<Url, Failure> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| Failure::Usage(format!("{flag}: expected an address such as {DEFAULT}, not {text:?}")))
}

/// Returns the URL without a trailing slash or credentials.
pub(crate) fn display(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/'))
}

/// Returns the host as it appears in image names, with the port unless that is the default.
pub(crate) fn registry_host(url: &Url) -> &str {
    &url[url::Position::BeforeHost..url::Position::AfterPort]
}

/// Returns whether the URL refers to this machine.
pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Returns whether credentials that are sent to the URL could be read on the network.
pub(crate) fn is_exposed(url: &Url) -> bool {
    url.scheme() != "https" && !is_loopback(url)
}
