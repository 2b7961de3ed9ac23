//! The meaning of the proxy variables.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn with(variables: &[(&str, &str)]) -> Proxies {
    Proxies::from_variables(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
}

fn route(proxies: &Proxies, url: &str) -> Option<String> {
    proxies.for_url(&url.parse().unwrap()).map(|proxy| proxy.as_str().trim_end_matches('/').to_owned())
}

#[test]
fn the_variables_have_the_precedence_and_syntax_of_curl() {
    for (variables, expected, warnings) in [
        (&[("HTTPS_PROXY", " P:3128\n")][..], Some("http://p:3128"), 0),
        (&[("HTTPS_PROXY", ""), ("https_proxy", "HTTP://p:1/")], Some("http://p:1"), 0),
        (&[("HTTPS_PROXY", "http://p:1"), ("https_proxy", "")], Some("http://p:1"), 0),
        (&[("HTTPS_PROXY", "http://other:1"), ("https_proxy", "http://p:1")], Some("http://p:1"), 1),
        (&[("HTTPS_PROXY", "https://p"), ("all_proxy", "http://other:1")], Some("https://p"), 0),
        (&[("ALL_PROXY", "socks5h://[::1]")], Some("socks5h://[::1]:1080"), 0),
        (&[("https_proxy", "http://CORP\\bob:a@b%3A@p:1")], Some("http://CORP%5Cbob:a%40b%3A@p:1"), 0),
        (&[("https_proxy", "http://p")], Some("http://p"), 1),
        (&[("https_proxy", "http://p:80")], Some("http://p"), 0),
        (&[("http_proxy", "http://p:1")], None, 0),
        (&[("https_proxy", "ftp://u:hunter2@p:1")], None, 1),
        (&[("https_proxy", "\"http://p:1\"")], None, 1),
        (&[("https_proxy", "http://u:hunter2@p:port")], None, 1),
    ] {
        let proxies = with(variables);
        assert_eq!(route(&proxies, "https://registry.test").as_deref(), expected, "{variables:?}");
        assert_eq!(proxies.warnings().len(), warnings, "{variables:?}");
        assert!(!format!("{:?}", proxies.warnings()).contains("hunter2"));
    }
}

#[test]
fn no_proxy_matches_domains_and_networks() {
    for (list, host, is_exempt, warnings) in [
        ("*", "10.0.0.1", true, 0),
        ("a.test b.test", "x.B.test.", true, 0),
        ("a.test, .B.test", "b.test:5000", true, 0),
        ("b.test,.", "ab.test", false, 0),
        ("10.0.0.0/8", "10.1.2.3", true, 0),
        ("10.0.0.0/8,0.1", "11.0.0.1", false, 0),
        ("[::1]", "[::1]", true, 0),
        ("fd00::/8", "[fd00::1]:5000", true, 0),
        ("*.b.test,x.b.test:443", "x.b.test", false, 2),
    ] {
        let proxies = with(&[("all_proxy", "http://p:1"), ("no_proxy", list)]);
        assert_eq!(route(&proxies, &format!("https://{host}")).is_none(), is_exempt, "{list} {host}");
        assert_eq!(proxies.warnings().len(), warnings, "{list}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

    #[test]
    fn any_value_is_usable_or_gets_a_warning(text in "(http://|socks5://|)([ -~é]{0,6}@)?[a-z!-/:-@\\[\\]]{1,4}(:1)?") {
        let proxies = with(&[("https_proxy", &text)]);
        match route(&proxies, "https://registry.test") {
            Some(url) => prop_assert!(url.parse::<http::Uri>().is_ok(), "{}", url),
            None => prop_assert_eq!(proxies.warnings().len(), 1),
        }
    }
}
