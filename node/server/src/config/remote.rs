//! Reads the `[remote.NAME]` tables: the registries that replication rules copy from.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Url;
use trow_api_policy::replication::is_valid_name;
use trow_api_spec::Host;
use trow_cache::upstream::remote::RemoteSettings;
use trow_cache::upstream::{ConnectTo, HostSettings};

use super::reader::{Reader, format_key};
use super::upstream;
use super::value::{ByteRate, Percent};

const REMOTES_MAX: usize = 32;
/// The default timeout. A large registry takes long to list its repositories.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn read(r: &mut Reader) -> BTreeMap<String, RemoteSettings> {
    let names = r.tables("remote");
    if names.len() > REMOTES_MAX {
        r.problem("remote", format!("must not have more than {REMOTES_MAX} tables"));
    }
    names
        .into_iter()
        .filter_map(|name| Some((remote(r, &name)?, name)))
        .map(|(remote, name)| (name, remote))
        .collect()
}

fn remote(r: &mut Reader, name: &str) -> Option<RemoteSettings> {
    let path = |key: &str| ["remote", name, key].map(str::to_owned);
    if !is_valid_name(name) {
        r.problem(
            format_key(&path("")[..2]),
            "expected a name of up to 63 lowercase letters, digits, - and _",
        );
    }
    let default = HostSettings::default();
    let mut connection = HostSettings {
        insecure: r.at(&path("insecure")).unwrap_or(false),
        allow_private: r.at(&path("allow_private")).unwrap_or(false),
        allow_unresolved: r.at(&path("allow_unresolved")).unwrap_or(false),
        ca: upstream::file(r, &path("ca")).flatten(),
        auth_file: upstream::file(r, &path("auth_file")).flatten(),
        realms: r.at(&path("realms")).unwrap_or_default(),
        rate: r.at(&path("rate")).unwrap_or(default.rate),
        concurrency: r.at(&path("concurrency")).unwrap_or(default.concurrency),
        timeout: r.at(&path("timeout")).unwrap_or(TIMEOUT),
        ..default
    };
    let ByteRate(bandwidth) = r.at(&path("bandwidth")).unwrap_or(ByteRate(100 << 20));
    let Percent(min_free) = r.at(&path("min_free")).unwrap_or(Percent(10));
    let connect_to = r.at::<String>(&path("connect_to")).filter(|text| !text.is_empty());
    let endpoint: Option<Url> = r.at(&path("endpoint"));
    let host = endpoint.as_ref().and_then(|url| url.authority().parse::<Host>().ok());
    let Some((endpoint, host)) = endpoint.zip(host) else {
        let why = "expected the registry's URL with a host name or IPv4 address, such as \"https://registry.example.com\"";
        r.problem(format_key(&path("endpoint")), why);
        return None;
    };
    match connect_to.map(|text| parse_connect_to(&endpoint, &text)).transpose() {
        Ok(connect_to) => connection.connect_to = connect_to,
        Err(why) => r.problem(format_key(&path("connect_to")), why),
    }
    // Docker Hub has several names, and only one of them serves the API.
    connection.endpoint = (!host.is_docker() || connection.connect_to.is_some()).then_some(endpoint);
    Some(RemoteSettings { host, connection, bandwidth, min_free })
}

fn parse_connect_to(endpoint: &Url, text: &str) -> Result<ConnectTo, &'static str> {
    const EXPECTED: &str = "expected a host with an optional port, such as \"10.0.0.5:443\"";
    let name = endpoint.domain().ok_or("requires an endpoint with a host name")?.to_owned();
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port| *port > 0).ok_or(EXPECTED)?)),
        None => (text, None),
    };
    Ok(ConnectTo { name, host: url::Host::parse(host).map_err(|_| EXPECTED)?, port })
}

/// Validates the remotes and the files that they refer to.
pub(super) fn check(remotes: &BTreeMap<String, RemoteSettings>, r: &mut Reader) {
    for (name, remote) in remotes {
        upstream::check_host(r, &["remote", name], &remote.connection, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_to_takes_any_host_with_an_optional_port() {
        let parse = |text| {
            let parsed = parse_connect_to(&"https://registry.example.com".parse().unwrap(), text);
            parsed.ok().map(|to| (to.host.to_string(), to.port))
        };
        assert_eq!(parse("10.0.0.5:443"), Some(("10.0.0.5".into(), Some(443))));
        assert_eq!(parse("[fd00::5]"), Some(("[fd00::5]".into(), None)));
        assert_eq!(parse("harbor.harbor.svc:8443"), Some(("harbor.harbor.svc".into(), Some(8443))));
        assert_eq!(["https://old", "old:0", "fd00::5", ":443"].map(parse), [None, None, None, None]);
    }
}
