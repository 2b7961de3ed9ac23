//! Real nodes in one process, as the Pods of a StatefulSet, with a small Kubernetes API on loopback.

mod declaration;
mod image_policy;
mod keep_quorum;
mod other_keys;
mod scale_down;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use trow_kubernetes::testing::{FakeApi, client};

use super::*;

const WEBHOOK: &str =
    "validating: [{ name: pods.trow.io, failurePolicy: Fail, clientConfig: { service: { name: trow } } }]";
const LIMIT: Duration = Duration::from_secs(180);
const SECRET: &str = "/api/v1/namespaces/apps/secrets/trow-cluster";
const BUDGET: &str = "/apis/policy/v1/namespaces/apps/poddisruptionbudgets/trow";
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/trow.apps";

/// The addresses and settings of one Pod.
struct Place {
    name: String,
    client: SocketAddr,
    peer: SocketAddr,
    ops: SocketAddr,
    webhook: SocketAddr,
    /// Further variables, without `TROW_`.
    settings: &'static [(&'static str, &'static str)],
    grace_period: Duration,
    /// Keeps other tests from taking the four ports.
    _reserved: [TcpSocket; 4],
}

fn places(count: usize) -> Vec<Place> {
    let place = |at| {
        let reserved = std::array::from_fn(|_| reserve_port());
        let [client, peer, ops, webhook] = reserved.each_ref().map(|socket| socket.local_addr().unwrap());
        Place {
            name: format!("trow-{at}"),
            client,
            peer,
            ops,
            webhook,
            settings: &[],
            grace_period: LIMIT * 2,
            _reserved: reserved,
        }
    };
    (0..count).map(place).collect()
}

