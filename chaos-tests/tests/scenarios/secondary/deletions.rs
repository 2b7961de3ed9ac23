//! Only the primary's own statement deletes anything at a secondary.

use std::time::Duration;

use anyhow::ensure;
use chaos_tests::fault_proxy::Fault;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;

use super::sites::{Network, caught_up_to, done};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_response_deletes_nothing_and_stops_the_lag() {
    scenario("secondary-wrong-responses", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        paris.push_signed("app", "v1").await?;
        berlin.follow("").await?;
        let faults = [Fault::Body(""), Fault::Body("{}"), Fault::Body("[]"), Fault::Truncate, Fault::Replay];
        let faults = faults.into_iter().chain([401, 404, 500].map(Fault::Status));
        for (number, fault) in faults.enumerate() {
            let path = ["inventory/repository?", "inventory?", "shared?"][number % 3];
            let before = berlin.inventory().await?;
            paris.link.inject(fault.clone(), path, usize::MAX);
            // This makes the repository differ, so that it is listed.
            paris.push("app", &format!("new{number}")).await?;
            let pushed_at = trow_raft_types::clock::now();
            let status = berlin.until_status("follow", |rule| rule["problem"].is_string()).await?;
            ensure!(caught_up_to(&status) < Some(pushed_at), "{fault:?}: {status}");
            let after = berlin.inventory().await?;
            ensure!(
                before.keys().all(|name| after.contains_key(name)),
                "{fault:?} for {path} has deleted images"
            );
            berlin.expect_output(0, "robot list", "robot+replica").await?;
            paris.link.heal();
            berlin.catch_up("follow").await?;
            berlin.until_status("follow", |rule| rule["problem"].is_null()).await?;
        }
        berlin.equals(&paris).await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pass_with_more_deletions_than_the_limit_applies_none() {
    scenario("secondary-max-deletes", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let image = paris.push("app", "v0").await?;
        for number in 1..499 {
            ensure!(
                paris.nodes[0]
                    .put_manifest("app", &format!("v{number}"), MANIFEST, image.manifest.clone())
                    .await?
                    .ok()
            );
        }
        berlin.follow("max_deletes: 100").await?;
        paris.expect_exit(0, "delete app").await?;
        let later = paris.push("other", "v1").await?;
        let status = berlin.catch_up("follow").await?;
        ensure!(
            status["warnings"].to_string().contains("500 references, which exceeds `max_deletes: 100`"),
            "{status}"
        );
        ensure!(
            berlin.inventory().await?.len() == 502
                && !berlin.warnings("replication_undeleted").await?.is_empty()
        );
        berlin.pulls("other", "v1", &later).await?;
        berlin.expect_output(1, "replication verify follow", "500 extra").await?;

        berlin.set_secondary("follow", "max_deletes: 500").await?;
        berlin.catch_up("follow").await?;
        berlin.equals(&paris).await?;
        ensure!(berlin.warnings("replication_undeleted").await?.is_empty());
        berlin.expect_output(0, "audit --type image.deleted --actor replication:follow", "app").await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_wait_for_the_images_that_replace_them_and_can_be_undone_after_a_promotion() {
    scenario("secondary-deletions", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let old = paris.push("app", "old").await?;
        paris.push_signed("gone", "v1").await?;
        berlin.follow("").await?;
        let signed = berlin.inventory().await?.into_keys().filter(|name| name.starts_with("gone"));
        let signed: Vec<String> = signed.collect();

        paris.link.inject(Fault::Status(500), "/blobs/", usize::MAX);
        paris.push("app", "new").await?;
        paris.push("gone", "v2").await?;
        paris.expect_exit(0, &format!("delete app@{}", old.digest)).await?;
        let is_stuck = |rule: &serde_json::Value| rule["failed"] == 4;
        berlin.until_status("follow", is_stuck).await?;
        paris.expect_exit(0, "delete gone").await?;
        let is_deleted = async || Ok(!berlin.inventory().await?.keys().any(|name| name.starts_with("gone")));
        until("the repository is deleted despite its failed image", WAIT_LIMIT, is_deleted).await?;
        berlin.pulls("app", "old", &old).await?;
        paris.link.heal();
        let status = berlin.catch_up("follow").await?;
        ensure!(status["failed"] == 0 && status["repositories"] == 1, "{status}");
        berlin.equals(&paris).await?;

        berlin.expect_exit(0, "replication promote follow").await?;
        berlin.expect_exit(0, "undelete gone").await?;
        let restored = berlin.inventory().await?;
        ensure!(
            signed.iter().all(|name| restored.contains_key(name)),
            "{restored:?} lacks some of {signed:?}"
        );
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_waits_for_the_deletion_of_an_image_whose_tag_moves_during_the_pass() {
    scenario("secondary-deferred", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let old = paris.push("web", "latest").await?;
        berlin.follow("every: 1h").await?;
        paris.push("web", "latest").await?;
        paris.expect_exit(0, &format!("delete web@{}", old.digest)).await?;
        paris.push("slow", "v1").await?;
        // The new image arrives before the pass deletes anything. Any further pass is too slow to hide a mistake.
        paris.link.inject(Fault::Delay(Duration::from_secs(2)), "inventory/repository?repo=slow", 1);
        paris.link.inject(Fault::Delay(Duration::from_secs(1)), "shared?", usize::MAX);
        berlin.catch_up("follow").await?;
        berlin.lacks("web", &old.digest.to_string()).await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_waits_for_a_deletion_that_is_deferred_a_second_time() {
    scenario("secondary-deferred-twice", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        paris.push("web", "old").await?;
        berlin.follow("every: 1h").await?;
        // The first pass keeps `old`, because it is the repository's only tag.
        paris.expect_exit(0, "delete web:old").await?;
        let deleted_at = trow_raft_types::clock::now();
        let (first, second) = (Image::random(&[100]), Image::random(&[100]));
        first.push(&paris.nodes[0], "web", &first.digest.to_string()).await?;
        let manifest = |image: &Image| format!("/manifests/{}", image.digest);
        paris.link.inject(Fault::Delay(Duration::from_secs(3)), &manifest(&first), 1);
        berlin.expect_exit(0, "replication run follow").await?;
        until("the copy has begun", WAIT_LIMIT, async || Ok(paris.link.is_healed())).await?;
        // The next pass starts once that image has arrived, and keeps `old` for the same reason.
        paris.link.inject(Fault::Delay(Duration::from_secs(3)), &manifest(&second), 1);
        second.push(&paris.nodes[0], "web", &second.digest.to_string()).await?;
        berlin.until_status("follow", |rule| caught_up_to(rule) >= Some(deleted_at)).await?;
        berlin.lacks("web", "old").await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_do_not_wait_for_images_that_a_full_disk_keeps_out() {
    scenario("secondary-full-disk", LIMIT, async {
        let (_network, [paris, mut berlin]) = Network::with_sites([1, 1], "").await?;
        let (old, newest) = (paris.push("app", "v0").await?, paris.push("app", "v1").await?);
        berlin.follow("").await?;
        berlin.cluster.nodes[0].kill();
        berlin.cluster.nodes[0].env.push(("TROW_REMOTE_PARIS_MIN_FREE".to_owned(), "99%".to_owned()));
        berlin.cluster.start_all().await?;
        paris.push("app", "v2").await?;
        berlin.until_status("follow", |rule| rule["waiting"] == 2).await?;
        paris.link.cut();
        for image in [&old, &newest] {
            paris.expect_exit(0, &format!("delete app@{}", image.digest)).await?;
        }
        paris.link.heal();
        let is_deleted = async || berlin.lacks("app", &old.digest.to_string()).await.map(|()| true);
        until("the image is deleted", WAIT_LIMIT, is_deleted).await?;
        berlin.pulls("app", "v1", &newest).await?;
        ensure!(berlin.status("follow").await?["problem"].to_string().contains("free space"));
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_that_moves_to_an_image_that_was_purged_here_is_deleted() {
    scenario("secondary-stranded-tag", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let (_, purged) = (paris.push("app", "latest").await?, paris.push("app", "v2").await?);
        berlin.follow("").await?;
        berlin.expect_exit(0, &format!("delete app@{} --purge", purged.digest)).await?;
        paris.expect_exit(0, "tag add app:v2 app:latest").await?;
        berlin.catch_up("follow").await?;
        berlin.lacks("app", "latest").await?;
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoining_lists_the_deletions_and_revocations_that_it_undoes_even_at_a_site_without_images() {
    scenario("secondary-rejoin-undoes", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let leaked = paris.push("app", "leaked").await?;
        paris.expect_exit(0, "robot create ci --expires 1d").await?;
        berlin.follow("").await?;
        berlin.expect_exit(0, "replication promote follow").await?;
        for command in ["delete app --purge", "robot delete ci"] {
            paris.expect_exit(0, command).await?;
        }
        paris.set_secondary("rejoin", "").await?;
        let listed = paris.expect_exit(1, "replication approve rejoin").await?;
        for name in ["app:leaked", &format!("app@{}", leaked.digest), "robot+ci"] {
            ensure!(listed.contains(&format!("{name}: added")), "{listed}");
        }
        done([paris, berlin])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_digest_of_a_purge_repeats_it_at_the_secondary_without_hitting_the_replacement() {
    scenario("secondary-purge", LIMIT, async {
        let (_network, [paris, berlin]) = Network::with_sites([1, 1], "").await?;
        let (index, parts) = paris.push_signed("app", "v1").await?;
        berlin.follow("").await?;
        let printed = paris.expect_exit(0, "delete app:v1 --purge").await?;
        ensure!(printed.starts_with(&format!("app@{index}")), "{printed}");
        let fixed = paris.push("app", "v1").await?;
        berlin.catch_up("follow").await?;
        for target in ["app", "app:v1"] {
            berlin.expect_output(1, &format!("delete {target} --purge"), "purge app@DIGEST").await?;
        }
        berlin.expect_exit(0, &format!("delete app@{index} --purge")).await?;
        for (digest, _) in parts[..2].iter().flat_map(|part| &part.blobs) {
            ensure!(chaos_tests::audit::blob(&berlin.nodes[0], "app", digest).await.is_err());
        }
        berlin.pulls("app", "v1", &fixed).await?;
        done([paris, berlin])
    })
    .await;
}
