//! A Pod is stopped while another one is down.

use super::*;

async fn until_delayed(place: &Place) {
    eventually("it delays its stop", async || {
        let metrics = client().get(format!("http://{}/metrics", place.ops)).send().await.unwrap();
        metrics.text().await.unwrap().contains("stop_delayed")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_essential_pod_stops_once_the_other_is_back_or_all_are_scaled_to_zero() {
    let (api, dir, places) = (FakeApi::start().await, tempfile::tempdir().unwrap(), places(3));
    let dir = dir.path();
    api.scale(0, 3);
    let [first, second, third] = [0, 1, 2].map(|ordinal| Pod::start(&api, dir, &places, ordinal));
    for place in &places {
        eventually("all are ready", async || is_ready(place).await).await;
    }
    first.stop().await;
    let stopping = tokio::spawn(third.stop());
    until_delayed(&places[2]).await;
    let write = client().put(format!("http://{}/-/trow/v1/policy", places[1].client));
    let written = write.bearer_auth(token(dir)).body("version: 1\ndefault: allow\n").send().await.unwrap();
    assert!(written.status() == 200 && !stopping.is_finished());
    let first = Pod::start(&api, dir, &places, 0);
    stopping.await.unwrap();

    let stopping = tokio::spawn(second.stop());
    until_delayed(&places[1]).await;
    api.scale(0, 0);
    stopping.await.unwrap();
    first.stop().await;
}
