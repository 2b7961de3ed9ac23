//! A scale-down that runs out of time.

use trow_raft_types::Digest;

use super::*;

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
    eventually("it is healthy", async || status(dir, &places[0]).await["verdict"]["severity"] == "healthy")
        .await;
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
