//! Requests by way of an HTTP proxy.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use trow_tls::proxies::Proxies;

use super::fake::{Fake, host_named, manifest, name, tag};
use super::redirects::Names;
use crate::upstream::{HostSettings, Lookup, Registries, UpstreamError, UpstreamSettings};

/// A proxy that always connects to the same registry, and records the heads of requests.
struct Proxy {
    address: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    async fn start(to: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let heads = Arc::new(Mutex::new(Vec::new()));
        let told = heads.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(pass(client, to, told.clone()));
            }
        });
        Proxy { address, heads }
    }

    fn heads(&self) -> Vec<String> {
        self.heads.lock().clone()
    }
}

async fn pass(mut client: TcpStream, to: SocketAddr, told: Arc<Mutex<Vec<String>>>) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match client.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return,
        }
    }
    let text = String::from_utf8(head.clone()).unwrap();
    told.lock().push(text.clone());
    let Ok(mut server) = TcpStream::connect(to).await else { return };
    if text.starts_with("CONNECT ") {
        let _ = client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
    } else {
        let _ = server.write_all(&head).await;
    }
    let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
}

/// Returns one proxy for everything except the hosts in `exempt`.
fn all_proxy(proxy: &str, exempt: &str) -> Proxies {
    Proxies::from_variables(|name| match name {
        "all_proxy" => Some(proxy.to_owned()),
        "no_proxy" => Some(exempt.to_owned()),
        _ => None,
    })
}

fn through(proxies: Proxies, host: HostSettings, names: Arc<dyn Lookup>) -> Registries {
    let hosts = [(host_named("registry.test"), host)].into();
    let settings = UpstreamSettings { hosts, ..UpstreamSettings::default() };
    Registries::with(settings, names, proxies)
}

fn at(endpoint: &str, allow_private: bool, fake: &Fake) -> HostSettings {
    HostSettings { endpoint: endpoint.parse().ok(), allow_private, ..fake.settings() }
}

#[tokio::test]
async fn a_proxy_is_asked_for_what_may_be_asked_and_for_nothing_else() {
    let fake = Fake::start(|_| manifest("{}")).await;
    let proxy = Proxy::start(fake.address).await;
    let names = Names::of(&[
        ("public.test", &["1.1.1.1"]),
        ("private.test", &["10.0.0.1"]),
        ("metadata.test", &["169.254.169.254"]),
    ]);
    let proxies = all_proxy(&format!("http://user:word@{}", proxy.address), "direct.test,.direct.test");
    let ask = async |endpoint: &str, allow_private: bool| {
        let registries = through(proxies.clone(), at(endpoint, allow_private, &fake), names.clone());
        registries.manifest(&name("app"), &tag("1")).await
    };
    // The proxy is at a private address, where the registry may not be.
    ask("http://public.test", false).await.unwrap();
    let heads = proxy.heads();
    assert!(heads[0].starts_with("GET http://public.test/v2/app/manifests/1 "), "{heads:?}");
    assert!(heads[0].to_lowercase().contains("proxy-authorization: basic dxnlcjp3b3jk"), "{heads:?}");
    assert!(fake.seen()[0].header("authorization").is_empty());
    for (endpoint, allow_private, why) in [
        ("http://private.test", false, "private address"),
        ("http://127.0.0.1", false, "private address"),
        ("http://metadata.test", true, "blocked address"),
        ("http://unknown.test", false, "only be resolved by the proxy"),
    ] {
        let error = ask(endpoint, allow_private).await.unwrap_err();
        assert!(matches!(&error, UpstreamError::Bad(text) if text.contains(why)), "{endpoint}: {error:?}");
    }
    assert_eq!(proxy.heads().len(), 1);
    for endpoint in ["http://private.test", "http://unknown.test"] {
        ask(endpoint, true).await.unwrap();
    }
    assert_eq!(proxy.heads().len(), 3);
}

