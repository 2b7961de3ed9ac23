//! Removing and draining a node loses no image and no push, and a node never returns as an empty registry.

use std::time::Duration;

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use trow_raft_types::Digest;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_the_last_replicas_is_not_removed_while_it_is_down_and_drained_while_it_runs() {
    scenario("remove-last-replicas", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(3).config("replication.factor = 1")).await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        let mut images = Vec::new();
        for number in 0..16 {
            images.push(fixture.push("shop", &format!("v{number}")).await?);
        }
        fixture.cluster.settled(WAIT_LIMIT).await?;
        fixture.cluster.nodes[2].kill();
        let is_listed =
            async || fixture.expect_output(1, "cluster remove n3", "images: shop:v").await.map(|()| true);
        until("the images are listed", WAIT_LIMIT, is_listed).await?;

        fixture.cluster.start_all().await?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        fixture.expect_output(0, "cluster remove n3", "n3 was removed").await?;
        let exit = fixture.cluster.nodes[2].wait(WAIT_LIMIT)?;
        ensure!(exit.is_some_and(|status| status.success()), "{exit:?}");
        fixture.nodes.truncate(2);
        for (number, image) in images.iter().enumerate() {
            fixture.pulls("shop", &format!("v{number}"), image).await?;
        }
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_waits_for_an_open_push() {
    scenario("drain-open-push", LIMIT, async {
        let fixture = TestCluster::start(Plan::of(3)).await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        let (address, digest) = (&fixture.cluster.nodes[2].client, Digest::sha256(b"ab"));
        let mut push = tokio::net::TcpStream::connect(address).await?;
        let head = format!(
            "POST /v2/shop/blobs/uploads/?digest={digest} HTTP/1.1\r\nHost: {address}\r\nContent-Length: 2"
        );
        push.write_all(format!("{head}\r\n\r\na").as_bytes()).await?;

        let is_closed = async || Ok(tokio::net::TcpStream::connect(address).await.is_err());
        fixture.expect_exit(1, "cluster drain n3 --timeout 1ms").await?;
        until("n3 takes no new connections", WAIT_LIMIT, is_closed).await?;
        fixture.expect_output(1, "cluster drain n3 --timeout 3s", "finishing open requests").await?;

        push.write_all(b"b").await?;
        let mut status = [0; 12];
        push.read_exact(&mut status).await?;
        ensure!(&status == b"HTTP/1.1 201", "{}", String::from_utf8_lossy(&status));
        let has_left = async || Ok(!fixture.expect_exit(0, "cluster status").await?.contains("n3"));
        until("n3 has left", WAIT_LIMIT, has_left).await?;
        chaos_tests::audit::blob(&fixture.nodes[0], "shop", &digest).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_started_to_rejoin_during_its_drain_finishes_it_and_joins_again() {
    scenario("drain-resumed", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(3).config("replication.factor = 1")).await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        let mut images = Vec::new();
        for number in 0..16 {
            images.push(fixture.push("shop", &format!("v{number}")).await?);
        }
        let n3 = async |fixture: &TestCluster| {
            let status = fixture.json("cluster status").await?;
            let mut members = status["members"].as_array().into_iter().flatten();
            anyhow::Ok(members.find(|member| member["name"] == "n3").cloned().unwrap_or_default())
        };
        let before = n3(&fixture).await?;
        fixture.cluster.settled(WAIT_LIMIT).await?;
        // The drain cannot finish without the node, which has the only replicas.
        fixture.cluster.nodes[2].kill();
        fixture.cluster.leader(WAIT_LIMIT).await?;
        fixture.expect_exit(1, "cluster drain n3 --timeout 1s").await?;
        ensure!(n3(&fixture).await?["state"] == "draining");

        fixture.cluster.nodes[2].command.push("--rejoin".to_owned());
        fixture.cluster.nodes[2].start()?;
        let has_rejoined =
            async || n3(&fixture).await.map(|now| now["state"] == "up" && now["id"] != before["id"]);
        until("n3 is a new member", WAIT_LIMIT * 2, has_rejoined).await?;
        fixture.cluster.healthy(WAIT_LIMIT).await?;
        for (number, image) in images.iter().enumerate() {
            fixture.pulls("shop", &format!("v{number}"), image).await?;
        }
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_supplied_cluster_directory_does_not_bootstrap_on_an_empty_disk() {
    scenario("supplied-directory", LIMIT, async {
        let mut fixture = TestCluster::start(Plan::of(1)).await?;
        let node = &mut fixture.cluster.nodes[0];
        node.kill();
        for flag in ["--join", "--bootstrap-expect"] {
            while let Some(position) = node.command.iter().position(|word| word == flag) {
                node.command.drain(position..position + 2);
            }
        }
        node.start()?;
        node.ready(WAIT_LIMIT).await?;

        node.kill();
        std::fs::remove_dir_all(&node.data_dir)?;
        node.start()?;
        let is_waiting =
            async || Ok(std::fs::read_to_string(&node.log)?.contains("create an empty cluster with"));
        until("the node says what it waits for", WAIT_LIMIT, is_waiting).await?;
        ensure!(node.ready(Duration::ZERO).await.is_err());
        fixture.done()
    })
    .await;
}
