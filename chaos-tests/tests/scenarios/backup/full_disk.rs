//! The disk of the backup directory runs full.

use std::io::Write as _;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::disk::{Disk, MountNamespace};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::test_cluster::{LIMIT, TestCluster};

const MIB: u64 = 1 << 20;

async fn push(fixture: &TestCluster, repo: &str, size: u64) -> Result<()> {
    let response = Image::random(&[size]).push(&fixture.nodes[0], repo, "1").await?;
    ensure!(response.status == 201, "{response}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_backups_are_deleted_for_space_only_if_the_new_one_then_fits() {
    if !require::loop_disks() {
        return;
    }
    scenario("backup-full-disk", LIMIT, async {
        let (fixture, namespace) = (TestCluster::start(Plan::of(1)).await?, MountNamespace::new()?);
        let at = fixture.cluster.root().join("backups");
        let _disk = Disk::new(&namespace, &fixture.cluster.root().join("backups.img"), 32 * MIB, &at)?;
        let dir = namespace.host_path(&at).join("trow");
        let backup = format!("backup {}", dir.display());
        let has_first = async || {
            fixture.expect_exit(0, &format!("restore {} --check --backup 1", dir.display())).await.is_ok()
        };

        push(&fixture, "old", 15 * MIB).await?;
        fixture.expect_exit(0, &backup).await?;
        fixture.expect_exit(0, "delete old:1 --purge").await?;
        fixture.expect_exit(0, &backup).await?;
        push(&fixture, "huge", 40 * MIB).await?;
        fixture.expect_output(1, &format!("{backup} --keep 1"), "Add at least").await?;
        ensure!(has_first().await, "a backup was deleted in vain");
        // Now not even the metadata fits.
        let filler = namespace.host_path(&at).join("filler");
        let mut file = std::fs::File::create(&filler)?;
        for _ in 0..2 {
            ensure!((0..32 * 1024).any(|_| file.write_all(&[1; 1024]).is_err()));
            file.sync_all()?;
        }
        drop(file);
        fixture.expect_output(1, &format!("{backup} --keep 1"), "Add at least").await?;
        ensure!(has_first().await, "a backup was deleted in vain");
        std::fs::remove_file(filler)?;

        fixture.expect_exit(0, "delete huge:1 --purge").await?;
        fixture.expect_output(0, &backup, "is complete").await?;
        ensure!(has_first().await);
        push(&fixture, "large", 15 * MIB).await?;
        fixture.expect_output(1, &backup, "a lower --keep").await?;
        fixture.expect_output(0, &format!("{backup} --keep 1"), "had to be deleted first").await?;
        fixture.done()
    })
    .await;
}
