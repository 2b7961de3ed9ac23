//! A node that made keys of its own while the Secret of a living cluster was gone.

use trow_cluster::directory;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_cluster_follows_the_keys_of_one_that_lives() {
    let (api, dir, places) = (FakeApi::start().await, tempfile::tempdir().unwrap(), places(2));
    let dir = dir.path();
    api.scale(0, 1);
    let first = Pod::start(&api, dir, &places, 0);
    eventually("the first is ready", async || is_ready(&places[0]).await).await;

    let (theirs, _) = config(dir, &places, 1);
    directory::create(&theirs.cluster.dir).unwrap();
    api.scale(0, 2);
    let second = Pod::start(&api, dir, &places, 1);
    let ended = tokio::time::timeout(LIMIT, second.ended).await.expect("it notices").unwrap().unwrap();
    assert!(matches!(ended, ExitReason::KeysChanged));
    end::discard_keys(&theirs).unwrap();

    let second = Pod::start(&api, dir, &places, 1);
    eventually("the second joins", async || members(dir, &places[0]).await.len() == 2).await;
    eventually("the second is ready", async || is_ready(&places[1]).await).await;
    second.stop().await;
    first.stop().await;
}