#[tokio::test]
async fn https_goes_through_a_tunnel() {
    let fake = Fake::start(|_| manifest("{}")).await;
    let proxy = Proxy::start(fake.address).await;
    let names = Names::of(&[("public.test", &["1.1.1.1"])]);
    let proxies = all_proxy(&format!("http://{}", proxy.address), "");
    let registries = through(proxies, at("https://public.test", false, &fake), names);
    // The fake registry does not speak TLS, so this fails. Only the CONNECT matters.
    let error = registries.manifest(&name("app"), &tag("1")).await.unwrap_err();
    assert!(matches!(error, UpstreamError::Unavailable { .. }), "{error:?}");
    let heads = proxy.heads();
    assert!(heads[0].starts_with("CONNECT public.test:443 "), "{heads:?}");
}

#[tokio::test]
async fn what_no_proxy_lists_is_asked_directly() {
    let fake = Fake::start(|_| manifest("{}")).await;
    let proxy = Proxy::start(fake.address).await;
    let names = Names::of(&[("direct.test", &["127.0.0.1"])]);
    let endpoint = format!("http://direct.test:{}", fake.address.port());
    let proxies = all_proxy(&format!("http://{}", proxy.address), "direct.test");
    let registries = through(proxies, at(&endpoint, true, &fake), names);
    registries.manifest(&name("app"), &tag("1")).await.unwrap();
    assert_eq!(proxy.heads(), Vec::<String>::new());
}

#[tokio::test]
async fn allow_unresolved_passes_unknown_names_to_the_proxy_but_no_private_ones() {
    let fake = Fake::start(|_| manifest("{}")).await;
    let proxy = Proxy::start(fake.address).await;
    let names = Names::of(&[("private.test", &["10.0.0.1"])]);
    for (endpoint, is_allowed) in
        [("http://unknown.test", true), ("http://private.test", false), ("http://10.0.0.1", false)]
    {
        let host = HostSettings { allow_unresolved: true, ..at(endpoint, false, &fake) };
        let registries = through(all_proxy(&proxy.address.to_string(), ""), host, names.clone());
        assert_eq!(registries.manifest(&name("app"), &tag("1")).await.is_ok(), is_allowed, "{endpoint}");
    }
    assert_eq!(proxy.heads().len(), 1);
}

#[tokio::test]
async fn a_socks_proxy_gets_the_credentials_and_the_host_name() {
    let fake = Fake::start(|_| manifest("{}")).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxies = all_proxy(&format!("socks5h://C\\bob:word@{}", listener.local_addr().unwrap()), "");
    let to = fake.address;
    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        for (expected, reply) in [
            (&b"\x05\x01\x02"[..], &b"\x05\x02"[..]),
            (b"\x01\x05C\\bob\x04word", b"\x01\x00"),
            (b"\x05\x01\x00\x03\x0cunknown.test\x00\x50", b"\x05\x00\x00\x01\0\0\0\0\0\0"),
        ] {
            let mut received = vec![0; expected.len()];
            client.read_exact(&mut received).await.unwrap();
            assert_eq!(received, expected);
            client.write_all(reply).await.unwrap();
        }
        let _ = tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(to).await.unwrap()).await;
    });
    let registries = through(proxies, at("http://unknown.test", true, &fake), Names::of(&[]));
    registries.manifest(&name("app"), &tag("1")).await.unwrap();
}

#[tokio::test]
async fn an_error_of_the_proxy_is_attributed_to_the_proxy() {
    for (code, endpoint, expected) in [
        (407, "https://unknown.test", "the proxy rejected the credentials"),
        (407, "http://unknown.test", "the proxy rejected the credentials"),
        (403, "https://unknown.test", "the proxy denied the connection"),
    ] {
        let proxy = Fake::start(move |_| super::fake::status(code)).await;
        let proxies = all_proxy(&format!("http://bob:hunter2@{}", proxy.address), "");
        let registries = through(proxies, at(endpoint, true, &proxy), Names::of(&[]));
        let why = registries.manifest(&name("app"), &tag("1")).await.unwrap_err().to_string();
        assert!(why.contains(expected) && !why.contains("hunter2"), "{endpoint}: {why}");
    }
}
