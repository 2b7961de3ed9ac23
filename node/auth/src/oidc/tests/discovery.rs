//! What `trow access set` says of an issuer on loopback.

use reqwest::Url;
use rustls_pki_types::PrivateKeyDer;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

const DISCOVERY: &str = "/.well-known/openid-configuration";

/// By path: the status with any further headers, and the body.
type Pages = Arc<Mutex<HashMap<String, (String, String)>>>;

struct Server {
    url: String,
    pages: Pages,
    signer: Signer,
    node: OidcVerifier,
    _dir: TempDir,
}

impl Server {
    async fn start(tls: Option<TlsAcceptor>) -> Server {
        trow_tls::crypto::install();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url =
            format!("http{}://{}", if tls.is_some() { "s" } else { "" }, listener.local_addr().unwrap());
        let (pages, dir) = (Pages::default(), TempDir::new().unwrap());
        let served = pages.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                match &tls {
                    None => answer(stream, &served).await,
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => answer(stream, &served).await,
                        Err(_) => continue,
                    },
                }
            }
        });
        let server = Server {
            url,
            pages,
            signer: Signer::new("k"),
            node: OidcVerifier::new(dir.path(), None),
            _dir: dir,
        };
        server.answer_well();
        server
    }

    fn answer_well(&self) {
        self.put(DISCOVERY, "200 OK", &self.discovery(json!({})));
        self.put("/keys", "200 OK", &self.signer.set());
    }

    fn discovery(&self, changes: Value) -> String {
        changed(json!({ "issuer": self.url, "jwks_uri": format!("{}/keys", self.url) }), changes).to_string()
    }

    fn put(&self, path: &str, status: &str, body: &str) {
        self.pages.lock().insert(path.to_owned(), (status.to_owned(), body.to_owned()));
    }

    async fn said(&self, issuer: &OidcProvider) -> String {
        match self.node.check(issuer).await {
            Some(ProviderProblem::Error(why)) => format!("mistake: {why}"),
            Some(ProviderProblem::Warning(why)) => format!("warning: {why}"),
            None => "fine".to_owned(),
        }
    }

    async fn believes(&self, issuer: &OidcProvider) -> bool {
        let token = self.signer.token(json!({ "iss": issuer.url }));
        self.node.verify(std::slice::from_ref(issuer), &token).await.is_ok()
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, pages: &Pages) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.is_ok_and(|read| read > 2) {}
    let page = pages.lock().get(head.split(' ').nth(1).unwrap_or_default()).cloned();
    let (status, body) = page.unwrap_or(("404 Not Found".to_owned(), String::new()));
    let reply =
        format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let _ = stream.write_all(reply.as_bytes()).await;
    let _ = stream.shutdown().await;
}

#[tokio::test]
async fn a_wrong_answer_is_a_mistake_that_names_the_url_unless_the_issuer_has_worked_before() {
    let server = Server::start(None).await;
    let (entry, url) = (issuer(Some(&server.url), None), &server.url);
    let table = [
        (DISCOVERY, "200 OK", "\n<!DOCTYPE html>".to_owned(), "mistake", "returned HTML"),
        (DISCOVERY, "200 OK", "{}".to_owned(), "mistake", "did not return JSON with issuer"),
        (DISCOVERY, "404 Not Found", String::new(), "mistake", "returned 404"),
        (DISCOVERY, "502 Bad Gateway", "<html>".to_owned(), "warning", "returned 502"),
        (DISCOVERY, "429 Too Many Requests", String::new(), "warning", "returned 429"),
        (DISCOVERY, "200 OK", server.discovery(json!({ "issuer": "a\nb" })), "mistake", "issuer \"ab\""),
        (DISCOVERY, "200 OK", server.discovery(json!({ "jwks_uri": "keys" })), "mistake", "jwks_uri"),
        ("/keys", "302 Found\r\nLocation: /keys", String::new(), "mistake", "returned 302"),
        ("/keys", "200 OK", "<html>".to_owned(), "mistake", "/keys returned HTML"),
        ("/keys", "200 OK", "rubbish".to_owned(), "mistake", "/keys is not a JSON Web Key Set"),
        ("/keys", "200 OK", r#"{"keys":[]}"#.to_owned(), "mistake", "/keys has no supported signing key"),
        ("/keys", "200 OK", " ".repeat(1 << 20), "mistake", "more than 512 KiB"),
    ];
    for has_worked in [false, true] {
        for (path, status, body, kind, words) in &table {
            server.put(path, status, body);
            let said = server.said(&entry).await;
            let is_right = said.starts_with(if has_worked { "warning" } else { kind });
            assert!(is_right && said.contains(url) && said.contains(words) && !said.contains('\n'), "{said}");
            server.answer_well();
        }
        assert!(server.believes(&entry).await);
    }
}

#[tokio::test]
async fn an_issuer_may_end_in_a_slash_and_redirect() {
    let server = Server::start(None).await;
    let url = format!("{}/", server.url);
    server.put(DISCOVERY, "301 Moved Permanently\r\nLocation: /moved", "");
    server.put("/moved", "200 OK", &server.discovery(json!({ "issuer": url })));
    assert!(server.believes(&issuer(Some(&url), None)).await);
}

#[tokio::test]
async fn a_private_issuer_is_believed_with_its_ca_alone() {
    trow_tls::crypto::install();
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(trow_tls::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = tls.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
    let server = Server::start(Some(Arc::new(tls).into())).await;
    let with = |ca: Option<String>| OidcProvider { ca, ..issuer(Some(&server.url), None) };
    assert_eq!(server.said(&with(Some(own.cert.pem()))).await, "fine");
    assert!(server.believes(&with(Some(own.cert.pem()))).await);
    for entry in [with(None), with(Some(other.cert.pem()))] {
        let said = server.said(&entry).await;
        assert!(said.starts_with("warning") && said.contains("set the issuer's `ca`"), "{said}");
        assert!(!server.believes(&entry).await);
    }
    for ca in ["ca.crt".to_owned(), own.signing_key.serialize_pem(), own.cert.pem().replace("MII", "MIJ")] {
        assert!(server.said(&with(Some(ca))).await.starts_with("mistake: ca is not a certificate"));
    }
}

#[tokio::test]
async fn with_keys_in_the_document_the_issuer_is_not_asked() {
    let server = Server::start(None).await;
    server.pages.lock().clear();
    let with = |keys: &str| issuer(Some(&server.url), Some(keys.to_owned()));
    assert_eq!(server.said(&with(&server.signer.set())).await, "fine");
    assert!(server.believes(&with(&server.signer.set())).await);
    assert!(server.said(&with("jwks.json")).await.starts_with("mistake: keys is not a JSON Web Key Set"));
}

#[test]
fn keys_come_without_tls_only_from_this_machine_and_for_an_issuer_on_it() {
    for (url, of_local, of_remote) in [
        ("https://keys.invalid/a?b=c", true, true),
        ("http://127.0.0.1:1/", true, false),
        ("http://[::1]/", true, false),
        ("http://localhost/", true, false),
        ("http://localhost.invalid/", false, false),
        ("https://user:password@keys.invalid/", false, false),
        ("file:///keys", false, false),
    ] {
        let url = Url::parse(url).unwrap();
        assert_eq!((fetch::is_safe(&url, true), fetch::is_safe(&url, false)), (of_local, of_remote), "{url}");
    }
}
