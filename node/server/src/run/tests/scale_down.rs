//! Scale-downs during a push, and one that runs out of time.

use futures::{StreamExt as _, stream};
use tokio::sync::oneshot;
use trow_raft_types::Digest;

use super::*;

const HALF: &[u8] = &[7; 100_000];
/// Several times as long as the drain of an empty node takes.
const EMPTY_DRAIN: Duration = Duration::from_secs(10);

/// A blob push that has sent half of its data.
struct OpenPush {
    resume: oneshot::Sender<()>,
    patch: JoinHandle<reqwest::Result<reqwest::Response>>,
}

impl OpenPush {
    /// Starts an upload that `coordinator` coordinates, and sends its data through `entry`.
    async fn start(dir: &Path, coordinator: &Place, entry: &Place) -> OpenPush {
        let post = client().post(format!("http://{}/v2/app/blobs/uploads/", coordinator.client));
        let started = post.basic_auth("admin", Some(token(dir))).send().await.unwrap();
        let (resume, resumed) = oneshot::channel();
        let body = stream::iter([Ok(HALF)]).chain(stream::once(async { resumed.await.map(|()| HALF) }));
        let patch = client().patch(upload_url(started, entry).await).basic_auth("admin", Some(token(dir)));
        let patch = tokio::spawn(patch.body(reqwest::Body::wrap_stream(body)).send());
        eventually("the coordinator receives the data", async || {
            let metrics = client().get(format!("http://{}/metrics", coordinator.ops)).send().await.unwrap();
            metrics.text().await.unwrap().contains(&format!("\ntrow_upload_bytes {}\n", HALF.len()))
        })
        .await;
        OpenPush { resume, patch }
    }

    /// Sends the rest, and completes the upload through `entry`.
    async fn finish(self, dir: &Path, entry: &Place) {
        self.resume.send(()).unwrap();
        let url = upload_url(self.patch.await.unwrap().unwrap(), entry).await;
        let put = client().put(format!("{url}&digest={}", Digest::sha256(&HALF.repeat(2))));
        let response = put.basic_auth("admin", Some(token(dir))).send().await.unwrap();
        assert_eq!(response.status(), 201, "{:?}", response.text().await);
    }
}

async fn upload_url(response: reqwest::Response, entry: &Place) -> String {
    assert_eq!(response.status(), 202, "{:?}", response.text().await);
    format!("http://{}{}", entry.client, response.headers()["location"].to_str().unwrap())
}

/// Waits until the cluster is settled. Unlike a healthy status, that does not depend on the host's free disk space.
async fn until_settled(dir: &Path, place: &Place) {
    eventually("it is settled", async || {
        let request = client().get(format!("http://{}/-/trow/v1/health?for=settled", place.client));
        let response = request.bearer_auth(token(dir)).send().await.unwrap();
        response.json::<Value>().await.unwrap()["met"] == true
    })
    .await;
}

/// Starts three Pods with the chart's shutdown timeout.
async fn three_pods(api: &FakeApi, dir: &Path, grace_period: Duration) -> (Vec<Place>, [Pod; 3]) {
    let mut places = places(3);
    for place in &mut places {
        place.settings = &[("SERVER_SHUTDOWN_TIMEOUT", "10m")];
        place.grace_period = grace_period;
    }
    api.scale(0, 3);
    let pods = [0, 1, 2].map(|ordinal| Pod::start(api, dir, &places, ordinal));
    for place in &places {
        eventually("all are ready", async || is_ready(place).await).await;
    }
    until_settled(dir, &places[0]).await;
    (places, pods)
}

