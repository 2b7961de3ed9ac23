//! Chooses the token endpoint's URL for a client, which sends its password there.

use std::sync::{Once, OnceLock};

use super::client::Client;
use super::settings::AuthSettings;

/// The path of the token endpoint.
const TOKEN_PATH: &str = "/v2/token";

static DOUBTFUL_HOST: OnceLock<String> = OnceLock::new();

/// Returns the first host that a client has requested over plain HTTP, although no token URL is safe for it.
pub fn doubtful_host() -> Option<&'static str> {
    DOUBTFUL_HOST.get().map(String::as_str)
}

/// Returns the configured URL for this client, if there is one.
pub(super) fn configured<'s>(settings: &'s AuthSettings, client: &Client) -> Option<&'s String> {
    if settings.extra_realms.is_empty() {
        return settings.realm.as_ref();
    }
    // `realm` may lead to another site, or to an Ingress that this client cannot reach.
    let mut all = settings.extra_realms.iter().chain(&settings.realm);
    let own = all.find(|realm| client.has_requested_host_of(realm));
    own.or(settings.realm.as_ref().filter(|_| client.url(TOKEN_PATH).is_none()))
}

/// Returns the URL for this client, or `None` if it must use basic authentication, which keeps to the scheme that it
/// has chosen. `trusts_any_name` is whether the cluster still assumes that TLS does not end unnoticed at a load balancer.
pub(super) fn choose(settings: &AuthSettings, client: &Client, trusts_any_name: bool) -> Option<String> {
    static PROXY_WARNING: Once = Once::new();
    if let Some(realm) = configured(settings, client) {
        return Some(realm.clone());
    }
    if client.is_proxied() {
        PROXY_WARNING.call_once(|| {
            tracing::warn!(from = ?client.from, "proxy is untrusted or omits X-Forwarded-Proto, falling back to basic authentication; set server.trusted_proxies or auth.realm");
        });
    }
    let is_doubtful = client.is_plain_http() && !client.has_direct_host(&settings.service_names);
    if let Some(host) = client.host().filter(|_| is_doubtful) {
        DOUBTFUL_HOST.get_or_init(|| {
            tracing::warn!(
                host,
                "no token URL is configured for this host name on plain HTTP; set auth.realm"
            );
            host.to_owned()
        });
    }
    client.url(TOKEN_PATH).filter(|_| !is_doubtful || trusts_any_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn realm(settings: &AuthSettings, host: &str) -> Option<String> {
        let (head, ()) = http::Request::get("/v2/").header("host", host).body(()).unwrap().into_parts();
        choose(settings, &Client::from_request(&head, &[], settings.tls), false)
    }

    #[test]
    fn plain_http_is_advertised_only_for_a_host_that_no_load_balancer_has() {
        let settings =
            AuthSettings { service_names: vec!["trow.infra".to_owned()], ..AuthSettings::default() };
        for host in [
            "10.0.0.7:30500",
            "[fd00::1]:5000",
            "LocalHost:5000",
            "trow.infra:5000",
            "r.ci.svc",
            "r.ci.svc.cluster.local.",
        ] {
            assert_eq!(realm(&settings, host), Some(format!("http://{host}/v2/token")));
        }
        for host in ["registry.example.com", "registry:5000", "r.ci.svc.example.com", "localhost.example.com"]
        {
            assert_eq!(realm(&settings, host), None, "{host}");
            assert!(realm(&AuthSettings { tls: true, ..settings.clone() }, host).is_some(), "{host}");
        }
    }

    #[test]
    fn a_realm_for_one_host_is_not_advertised_to_the_clients_of_another() {
        let ingress = "https://registry.example.com/v2/token".to_owned();
        let settings = AuthSettings {
            realm: Some(ingress.clone()),
            extra_realms: vec![ingress.clone()],
            ..AuthSettings::default()
        };
        assert_eq!(realm(&settings, "registry.example.com"), Some(ingress));
        assert_eq!(realm(&settings, "10.0.0.7:30500").unwrap(), "http://10.0.0.7:30500/v2/token");
        assert_eq!(realm(&settings, "mirror.example.com:30500"), None);
    }
}
