//! Images are deleted and purged while a backup runs.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;

use super::{file, held_up};

/// What a backup sends before it has the metadata is less, and what it sends for the layers is more.
const HELD_AT: u64 = 2000;
const LAYERS: [u64; 32] = [1000; 32];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_backup_needs_is_not_reclaimed_before_it_has_ended() {
    scenario("backup-reclaim", LIMIT, async {
        let (dir, mut fixture) = (tempfile::tempdir()?, TestCluster::start(Plan::of(1)).await?);
        let image = Image::random(&LAYERS);
        ensure!(image.push(&fixture.nodes[0], "shop", "1").await?.status == 201);
        // Only now, since the push may take longer than this grace.
        fixture.cluster.nodes[0].kill();
        let short = [("TROW_GC_GRACE", "1s"), ("TROW_GC_INTERVAL", "200ms")];
        fixture.cluster.nodes[0].env.extend(short.map(|(name, value)| (name.to_owned(), value.to_owned())));
        fixture.cluster.start_all().await?;

        let (mut backup, link) =
            held_up(&fixture, &format!("backup {}", dir.path().display()), HELD_AT).await?;
        fixture.expect_exit(0, "delete shop").await?;
        fixture.expect_output(1, "gc run --now", "a backup is running").await?;
        until("all is due", WAIT_LIMIT, async || Ok(fixture.json("gc status").await?["due"]["blobs"] == 33))
            .await?;
        fixture.expect_output(0, "gc run", "nothing to collect").await?;
        fixture.expect_output(0, "gc status", "a backup is running").await?;
        link.release();
        ensure!(backup.wait().await?.success());
        fixture
            .expect_output(
                0,
                &format!("restore {} --check", dir.path().display()),
                "1 tag, 1 manifest, 33 blobs",
            )
            .await?;
        fixture.until_gone(&image).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_purged_while_a_backup_runs_is_not_in_it() {
    scenario("backup-purge", LIMIT, async {
        let (dir, fixture) = (tempfile::tempdir()?, TestCluster::start(Plan::of(1)).await?);
        let (dir, secret, kept) = (dir.path(), Image::random(&LAYERS), fixture.push("shop", "kept").await?);
        ensure!(secret.push(&fixture.nodes[0], "shop", "leak").await?.status == 201);
        let (mut backup, link) = held_up(&fixture, &format!("backup {}", dir.display()), HELD_AT).await?;
        ensure!(file(dir, &secret.digest).exists(), "the backup was held up too early");
        fixture.expect_exit(0, "delete shop:leak --purge").await?;
        link.release();
        ensure!(backup.wait().await?.success());
        let mut purged = secret.blobs.iter().map(|(digest, _)| digest).chain([&secret.digest]);
        ensure!(!purged.any(|digest| file(dir, digest).exists()), "the backup has what was purged");
        ensure!(file(dir, &kept.digest).exists());
        fixture.done()
    })
    .await;
}
