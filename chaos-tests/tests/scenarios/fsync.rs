//! A failed fsync terminates the node, and the data that it covered is never acknowledged.
//!
//! A push is traced first to find its fsyncs. Each of them then fails in turn.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chaos_tests::client::location;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::load::Acked;
use chaos_tests::report::scenario;
use chaos_tests::strace::Strace;
use chaos_tests::{audit, require};
use trow_raft_types::Digest;

const REPO: &str = "synced/image";
/// An entry goes to one of these.
const LOG: [&str; 2] = ["log.redb", "log.wal"];
/// The most pushes that are traced to find one that overlaps no background sync.
const TRACES_MAX: usize = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_failing_fsync_of_a_push_ends_the_node_unacknowledged() {
    if require::tools(&["strace"]) {
        scenario("fsync", Duration::from_secs(240), run()).await;
    }
}

/// The syncs of a push, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sync {
    /// The blob's bytes.
    StagedBlob,
    /// The checksums' bytes, staged after the blob.
    StagedSidecar,
    /// The name of the checksums.
    SidecarDirectory,
    /// The name of the blob.
    BlobDirectory,
    /// The entry that commits the blob.
    BlobEntry,
    /// The entry that commits the manifest.
    ManifestEntry,
    /// The bytes and the name of a small blob, which has no checksums.
    SmallBlob,
    SmallBlobDirectory,
    /// The first bytes of a large blob, while the rest arrives.
    WriteBack,
}

const ALL: [Sync; 9] = [
    Sync::SmallBlob,
    Sync::SmallBlobDirectory,
    Sync::WriteBack,
    Sync::StagedBlob,
    Sync::StagedSidecar,
    Sync::SidecarDirectory,
    Sync::BlobDirectory,
    Sync::BlobEntry,
    Sync::ManifestEntry,
];

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1)).await?;
    let mut acked = Vec::new();
    let image = Image::random(&[10_000]);
    // The directories of these digests are made and synced now, once and for all.
    ensure!(image.push(&cluster.nodes[0].client(), REPO, "first").await?.status == 201, "the push fails");
    acked.push(Acked::Manifest(REPO.to_owned(), image));
    check_coverage(&cluster).await?;
    for sync in ALL {
        fails(&mut cluster, sync, &mut acked).await.with_context(|| format!("{sync:?}"))?;
    }
    cluster.done();
    Ok(())
}

/// Checks that [`ALL`] covers every path that a push syncs.
///
/// Background tasks sync files too, and strace cannot tell them from the push. A push's own syncs occur every time,
/// so one trace without an uncovered path is enough.
async fn check_coverage(cluster: &Cluster) -> Result<()> {
    let is_log = |path: &PathBuf| LOG.iter().any(|name| path.ends_with(name));
    let mut uncovered = Vec::new();
    for _ in 0..TRACES_MAX {
        let synced = trace_push(cluster).await?;
        ensure!(synced.iter().any(is_log), "a push does not sync the log: {synced:?}");
        let mut others: Vec<_> = synced.iter().filter(|path| !is_log(path)).cloned().collect();
        for name in ["staging", "checksums", "blobs"] {
            let dir = cluster.nodes[0].data_dir.join(name);
            let is_inside = |path: &PathBuf| path.starts_with(&dir);
            ensure!(synced.iter().any(is_inside), "a push syncs nothing in {name}: {synced:?}");
            others.retain(|path| !is_inside(path));
        }
        if others.is_empty() {
            return Ok(());
        }
        eprintln!("also synced during the push: {others:?}");
        uncovered = others;
    }
    bail!("each of {TRACES_MAX} pushes synced a path that no case covers; the last synced {uncovered:?}")
}

/// Pushes a new image, and returns the paths that the node synced meanwhile.
async fn trace_push(cluster: &Cluster) -> Result<BTreeSet<PathBuf>> {
    let node = &cluster.nodes[0];
    let (image, client) = (Image::random(&[300_000]), node.client());
    let strace = Strace::watch(node.pid().context("it runs")?, &cluster.root().join("watch"))?;
    ensure!(image.push(&client, REPO, "watched").await?.status == 201, "the push fails");
    Ok(strace.synced().into_iter().map(|(path, _)| path).collect())
}

