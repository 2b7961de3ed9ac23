//! Images arrive at a secondary, which accepts no others.

use anyhow::ensure;
use chaos_tests::fault_proxy::Fault;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::require::size;
use chaos_tests::scan::{Artifact, finding, submit};
use chaos_tests::test_cluster::LIMIT;
use chaos_tests::upstream::Upstream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Method;

use super::sites::{Network, Site, caught_up_to, done};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_arrives_while_the_leader_of_each_site_is_killed() {
    scenario("secondary-copy", size(LIMIT, LIMIT * 5), async {
        let (_network, [mut paris, mut berlin]) = Network::with_sites([3, 3], "").await?;
        let (repos, tags) = size((10, 4), (50, 10));
        let names =
            (0..repos * tags).map(|number| (format!("team/app{}", number % repos), format!("v{number}")));
        let pushes = stream::iter(names)
            .map(async |(repo, tag)| anyhow::Ok((paris.push_signed(&repo, &tag).await?, repo)));
        let pushed: Vec<_> = pushes.buffer_unordered(6).try_collect().await?;
        let untagged = Image::random(&[3_000_000]);
        ensure!(
            untagged.push(&paris.nodes[0], "by/digest", &untagged.digest.to_string()).await?.status == 201
        );

        // These hold the copy up until both leaders were killed.
        paris.link.inject(Fault::Status(503), "team/app1/blobs", usize::MAX);
        berlin.set_secondary("follow", "max_lag: 5s").await?;
        berlin.expect_exit(0, "replication approve follow").await?;
        berlin.until_status("follow", |rule| rule["copied_manifests"].as_u64() > Some(10)).await?;
        berlin.kill_leader().await?;
        paris.kill_leader().await?;
        ensure!(
            caught_up_to(&berlin.status("follow").await?).is_none(),
            "it has caught up without team/app1"
        );
        berlin.expect_output(1, "replication verify follow", "team/app1:v1").await?;
        paris.link.heal();
        berlin.catch_up("follow").await?;

        berlin.expect_output(0, "replication verify follow", "Everything has arrived").await?;
        berlin.equals(&paris).await?;
        berlin.pulls("by/digest", &untagged.digest.to_string(), &untagged).await?;
        for ((_, parts), repo) in pushed.iter().step_by(7) {
            for part in parts {
                berlin.pulls(repo, &part.digest.to_string(), part).await?;
            }
        }
        let order = async |site: &Site| {
            anyhow::Ok(site.get("replication/inventory/repository?repo=team/app2").await?["items"].take())
        };
        ensure!(order(&berlin).await? == order(&paris).await?, "the push order differs");
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_waits_for_the_attachments_that_the_primary_lists_and_so_does_the_lag() {
    scenario("secondary-attachments", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        berlin.follow("").await?;
        for part in 0..4 {
            paris.link.cut();
            let (tag, before) = (format!("v{part}"), trow_raft_types::clock::now());
            let (_, parts) = paris.push_signed("app", &tag).await?;
            paris.link.heal();
            paris.link.inject(Fault::Status(404), &format!("manifests/{}", parts[part].digest), usize::MAX);
            let has_failed =
                |rule: &serde_json::Value| rule["failures"].to_string().contains(&format!("app:{tag}"));
            let status = berlin.until_status("follow", has_failed).await?;
            ensure!(caught_up_to(&status) <= Some(before), "{status}");
            berlin.lacks("app", &tag).await?;
            paris.link.heal();
            berlin.catch_up("follow").await?;
            berlin.equals(&paris).await?;
        }
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secondary_rejects_changes_of_its_images_but_caches_scans_and_purges() {
    scenario("secondary-read-only", LIMIT, async {
        let upstream = Upstream::start().await?;
        let (_network, [paris, berlin]) = Network::with_sites(
            [1, 1],
            &format!("scan.enabled = true\n{}", upstream.settings("example.test")),
        )
        .await?;
        let (image, leaked) = (paris.push("app", "v1").await?, paris.push("app", "leaked").await?);
        let scanned = Artifact::image(&[])?;
        scanned.push(&paris.nodes[0], "scanned", "v1").await?;
        berlin.follow("").await?;
        let node = &berlin.nodes[0];
        for response in [
            node.start_upload("app").await?,
            node.put_manifest("app", "v2", MANIFEST, image.manifest.clone()).await?,
            node.send("DELETE", node.request(Method::DELETE, "/v2/app/manifests/v1")).await?,
        ] {
            ensure!(
                response.status == 405 && response.to_string().contains("secondary of paris (paris.test)"),
                "{response}"
            );
        }
        for command in [
            "delete app:v1",
            "delete app:v1 --dry-run",
            "tag add app:v1 app:v3",
            "robot create ci --expires 1d",
        ] {
            berlin.expect_output(1, command, "read-only secondary of paris").await?;
        }
        for kind in ["access", "retention"] {
            ensure!(berlin.set_policy(1, kind, "rules: []").await?.contains("read-only secondary"));
        }
        ensure!(berlin.set_policy(1, "replication", "").await?.contains("trow replication promote follow"));

        let cached = Image::random(&[100]);
        upstream.add("base", "v1", &cached);
        berlin.pulls("f/example.test/base", "v1", &cached).await?;
        submit(node, ("scanned", scanned.digest), &[finding("CVE-A", "high", "title")], 1).await?;
        berlin.expect_output(0, "scan image scanned:v1", "CVE-A").await?;
        berlin.expect_output(1, "delete app:leaked --purge", "purge app@DIGEST").await?;
        berlin.expect_exit(0, &format!("delete app@{} --purge", leaked.digest)).await?;
        let status = berlin.catch_up("follow").await?;
        ensure!(status["warnings"].to_string().contains("has purged"), "{status}");
        berlin.lacks("app", &leaked.digest.to_string()).await?;
        berlin.expect_output(0, "replication verify follow", "2 changed here").await?;
        berlin.expect_exit(0, "replication approve follow app:leaked").await?;
        berlin.catch_up("follow").await?;
        berlin.pulls("app", "leaked", &leaked).await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_pass_sends_three_requests_and_commits_at_most_five_entries() {
    scenario("secondary-idle", size(LIMIT, LIMIT * 3), async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let pushes = stream::iter(0..size(50, 1000))
            .map(async |number| paris.push(&format!("app{number}"), "v1").await);
        pushes.buffer_unordered(6).try_collect::<Vec<Image>>().await?;
        berlin.follow("every: 1h").await?;
        berlin.catch_up("follow").await?;
        // `run` itself commits two entries, and other jobs may commit some meanwhile.
        let (index, mut fewest) = (
            async || anyhow::Ok(berlin.get("replication/inventory").await?["index"].as_u64().unwrap_or(0)),
            u64::MAX,
        );
        for _ in 0..3 {
            berlin.until_status("follow", |rule| rule["listing"] == false).await?;
            let (before, _) = (index().await?, paris.link.take_requests());
            berlin.expect_exit(0, "replication run follow").await?;
            berlin.until_status("follow", |rule| rule["listing"] == false).await?;
            fewest = fewest.min(index().await? - before - 2);
            let requests = paris.link.take_requests();
            ensure!(requests.len() == 3, "{requests:?}");
        }
        ensure!(fewest <= 5, "an idle pass commits {fewest} entries");
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_that_both_sites_have_get_the_primarys_push_order_and_its_foreign_layers() {
    scenario("secondary-seeded", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let images = [("v9", paris.push("app", "v9").await?), ("v10", paris.push("app", "v10").await?)];
        for (tag, image) in images.iter().rev() {
            ensure!(image.push(&berlin.nodes[0], "app", tag).await?.status == 201);
        }
        let Image { blobs, manifest, .. } = Image::random(&[100]);
        let manifest = String::from_utf8(manifest.into())?.replace("layer.v1", "layer.nondistributable.v1");
        let upload =
            async |(digest, content): &(_, _)| paris.nodes[0].push_blob("app", *content, digest).await;
        upload(&blobs[0]).await?;
        ensure!(
            paris.nodes[0].put_manifest("app", "windows", MANIFEST, manifest.into()).await?.status == 201
        );
        berlin.set_secondary("follow", "max_lag: 2s").await?;
        berlin.approve(0, "follow --force").await?;
        berlin.catch_up("follow").await?;

        paris.link.inject(Fault::Status(404), &blobs[1].0.to_string(), usize::MAX);
        upload(&blobs[1]).await?;
        berlin
            .until_status("follow", |rule| rule["failures"].to_string().contains("lists the layer"))
            .await?;
        berlin.expect_output(1, "replication verify follow", &blobs[1].0.to_string()).await?;
        paris.link.heal();
        berlin.catch_up("follow").await?;
        chaos_tests::audit::blob(&berlin.nodes[0], "app", &blobs[1].0).await?;
        let path = "replication/inventory/repository?repo=app";
        ensure!(berlin.get(path).await?["items"] == paris.get(path).await?["items"]);
        done([paris, berlin])
    })
    .await;
}
