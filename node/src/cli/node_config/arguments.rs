//! The arguments `--mirror` and `--upstream`.

use std::fmt;
use std::str::FromStr;

use reqwest::Url;
use trow_api_spec::Host;

/// The address of a Trow node, as seen by the runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mirror {
    /// `host:port`, or just `host` for the scheme's default port.
    pub(super) address: String,
    pub(super) tls: bool,
}

impl FromStr for Mirror {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || format!("expected an address such as http://10.0.0.10:30500, not {text:?}");
        let url = Url::parse(text).ok().or_else(|| with_brackets(text)).ok_or_else(expected)?;
        let bare = matches!(url.path(), "" | "/") && url.query().is_none() && url.fragment().is_none();
        let nobody = url.username().is_empty() && url.password().is_none();
        let host = url.host_str().filter(|_| matches!(url.scheme(), "http" | "https") && bare && nobody);
        let host = host.ok_or_else(expected)?;
        // Docker does not start with an IPv6 address that has no port.
        let port = if host.starts_with('[') { url.port_or_known_default() } else { url.port() };
        let address = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        Ok(Mirror { address, tls: url.scheme() == "https" })
    }
}

impl Mirror {
    pub(super) fn is_ipv6(&self) -> bool {
        self.address.starts_with('[')
    }

    /// Returns whether the address is valid at the start of an image name.
    pub(super) fn is_registry_host(&self) -> bool {
        let host = self.address.split(':').next().unwrap_or_default();
        let is_label = |label: &str| {
            let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
            !label.is_empty() && label.bytes().all(is_inner) && label.trim_matches('-') == label
        };
        host.split('.').all(is_label)
    }
}

/// Parses `http://fd00::1:30500` as an IPv6 address and port. Kubernetes substitutes a node's address
/// without brackets.
fn with_brackets(text: &str) -> Option<Url> {
    let (scheme, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    Url::parse(&format!("{scheme}://[{host}]:{port}")).ok()
}

impl fmt::Display for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls { "https" } else { "http" }, self.address)
    }
}

/// A registry to pull through the mirrors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Upstream {
    /// A specific registry.
    Named {
        host: Host,
        /// Whether the registry uses plain HTTP.
        plain: bool,
    },
    /// All registries that are not listed explicitly.
    Default,
}

impl Upstream {
    /// Returns the registry's name, or `None` for all others.
    pub(super) fn host(&self) -> Option<&Host> {
        match self {
            Upstream::Named { host, .. } => Some(host),
            Upstream::Default => None,
        }
    }

    pub(super) fn is_docker(&self) -> bool {
        matches!(self, Upstream::Named { host, .. } if host.is_docker())
    }
}

impl FromStr for Upstream {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "_default" {
            return Ok(Upstream::Default);
        }
        let (plain, host) = match text.split_once("://") {
            Some(("http", host)) => (true, host),
            Some(("https", host)) => (false, host),
            Some(_) => return Err(format!("expected a registry such as quay.io, not {text:?}")),
            None => (false, text),
        };
        let host = host.trim_end_matches('/').parse::<Host>().map_err(|error| error.to_string())?;
        Ok(Upstream::Named { host, plain })
    }
}