/// Pushes while `sync` fails: no acknowledgement, the node ends with 1, and all that was acknowledged
/// before is there after a start without the fault.
async fn fails(cluster: &mut Cluster, sync: Sync, acked: &mut Vec<Acked>) -> Result<()> {
    let root = cluster.root().to_owned();
    let node = &mut cluster.nodes[0];
    let client = node.client().with_timeout(Duration::from_secs(20));
    let size = match sync {
        Sync::SmallBlob | Sync::SmallBlobDirectory => 4096,
        Sync::WriteBack => 24 << 20,
        _ => 300_000,
    };
    let (image, content) = (Image::random(&[]), Content::random(size));
    let digest = content.digest();

    let mut upload = location(&client.start_upload(REPO).await?).context("Location")?;
    // These have no file yet when their last request comes. Theirs is the next after that of another upload.
    if matches!(sync, Sync::SmallBlob | Sync::WriteBack) {
        let other = location(&client.start_upload(REPO).await?).context("Location")?;
        ensure!(client.patch(&other, Content::random(300_000)).await?.status == 202, "PATCH fails");
    }
    if sync != Sync::WriteBack {
        let patched = client.patch(&upload, content).await?;
        ensure!(patched.status == 202, "PATCH: {}", patched.status);
        upload = location(&patched).context("Location")?;
    }
    if sync == Sync::ManifestEntry {
        let (config, content) = image.blobs[0];
        ensure!(client.push_blob(REPO, content, &config).await?.status == 201, "the push fails");
    }

    let paths = paths(&node.data_dir, sync, &digest)?;
    let strace = Strace::fail(node.pid().context("it runs")?, &root.join(format!("{sync:?}")), &paths)?;
    let response = match sync {
        Sync::ManifestEntry => client.put_manifest(REPO, "never", MANIFEST, image.manifest.clone()).await,
        Sync::WriteBack => client.patch(&upload, content).await,
        _ => client.finish_upload(&upload, Content::empty(), &digest).await,
    };
    // The answer to a chunk promises nothing about the disk.
    if let Some(response) = response.ok().filter(|_| sync != Sync::WriteBack) {
        ensure!(!response.ok(), "acknowledged with {} although {paths:?} was not synced", response.status);
    }
    let status = node.wait(Duration::from_secs(20)).context("the node goes on after a failed fsync")?;
    ensure!(strace.injected() > 0, "nothing was made to fail");
    drop(strace);
    let code = status.and_then(|status| status.code());
    ensure!(code == Some(1), "the node ended with {status:?}:\n{}", node.log_tail(10));

    node.start()?;
    cluster.healthy(Duration::from_secs(30)).await?;
    audit::everything(&cluster.clients(), acked).await?;
    let again = Image::random(&[1000]);
    ensure!(again.push(&client, REPO, "again").await?.status == 201, "a push after the restart fails");
    acked.push(Acked::Manifest(REPO.to_owned(), again));
    Ok(())
}

fn paths(data_dir: &Path, sync: Sync, digest: &Digest) -> Result<Vec<PathBuf>> {
    let first = &digest.hex()[..2];
    let newest = || -> Result<u64> {
        let numbers = std::fs::read_dir(data_dir.join("staging"))?.flatten();
        let numbers = numbers.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        numbers.max().context("nothing is staged")
    };
    Ok(match sync {
        Sync::StagedBlob => vec![data_dir.join("staging").join(newest()?.to_string())],
        Sync::SmallBlob | Sync::WriteBack => vec![data_dir.join("staging").join((newest()? + 1).to_string())],
        Sync::StagedSidecar => {
            let newest = newest()?;
            (newest + 1..newest + 4).map(|number| data_dir.join("staging").join(number.to_string())).collect()
        }
        Sync::SidecarDirectory => directories(data_dir, "checksums", first),
        Sync::BlobDirectory | Sync::SmallBlobDirectory => directories(data_dir, "blobs", first),
        Sync::BlobEntry | Sync::ManifestEntry => {
            LOG.iter().map(|name| find(data_dir, name)).collect::<Result<_>>()?
        }
    })
}

/// The directory and its parent, which is synced when the directory is new.
fn directories(data_dir: &Path, tree: &str, first: &str) -> Vec<PathBuf> {
    let parent = data_dir.join(tree).join("sha256");
    vec![parent.join(first), parent]
}

fn find(dir: &Path, name: &str) -> Result<PathBuf> {
    let below = std::fs::read_dir(dir)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
    let found =
        std::iter::once(dir.to_owned()).chain(below).map(|dir| dir.join(name)).find(|file| file.is_file());
    let Some(found) = found else { bail!("there is no {name} in {}", dir.display()) };
    Ok(found)
}