/// Binds a free port without listening. Linux then assigns it to no other test, but a node can still bind it.
fn reserve_port() -> TcpSocket {
    super::ports::reserve(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap()
}

fn config(dir: &Path, places: &[Place], ordinal: usize) -> (Config, Sources) {
    let place = &places[ordinal];
    let peers: Vec<String> = places.iter().map(|place| place.peer.to_string()).collect();
    let env = [
        ("DATA_DIR", dir.join(&place.name).display().to_string()),
        ("SERVER_LISTEN", place.client.to_string()),
        ("OPS_LISTEN", place.ops.to_string()),
        ("WEBHOOK_LISTEN", place.webhook.to_string()),
        ("CLUSTER_NAME", place.name.clone()),
        ("CLUSTER_PEER_LISTEN", place.peer.to_string()),
        ("CLUSTER_JOIN", peers.join(",")),
        ("REPAIR_GRACE", "5s".to_owned()),
        ("KUBERNETES_SET", "trow".to_owned()),
        ("KUBERNETES_POD", place.name.clone()),
        ("KUBERNETES_WEBHOOKS", dir.join("webhooks.yaml").display().to_string()),
    ];
    let env = env.into_iter().chain(place.settings.iter().map(|(key, value)| (*key, (*value).to_owned())));
    let env: BTreeMap<_, _> = env.map(|(key, value)| (format!("TROW_{key}"), value)).collect();
    let sources = Sources { env, ..Sources::default() };
    std::fs::write(dir.join("webhooks.yaml"), WEBHOOK).unwrap();
    (Config::load(sources.clone()).unwrap(), sources)
}

/// A running Pod.
struct Pod {
    stop: mpsc::Sender<()>,
    ended: JoinHandle<anyhow::Result<ExitReason>>,
}

impl Pod {
    fn start(api: &FakeApi, dir: &Path, places: &[Place], ordinal: usize) -> Pod {
        let (config, sources) = config(dir, places, ordinal);
        let mut kubernetes = Kubernetes::of_fake(api, i32::try_from(ordinal).unwrap());
        kubernetes.grace_period = places[ordinal].grace_period;
        let (stop, signals) = mpsc::channel(1);
        let ended = tokio::spawn(async move {
            let data = Arc::new(DataDir::open(&config.data_dir)?);
            run_once(&config, &sources, data, Planted::NONE, Signals::for_test(signals), Some(&kubernetes))
                .await
                .inspect_err(|error| eprintln!("{} exited: {error:#}", config.cluster.name))
        });
        Pod { stop, ended }
    }

    async fn stop(self) {
        self.stop.send(()).await.unwrap();
        let ended = tokio::time::timeout(LIMIT, self.ended).await.expect("it does not stop").unwrap();
        assert!(matches!(ended, Ok(ExitReason::Stopped)), "{:?}", ended.err());
    }
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + LIMIT;
    while !holds().await {
        assert!(Instant::now() < end, "{what}: not within {LIMIT:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the cluster status, or null if the node does not respond.
async fn status(dir: &Path, place: &Place) -> Value {
    let asked = client().get(format!("http://{}/-/trow/v1/status", place.client));
    let Ok(answer) = asked.bearer_auth(token(dir)).send().await else { return Value::Null };
    answer.json().await.unwrap_or_default()
}

/// Names and states of the members, as a node tells an administrator.
async fn members(dir: &Path, place: &Place) -> Vec<(String, String)> {
    let status = status(dir, place).await;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rows = status["members"].as_array().cloned().unwrap_or_default();
    rows.iter().map(|row| (text(&row["name"]), text(&row["state"]))).collect()
}

fn token(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("trow-0/cluster/admin.token")).unwrap().trim().to_owned()
}

async fn is_ready(place: &Place) -> bool {
    client()
        .get(format!("http://{}/readyz", place.ops))
        .send()
        .await
        .is_ok_and(|answer| answer.status() == 200)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_found_a_cluster_and_those_that_are_scaled_away_leave_it() {
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
    let (api, dir, places) = (FakeApi::start().await, tempfile::tempdir().unwrap(), places(3));
    let dir = dir.path();
    api.scale(0, 3);
    api.put(BUDGET, json!({ "metadata": { "name": "trow" }, "spec": {} }));
    api.put(WEBHOOKS, json!({ "metadata": { "name": "trow.apps" } }));
    let mut pods: Vec<Pod> = (0..3).map(|ordinal| Pod::start(&api, dir, &places, ordinal)).collect();
    for place in &places {
        eventually("all are ready", async || is_ready(place).await).await;
    }
    let birth = api.object(SECRET).unwrap()["data"]["birth"].as_str().map(str::to_owned);
    assert!(birth.is_some(), "the cluster's birth is noted");
    eventually("one may be evicted", async || api.object(BUDGET).unwrap()["spec"]["maxUnavailable"] == 1)
        .await;

    let files = api.object(SECRET).unwrap()["data"].clone();
    api.delete(SECRET);
    eventually("the Secret is put back", async || api.object(SECRET).is_some()).await;
    assert!(api.object(SECRET).unwrap()["data"] == files, "with other keys");

    // A policy opens the webhook.
    assert_eq!(api.changes(WEBHOOKS), [], "no policy, no webhook");
    let policy = client().put(format!("http://{}/-/trow/v1/policy", places[0].client));
    let set = policy.bearer_auth(token(dir)).body("version: 1\ndefault: allow\n").send().await.unwrap();
    assert_eq!(set.status(), 200);
    let registered = || api.object(WEBHOOKS).unwrap()["webhooks"].as_array().cloned().unwrap_or_default();
    eventually("the webhook is registered", async || registered().len() == 1).await;
    assert!(registered()[0]["clientConfig"]["caBundle"].as_str().is_some_and(|ca| ca.len() > 100));

    // The third is scaled away while it cannot ask: it stops as for a restart, and the others finish it.
    api.refuse_all(Some(403));
    pods.pop().unwrap().stop().await;
    assert_eq!(members(dir, &places[0]).await.len(), 3);
    api.refuse_all(None);
    api.scale(0, 2);
    eventually("the third has left", async || members(dir, &places[0]).await.len() == 2).await;

    // The second is scaled away and can ask: it leaves before it ends.
    api.scale(0, 1);
    pods.pop().unwrap().stop().await;
    eventually("one is left", async || {
        members(dir, &places[0]).await == [("trow-0".to_owned(), "up".to_owned())]
    })
    .await;
    assert!(!api.changes("/apis/events.k8s.io/v1/namespaces/apps/events").is_empty());

    // All are to stop: nobody would answer the webhook.
    api.scale(0, 0);
    eventually("the webhook is gone", async || registered().is_empty()).await;
    pods.pop().unwrap().stop().await;
    assert_eq!(api.object(SECRET).unwrap()["data"]["birth"].as_str().map(str::to_owned), birth);
}
