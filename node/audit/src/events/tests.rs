//! Deliveries from real trails to a receiver on loopback.

mod consumers;
mod rejections;

use std::collections::VecDeque;
use std::path::Path;

use axum::body::Bytes;
use http::request::Parts;
use http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use trow_api_admin::audit::record::kind;
use trow_raft_state::journal::Record;
use trow_raft_types::clock;

use super::*;
use crate::tests::{Node, lines, pushed, trails};

const BOUND: Duration = Duration::from_secs(30);

/// Answers with the given statuses, and then with 200.
struct Hook {
    url: String,
    requests: mpsc::UnboundedReceiver<(Parts, Bytes)>,
}

impl Hook {
    async fn start(statuses: &[u16]) -> Hook {
        trow_tls::crypto::install();
        let (send, requests) = mpsc::unbounded_channel();
        let statuses = Arc::new(Mutex::new(VecDeque::from(statuses.to_vec())));
        let answer = move |head: Parts, body: Bytes| {
            let _ = send.send((head, body));
            let status = StatusCode::from_u16(statuses.lock().pop_front().unwrap_or(200)).unwrap();
            let mut headers = HeaderMap::from_iter([(header::LOCATION, "/elsewhere".parse().unwrap())]);
            headers.extend((status == 429).then(|| (header::RETRY_AFTER, "2".parse().unwrap())));
            async move { (status, headers) }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hook/0123", listener.local_addr().unwrap());
        tokio::spawn(async { axum::serve(listener, axum::Router::new().fallback(answer)).await });
        Hook { url, requests }
    }

    fn settings(&self, secret_file: Option<&Path>) -> EventSinkSettings {
        EventSinkSettings {
            name: "hook".to_owned(),
            url: self.url.parse().unwrap(),
            types: vec![kind::PUSHED.to_owned(), kind::GAP.to_owned()],
            repos: vec!["**".to_owned().try_into().unwrap()],
            images: Default::default(),
            token_file: None,
            origin: None,
            secret_file: secret_file.map(Path::to_owned),
            send_secret: false,
            proxy: None,
            ca_file: None,
        }
    }

    fn taken(&mut self) -> Vec<(Parts, Bytes)> {
        std::iter::from_fn(|| self.requests.try_recv().ok()).collect()
    }

    fn ids(&mut self) -> Vec<String> {
        let id =
            |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap()["id"].as_str().unwrap().to_owned();
        self.taken().iter().map(|(_, body)| id(body)).collect()
    }
}

/// Delivers the entries up to `through`, with the first of `nodes` as the leader.
async fn deliver(settings: EventSinkSettings, nodes: &[Option<&Node>], through: u64) -> metrics::SinkMetrics {
    let (receiver, position, trails) =
        (&EventSink::new(settings), &Position::new(0, Events::new()), &trails(nodes));
    let meters = Metrics::default();
    let (audit, meter) = (&*nodes[0].unwrap().audit, meters.for_sink("hook"));
    let delivery = Delivery {
        receiver,
        position,
        trails,
        audit,
        meter,
        member_timeout: Duration::from_secs(1),
        can_set_aside: &|| true,
    };
    let applied = watch::channel(through).1;
    tokio::time::timeout(BOUND, delivery.run(applied)).await.unwrap();
    assert_eq!(position.passed.load(Relaxed), through);
    meters.for_sink("hook")
}

#[tokio::test]
async fn an_event_is_repeated_after_the_pause_that_is_asked_for_and_later_ones_wait() {
    let (node, mut hook, began) = (Node::new(), Hook::start(&[429]).await, Instant::now());
    node.apply(0, 3, vec![pushed(1, &["a", "b"]), pushed(3, &["c"])]);
    deliver(hook.settings(None), &[Some(&node)], 3).await;
    assert_eq!(hook.ids(), ["1.0", "1.0", "1.1", "3.0"]);
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[test]
fn pauses_double_from_a_second_to_five_minutes() {
    let pause =
        |failures, asked: Option<u64>| queue::backoff(failures, asked.map(Duration::from_secs)).as_secs();
    assert_eq!([0, 1, 2, 8, 9, u32::MAX].map(|failures| pause(failures, None)), [1, 2, 4, 256, 300, 300]);
    assert_eq!([0, 900, u64::MAX].map(|asked| pause(0, Some(asked))), [1, 900, 3600]);
    assert!(sink::parse_retry_after("Fri, 31 Dec 9999 23:59:59 GMT").is_some());
    assert_eq!(["soon", "-1", "Sun, 06 Nov 1994 08:49:37 GMT"].map(sink::parse_retry_after), [None; 3]);
}

#[tokio::test]
async fn an_event_that_fails_for_a_day_becomes_a_gap_for_the_receiver_and_in_the_trail() {
    let (node, mut hook) = (Node::new(), Hook::start(&[500]).await);
    node.apply(
        0,
        2,
        vec![Record { now: clock::now() - 24 * 3_600_000, ..pushed(1, &["a"]) }, pushed(2, &["b"])],
    );
    let meter = deliver(hook.settings(None), &[Some(&node)], 2).await;
    assert_eq!([meter.sent.get(), meter.failures.get(), meter.gaps.get()], [1, 1, 1]);
    assert_eq!(hook.ids(), ["1.0", "gap.1-1", "2.0"]);
    assert!(lines(&[&node]).await.iter().any(|line| line["subject"] == "events.hook"));
}

#[tokio::test]
async fn a_leader_gets_what_it_lacks_from_another_node_or_waits_and_then_says_so() {
    let (leader, other, mut hook) = (Node::new(), Node::new(), Hook::start(&[]).await);
    leader.push(2, 3);
    other.push(0, 3);
    deliver(hook.settings(None), &[Some(&leader), None, Some(&other)], 3).await;
    assert_eq!(hook.ids(), ["1.0", "2.0", "3.0"]);
    let began = Instant::now();
    deliver(hook.settings(None), &[Some(&leader), None], 3).await;
    assert_eq!(hook.ids(), ["gap.1-2", "3.0"]);
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn other_types_and_repositories_are_passed_over() {
    let (node, mut hook) = (Node::new(), Hook::start(&[]).await);
    node.push(0, 1);
    let other_repos =
        EventSinkSettings { repos: vec!["team".to_owned().try_into().unwrap()], ..hook.settings(None) };
    let other_types = EventSinkSettings { types: vec![kind::DELETED.to_owned()], ..hook.settings(None) };
    for settings in [other_repos, other_types] {
        deliver(settings, &[Some(&node)], 1).await;
    }
    assert!(hook.ids().is_empty());
}

#[tokio::test]
async fn a_new_secret_counts_at_once_and_the_last_one_while_its_file_is_gone() {
    let (dir, mut hook) = (tempfile::tempdir().unwrap(), Hook::start(&[]).await);
    let file = dir.path().join("secret");
    let receiver = EventSink::new(EventSinkSettings { send_secret: true, ..hook.settings(Some(&file)) });
    assert!(receiver.post("{}").await.unwrap_err().why.contains("secret cannot be read"));
    for content in [Some("one\n"), Some("two"), Some(""), None] {
        content.map_or_else(|| std::fs::remove_file(&file), |text| std::fs::write(&file, text)).unwrap();
        receiver.post("{}").await.unwrap();
    }
    let sent: Vec<_> =
        hook.taken().into_iter().map(|(head, _)| head.headers["x-webhook-secret"].clone()).collect();
    assert_eq!(sent, ["one", "two", "two", "two"]);
}

#[tokio::test]
async fn a_redirect_is_not_followed_and_no_error_has_the_path() {
    let mut hook = Hook::start(&[307]).await;
    assert!(EventSink::new(hook.settings(None)).post("{}").await.unwrap_err().why.contains("307"));
    assert_eq!(hook.taken().len(), 1);
    let url = format!("{}?secret=0123", hook.url.replace("http:", "https:")).parse().unwrap();
    let no_tls = EventSinkSettings { url, ..hook.settings(None) };
    let said = format!("{no_tls:?} {:?}", EventSink::new(no_tls.clone()).post("{}").await.unwrap_err());
    assert!(!said.contains("/hook") && !said.contains("secret=0123"), "{said}");
}

#[tokio::test]
async fn a_receiver_with_a_private_certificate_is_trusted_by_ca_file_alone() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let (hook, dir) = (Hook::start(&[]).await, tempfile::tempdir().unwrap());
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = rustls::pki_types::PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(trow_tls::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = tokio_rustls::TlsAcceptor::from(Arc::new(
        tls.with_single_cert(vec![own.cert.der().clone()], key).unwrap(),
    ));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap()).parse().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let Ok(mut stream) = tls.accept(tcp).await else { continue };
            while stream.read_u8().await.is_ok_and(|byte| byte != b'}') {}
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            stream.shutdown().await.unwrap();
        }
    });
    let file = dir.path().join("ca.crt");
    let receiver =
        EventSink::new(EventSinkSettings { url, ca_file: Some(file.clone()), ..hook.settings(None) });
    for (named, is_trusted) in [(other, false), (own, true)] {
        std::fs::write(&file, named.cert.pem()).unwrap();
        assert_eq!(receiver.post("{}").await.is_ok(), is_trusted);
    }
}