/// Scales the third Pod away during an upload that it coordinates, and whose data the Pod `entry` receives.
async fn scale_down_during_a_push(entry: usize) {
    let (api, dir) = (FakeApi::start().await, tempfile::tempdir().unwrap());
    let dir = dir.path();
    let (places, [_first, _second, third]) = three_pods(&api, dir, LIMIT * 2).await;
    let push = OpenPush::start(dir, &places[2], &places[entry]).await;

    api.scale(0, 2);
    let stopped = tokio::spawn(third.stop());
    let has_left = || eventually("the third has left", async || members(dir, &places[0]).await.len() == 2);
    // The push must outlast a drain that starts immediately.
    let _ = tokio::time::timeout(EMPTY_DRAIN, has_left()).await;
    push.finish(dir, &places[0]).await;
    stopped.await.unwrap();
    has_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_to_a_departing_node_completes() {
    scale_down_during_a_push(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_is_forwarded_to_a_departing_node_completes() {
    scale_down_during_a_push(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_push_does_not_prevent_the_drain() {
    let (api, dir) = (FakeApi::start().await, tempfile::tempdir().unwrap());
    let dir = dir.path();
    let (places, [_first, _second, third]) = three_pods(&api, dir, Duration::from_secs(90)).await;
    let push = OpenPush::start(dir, &places[2], &places[2]).await;

    api.scale(0, 2);
    let stopped = tokio::spawn(third.stop());
    eventually("the third is draining or has left", async || {
        let members = members(dir, &places[0]).await;
        members.len() == 2 || members.iter().any(|(_, state)| state == "draining")
    })
    .await;
    assert!(!push.patch.is_finished(), "the drain started only after the push had ended");
    drop(push);
    stopped.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_departed_node_with_the_only_replicas_stays_a_member_and_its_volume_is_asked_for() {
    let (api, dir, mut places) = (FakeApi::start().await, tempfile::tempdir().unwrap(), places(3));
    let dir = dir.path();
    for place in &mut places {
        place.settings = &[("REPLICATION_FACTOR", "1"), ("REPAIR_RATE", "1KiB/s")];
        place.grace_period = Duration::ZERO;
    }
    api.scale(0, 3);
    let [_first, _second, third] = [0, 1, 2].map(|ordinal| Pod::start(&api, dir, &places, ordinal));
    eventually("it is ready", async || is_ready(&places[0]).await).await;
    until_settled(dir, &places[0]).await;
    let blobs: Vec<Vec<u8>> = (0..30).map(|byte| vec![byte; 100_000]).collect();
    let url = |ordinal: usize, path: &str| format!("http://{}/v2/app/blobs/{path}", places[ordinal].client);
    // A node that has not heard from its peers yet stores their blobs itself, which could leave the third without any.
    eventually("the third is ready", async || is_ready(&places[2]).await).await;
    for blob in &blobs {
        let push =
            client().post(url(2, &format!("uploads/?digest={}", Digest::sha256(blob)))).body(blob.clone());
        assert_eq!(push.basic_auth("admin", Some(token(dir))).send().await.unwrap().status(), 201);
    }

    api.scale(0, 2);
    third.stop().await;
    let events = format!("{:?}", api.changes("/apis/events.k8s.io/v1/namespaces/apps/events"));
    assert!(events.contains("DrainIncomplete"), "{events}");
    eventually("repair.grace has passed", async || {
        status(dir, &places[0]).await["members"][2]["silent_ms"].as_u64() > Some(7000)
    })
    .await;
    let status = status(dir, &places[0]).await;
    let verdict = status["verdict"].to_string();
    assert!(status["verdict"]["severity"] == "degraded" && status["blobs"]["lost"] == 0, "{status}");
    assert!(verdict.contains("keep the volume of trow-2") && verdict.contains("--replicas=3"), "{verdict}");

    api.scale(0, 3);
    let _third = Pod::start(&api, dir, &places, 2);
    for blob in &blobs {
        eventually("the blob is served", async || {
            let pull = client().get(url(0, &Digest::sha256(blob).to_string()));
            let response = pull.basic_auth("admin", Some(token(dir))).send().await.unwrap();
            response.bytes().await.is_ok_and(|bytes| bytes == *blob)
        })
        .await;
    }
}
