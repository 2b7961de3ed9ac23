//! The forward proxy for a URL, from `https_proxy`, `http_proxy`, `all_proxy` and `no_proxy`.
//!
//! The variables mean what they mean to curl. Unlike curl, Trow also reads `HTTP_PROXY`, uses port 80 for an HTTP
//! proxy without a port, and ignores an invalid value with a warning.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use reqwest::Url;

/// The variables in lower case. Each is also read in upper case.
const VARIABLES: [&str; 4] = ["https_proxy", "http_proxy", "all_proxy", "no_proxy"];
const SCHEMES: [&str; 6] = ["http", "https", "socks4", "socks4a", "socks5", "socks5h"];

/// The mapping from URLs to proxies. It has no `Debug`, because the URLs may contain passwords.
#[derive(Clone, Default)]
pub struct Proxies(Arc<Rules>);

#[derive(Default)]
struct Rules {
    https: Option<Url>,
    http: Option<Url>,
    /// The entries of `no_proxy`.
    networks: Vec<IpNet>,
    domains: Vec<String>,
    warnings: Vec<(String, String)>,
}

impl Proxies {
    /// Returns whether `name` is one of the variables.
    pub fn is_variable(name: &str) -> bool {
        VARIABLES.iter().any(|variable| variable.eq_ignore_ascii_case(name))
    }

    /// Reads the variables of this process.
    pub fn from_env() -> Proxies {
        Proxies::from_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    /// Reads the variables with `get`.
    pub fn from_variables(get: impl Fn(&str) -> Option<String>) -> Proxies {
        let mut rules = Rules::default();
        let [https, http, all, no] = VARIABLES.map(|name| rules.variable(name, &get));
        let [https, http, all] =
            [https, http, all].map(|set| set.and_then(|(name, text)| rules.proxy(name, &text)));
        (rules.https, rules.http) = (https.or_else(|| all.clone()), http.or(all));
        if let Some((name, list)) = no {
            rules.exempt(&name, &list);
        }
        Proxies(Arc::new(rules))
    }

    /// Returns each variable that is ignored or probably a mistake, with the reason.
    pub fn warnings(&self) -> &[(String, String)] {
        &self.0.warnings
    }

    /// Returns the proxy for `url`, with its credentials.
    pub fn for_url(&self, url: &Url) -> Option<Url> {
        let proxy = if url.scheme() == "https" { &self.0.https } else { &self.0.http };
        proxy.clone().filter(|_| !self.0.is_exempt(url))
    }
}

impl Rules {
    /// Returns the name and value of a variable. The lower-case name takes precedence, and empty means unset.
    fn variable(&mut self, lower: &str, get: impl Fn(&str) -> Option<String>) -> Option<(String, String)> {
        let [first, second] = [lower.to_owned(), lower.to_uppercase()].map(|name| {
            let value = get(&name)?.trim().to_owned();
            (!value.is_empty()).then_some((name, value))
        });
        if let (Some((_, used)), Some((name, other))) = (&first, &second)
            && used != other
        {
            self.warnings.push((name.clone(), format!("is ignored, because {lower} has a different value")));
        }
        first.or(second)
    }

    fn proxy(&mut self, name: String, text: &str) -> Option<Url> {
        let (url, why) = match parse_proxy(text) {
            None => (
                None,
                "is ignored, because it is not a URL such as http://proxy:3128 or socks5h://proxy:1080",
            ),
            Some((url, false)) if url.scheme() == "http" => (Some(url), "has no port, so port 80 is used"),
            Some((url, _)) => return Some(url),
        };
        self.warnings.push((name, why.to_owned()));
        url
    }

    fn exempt(&mut self, name: &str, list: &str) {
        for entry in list.split(|c: char| c == ',' || c.is_whitespace()).filter(|entry| !entry.is_empty()) {
            let address = entry.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
            let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
            match entry.parse().or(address.map(IpNet::from)) {
                Ok(network) => self.networks.push(network),
                Err(_) if entry == "*" || entry.bytes().all(is_name) => {
                    self.domains.push(entry.trim_matches('.').to_ascii_lowercase());
                }
                Err(_) => self.warnings.push((
                    name.to_owned(),
                    format!("{entry:?} matches nothing: use a domain, address or CIDR range without a wildcard or port"),
                )),
            }
        }
    }

    fn is_exempt(&self, url: &Url) -> bool {
        let has_address = |address: IpAddr| self.networks.iter().any(|network| network.contains(&address));
        let is_within = |host: &str, domain: &str| {
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        self.domains.iter().any(|domain| domain == "*")
            || match url.host() {
                Some(url::Host::Ipv4(address)) => has_address(address.into()),
                Some(url::Host::Ipv6(address)) => has_address(address.into()),
                Some(url::Host::Domain(host)) => {
                    self.domains.iter().any(|domain| is_within(host.trim_end_matches('.'), domain))
                }
                None => false,
            }
    }
}

/// Parses `[scheme://][user[:password]@]host[:port]`, and returns whether it has a port. The credentials need not
/// be percent-encoded, as in `DOMAIN\user`.
fn parse_proxy(text: &str) -> Option<(Url, bool)> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let scheme = if scheme.eq_ignore_ascii_case("socks") { "socks4" } else { scheme };
    let scheme = SCHEMES.into_iter().find(|known| known.eq_ignore_ascii_case(scheme))?;
    let (credentials, address) = rest.rsplit_once('@').unwrap_or(("", rest));
    let address = address.split('/').next().unwrap_or_default();
    let mut url = Url::parse(&format!("{scheme}://{address}")).ok()?;
    // The HTTP client would silently connect directly if it could not parse the URL.
    url.as_str().parse::<http::Uri>().ok().filter(|_| url.has_host())?;
    let has_port = address.rsplit(']').next().is_some_and(|end| end.contains(':'));
    if scheme.starts_with("socks") && url.port().is_none() {
        url.set_port(Some(1080)).ok()?;
    }
    if !credentials.is_empty() {
        let encode = |byte: u8| match byte.is_ascii_alphanumeric() || byte == b'%' {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        url.set_username(&user.bytes().map(encode).collect::<String>()).ok()?;
        url.set_password(Some(&password.bytes().map(encode).collect::<String>())).ok()?;
    }
    Some((url, has_port))
}

#[cfg(test)]
mod tests;
