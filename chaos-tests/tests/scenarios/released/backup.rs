//! The current version restores the backups of every release that had them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::tool::Tool;

use super::record::Record;
use super::write::THEIRS;
use super::{archive, review, scan, write};

const NAME: &str = "backup";
/// The only release without `trow backup`.
const OLDEST: &str = "3b50d31";

/// Backs up a running cluster that has the contents `record`, and packs the backup as a fixture.
pub async fn pack(cluster: &Cluster, record: &Record) -> Result<()> {
    let dir = tempfile::tempdir()?;
    trow(cluster, &["backup", &dir.path().display().to_string()]).await?;
    archive::pack(dir.path(), NAME, record)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_each_release_is_restored_on_three_nodes_and_skopeo_pulls_its_images() {
    if !require::tools(&["skopeo"]) {
        return;
    }
    scenario("released-backups", Duration::from_secs(400), async {
        for release in archive::releases()?.iter().filter(|release| *release != OLDEST) {
            restored(release).await.with_context(|| format!("the backup of {release}"))?;
        }
        Ok(())
    })
    .await;
}

async fn restored(release: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let record = in_backup(archive::extract(dir.path(), release, NAME)?);
    let mut cluster = Cluster::prepare(Plan::of(3).config(&(write::offline() + scan::ENABLED))).await?;
    review::listen(&mut cluster)?;
    cluster.start_all().await?;
    trow(&cluster, &["restore", &dir.path().display().to_string()]).await?;
    record.read_back(&mut cluster).await?;

    trow(&cluster, &["undelete", "windows/deleted"]).await?;
    let skopeo = Tool::new("skopeo", cluster.root())?;
    let images = ["team/app:v1", "team/app:both", "windows/deleted:v1"];
    for (node, image) in cluster.nodes.iter().zip(images) {
        let source = format!("docker://{}/{image}", node.client);
        let target = format!("dir:{}", node.name);
        skopeo.run(&["copy", "--all", "--src-tls-verify=false", &source, &target]).await?;
    }
    cluster.done();
    Ok(())
}

/// Removes from `record` what a restore does not bring back.
fn in_backup(mut record: Record) -> Record {
    // The blobs of cached images are not backed up.
    let cached_blobs = format!("/v2/f/{THEIRS}/library/app/blobs/");
    record.bytes.retain(|path, _| !path.starts_with(&cached_blobs));
    // A restore holds the replication rules.
    record.administered.remove("/-/trow/v1/replication/status");
    // The new cluster has its own keys, and single sign-on users must log in again.
    record.identities.clear();
    record.authority.clear();
    record
}

async fn trow(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let (code, output, error) = cluster.admin.run(&cluster.nodes[0].client, arguments).await?;
    ensure!(code == 0, "{arguments:?} exits with {code}: {output}{error}");
    Ok(())
}
