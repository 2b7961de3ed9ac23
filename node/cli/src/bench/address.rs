//! The address of a server to benchmark.

use std::str::FromStr;

use http::{HeaderValue, Uri};

/// The address of a plain HTTP server, as `http://host:port`.
#[derive(Clone, Debug)]
pub struct Address {
    authority: String,
    host: HeaderValue,
}

/// An invalid address.
#[derive(Debug, thiserror::Error)]
#[error("expected an address such as http://127.0.0.1:5000 (plain HTTP, no path), not {0:?}")]
pub struct AddressError(String);

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let wrong = || AddressError(text.to_owned());
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        let authority = uri.authority().ok_or_else(wrong)?;
        let plain = uri.scheme_str() == Some("http") && matches!(uri.path(), "" | "/");
        if !plain || uri.query().is_some() || authority.as_str().contains('@') {
            return Err(wrong());
        }
        let port = authority.port_u16().unwrap_or(80);
        let host = HeaderValue::from_str(authority.as_str()).map_err(|_| wrong())?;
        Ok(Address { authority: format!("{}:{port}", authority.host()), host })
    }
}

impl Address {
    /// Returns the host and port.
    pub(super) fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the value of the `Host` header.
    pub(super) fn host(&self) -> &HeaderValue {
        &self.host
    }

    /// Returns the address as a URL.
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_plain_http_without_a_path() {
        for good in ["http://127.0.0.1:5000", "http://registry/", "http://[::1]:5000"] {
            assert!(good.parse::<Address>().is_ok(), "{good}");
        }
        for bad in ["127.0.0.1:5000", "https://a", "http://a/v2/", "http://u@a", "http://a?b", "", "http://"]
        {
            assert!(bad.parse::<Address>().is_err(), "{bad}");
        }
        assert_eq!("http://registry".parse::<Address>().unwrap().authority(), "registry:80");
    }
}
