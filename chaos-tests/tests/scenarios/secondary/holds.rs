//! A secondary starts only after an approval, and stops if its primary loses changes.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use futures::future::try_join_all;
use serde_json::Value;

use super::sites::{Network, Site, done};

impl Site {
    /// Runs `approve`, expecting the exit `code`. Returns the names of the losses.
    pub async fn approve(&self, code: i32, arguments: &str) -> Result<BTreeSet<String>> {
        let output =
            self.expect_exit(code, &format!("replication approve {arguments} --output json")).await?;
        let report: Value = serde_json::from_str(output.lines().last().unwrap_or_default())?;
        let losses = report["losses"].as_array().with_context(|| output.clone())?;
        Ok(losses.iter().filter_map(|loss| Some(loss["name"].as_str()?.to_owned())).collect())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn approve_lists_every_push_that_was_acknowledged_while_the_rule_was_set() {
    scenario("secondary-approve", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 3], "").await?;
        let pusher = async |client: usize| {
            let mut acknowledged = Vec::new();
            for round in 0..10_000 {
                let (image, tag) = (Image::random(&[100]), format!("v{client}-{round}"));
                match image.push(&berlin.nodes[client % 3], "app", &tag).await? {
                    response if response.status == 201 => {
                        acknowledged.extend([format!("app:{tag}"), format!("app@{}", image.digest)])
                    }
                    response if response.status == 405 => break,
                    response => anyhow::bail!("{response}"),
                }
            }
            Ok(acknowledged)
        };
        let operator = async {
            berlin.expect_exit(0, "robot create own --expires 1d").await?;
            until("clients are pushing", WAIT_LIMIT, async || Ok(berlin.inventory().await?.len() > 20))
                .await?;
            berlin.set_secondary("follow", "").await
        };
        let (pushed, said) = tokio::try_join!(try_join_all((0..6).map(pusher)), operator)?;
        ensure!(said.contains("makes this site read-only"), "{said}");
        let accounts = ["robot+own", "robot+replica", "the access policy"];
        let expected: BTreeSet<String> =
            pushed.into_iter().flatten().chain(accounts.map(str::to_owned)).collect();
        ensure!(berlin.approve(1, "follow").await? == expected);
        ensure!(
            berlin.status("follow").await?["phase"] == "held"
                && berlin.inventory().await?.len() + accounts.len() == expected.len()
        );
        ensure!(
            berlin.status("follow").await?["lag_ms"].as_u64() > Some(1 << 40),
            "a site without copies has a low lag"
        );
        ensure!(berlin.warnings("replication_held").await?.contains("it is new"));

        // The API does not skip the list either.
        for query in ["", "?discard=0"] {
            let (node, path) =
                (&berlin.nodes[0], format!("/-/trow/v1/replication/rules/follow/approve{query}"));
            ensure!(node.send("POST", node.request(reqwest::Method::POST, &path)).await?.status == 409);
        }
        ensure!(berlin.approve(0, "follow --force").await? == expected);
        berlin.catch_up("follow").await?;
        ensure!(berlin.inventory().await?.is_empty());
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_or_restored_primary_holds_the_rule() {
    scenario("secondary-holds", LIMIT, async {
        let (network, [mut paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let backup = network.dir.path().join("backup").display().to_string();
        paris.push("app", "backed-up").await?;
        paris.expect_exit(0, &format!("backup {backup}")).await?;
        paris.push("app", "in-snapshot").await?;
        paris.cluster.nodes[0].snapshot_volume()?;
        for number in 0..20 {
            paris.push("later", &format!("v{number}")).await?;
        }
        berlin.follow("").await?;
        let is_held = async |lost: &str| {
            let before = berlin.inventory().await?;
            let status = berlin.until_status("follow", |rule| rule["phase"] == "held").await?;
            ensure!(status["held_because"].to_string().contains("the primary was restored"), "{status}");
            ensure!(before.contains_key(lost) && berlin.inventory().await? == before);
            ensure!(berlin.approve(1, "follow").await?.contains(lost));
            Ok(())
        };

        // The primary overtakes its earlier log index before the secondary reaches it.
        let index = async |site: &Site| {
            site.get("replication/inventory").await?["index"].as_u64().context("an index")
        };
        paris.link.cut();
        let earlier = index(&paris).await?;
        paris.cluster.nodes[0].restore_volume()?;
        paris.cluster.start_all().await?;
        for number in 0..40 {
            paris.push("other", &format!("v{number}")).await?;
        }
        ensure!(index(&paris).await? > earlier);
        paris.link.heal();
        is_held("later:v0").await?;
        berlin.approve(0, "follow --force").await?;
        berlin.catch_up("follow").await?;
        berlin.equals(&paris).await?;

        let restored = TestCluster::start(Plan::of(1).config(&network.settings)).await?;
        restored.expect_exit(0, &format!("restore {backup}")).await?;
        paris.link.forward_to([restored.cluster.nodes[0].client.clone()]);
        is_held("app:in-snapshot").await?;
        berlin.expect_output(0, "replication promote follow", "This site is promoted").await?;
        berlin.push("app", "after").await?;
        ensure!(berlin.inventory().await?.contains_key("app:in-snapshot"));
        let rules =
            format!("rules:{}\n  rescue: {{ mode: copy, from: paris }}", berlin.rule_line("follow", ""));
        berlin.set_policy(0, "replication", &rules).await?;
        berlin
            .until_status("rescue", |rule| rule["problem"].to_string().contains("rolled back after"))
            .await?;
        restored.done()?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_secondary_is_held_and_read_only() {
    scenario("secondary-restored", LIMIT, async {
        let (network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let (backup, image) =
            (network.dir.path().join("backup").display().to_string(), paris.push("app", "v1").await?);
        berlin.follow("").await?;
        berlin.expect_exit(0, &format!("backup {backup}")).await?;
        let Site { name, fixture, link } = berlin;
        fixture.done()?;
        let berlin = Site::new(name, TestCluster::start(Plan::of(1).config(&network.settings)).await?, link)?;
        berlin
            .expect_output(0, &format!("restore {backup}"), "the cluster was restored or recovered")
            .await?;
        berlin.pulls("app", "v1", &image).await?;
        ensure!(berlin.nodes[0].start_upload("app").await?.status == 405);
        paris.push("app", "v2").await?;
        berlin.approve(0, "follow").await?;
        berlin.catch_up("follow").await?;
        berlin.equals(&paris).await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repository_with_several_pages_is_compared_whole() {
    scenario("secondary-pages", LIMIT, async {
        let (_network, sites) = Network::with_sites([1, 1], "").await?;
        let image = Image::random(&[100]);
        // Only the secondary has the tags that end the first page and start the second.
        for (site, lacks) in sites.iter().zip([4999..5001, 0..0]) {
            image.push(&site.nodes[0], "app", "v0000").await?;
            let tags: Vec<_> = (0..5100)
                .filter(|number| !lacks.contains(number))
                .map(|number| format!("tag=v{number:04}"))
                .collect();
            for batch in tags.chunks(100) {
                let reference = format!("{}?{}", image.digest, batch.join("&"));
                ensure!(
                    site.nodes[0]
                        .put_manifest("app", &reference, MANIFEST, image.manifest.clone())
                        .await?
                        .ok()
                );
            }
        }
        sites[1].set_secondary("follow", "").await?;
        ensure!(
            sites[1].approve(1, "follow").await?
                == ["robot+replica", "the access policy", "app:v4999", "app:v5000"].map(str::to_owned).into()
        );
        ensure!(sites[0].link.take_requests().iter().any(|line| line.ends_with("after=v5001")));
        done(sites)
    })
    .await;
}
