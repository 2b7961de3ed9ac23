//! Backups to MinIO and Garage.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::link::Link;
use chaos_tests::report::scenario;
use chaos_tests::require::size;
use chaos_tests::s3::{self, S3, Server};
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use serde_json::Value;
use tokio::process::{Child, Command};
use trow_raft_types::Digest;

const BACKUP: &str = "backup s3://backups/trow";
const RESTORE: &str = "restore s3://backups/trow";

/// Returns the command for `line`, with the bucket at `address` and no other variables.
fn trow(fixture: &TestCluster, address: &str, line: &str) -> Command {
    let mut command = Command::new(&fixture.cluster.admin.program);
    command.args(line.split(' ')).env_clear().envs(s3::variables(address));
    command.env("TROW_SERVER", format!("http://{}", fixture.cluster.nodes[0].client));
    command.env("TROW_TOKEN_FILE", &fixture.cluster.admin.token_file);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.kill_on_drop(true).process_group(chaos_tests::cleanup::group());
    command
}

/// Waits for `process` to exit with `code`. Returns its output and its peak memory in MiB.
async fn finish(mut process: Child, code: i32) -> Result<(String, u64)> {
    let (status, mut peak) = (format!("/proc/{}/status", process.id().context("it has exited")?), 0);
    while process.try_wait()?.is_none() {
        let text = std::fs::read_to_string(&status).unwrap_or_default();
        let kib = text.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
        peak = kib.map_or(Ok(peak), str::parse)?;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let output = process.wait_with_output().await?;
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "trow exits with {}: {text}", output.status);
    Ok((text, peak >> 10))
}

async fn expect_output(command: &mut Command, code: i32, expected: &str) -> Result<()> {
    let (text, _) = finish(command.spawn()?, code).await?;
    ensure!(text.contains(expected), "expected {expected:?}: {text}");
    Ok(())
}

async fn report(fixture: &TestCluster, address: &str, line: &str) -> Result<(Value, u64)> {
    let (text, peak) = finish(trow(fixture, address, &format!("{line} --output json")).spawn()?, 0).await?;
    Ok((serde_json::from_str(text.lines().last().unwrap_or_default())?, peak))
}

/// Starts a backup, and returns once it has uploaded `bytes` and is blocked.
async fn blocked_backup(fixture: &TestCluster, s3: &S3, bytes: u64) -> Result<(Child, Link)> {
    let link = Link::to(&s3.address).await?;
    link.hold_at(bytes);
    let mut process = trow(fixture, &link.address, BACKUP).spawn()?;
    until("the backup is blocked", LIMIT, async || {
        Ok(link.passed() >= bytes || process.try_wait()?.is_some())
    })
    .await?;
    ensure!(process.try_wait()?.is_none(), "the backup has exited: {:?}", process.wait_with_output().await?);
    Ok((process, link))
}

fn object(digest: &Digest) -> Path {
    format!("trow/blobs/sha256/{}", digest.hex()).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_to_minio_survives_two_kills_and_restores_every_blob() {
    scenario("backup-minio", size(LIMIT, LIMIT * 8), round_trip(Server::Minio)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_to_garage_survives_two_kills_and_restores_every_blob() {
    scenario("backup-garage", size(LIMIT, LIMIT * 8), round_trip(Server::Garage)).await;
}

async fn round_trip(server: Server) -> Result<()> {
    let temp = tempfile::tempdir()?;
    let Some(s3) = S3::start(server, temp.path()).await? else { return Ok(()) };
    let old = TestCluster::start(Plan::of(3)).await?;
    let large = size(40 << 20, 1 << 30);
    let mut images: Vec<Image> = (0..size(5, 333)).map(|_| Image::random(&[50_000; 5])).collect();
    images.push(Image::random(&[large]));
    let client = old.nodes[0].clone().with_timeout(LIMIT);
    let push = async |(number, image): (usize, &Image)| {
        ensure!(image.push(&client, "app", &number.to_string()).await?.status == 201);
        Ok(())
    };
    stream::iter(images.iter().enumerate()).map(push).buffer_unordered(4).try_collect::<()>().await?;

    for bytes in [large / 8, large / 2] {
        blocked_backup(&old, &s3, bytes).await?.0.kill().await?;
        expect_output(&mut trow(&old, &s3.address, &format!("{RESTORE} --check")), 1, "was interrupted")
            .await?;
        old.expect_output(0, "gc release-hold", "to s3://backups/trow").await?;
    }
    let began = Instant::now();
    let (first, backup_peak) = report(&old, &s3.address, BACKUP).await?;
    let (took, blobs) = (began.elapsed(), images.iter().map(|image| image.blobs.len()).sum::<usize>());
    ensure!(first["complete"] == true && first["blobs"] == blobs, "{first}");

    let link = Link::to(&s3.address).await?;
    let (second, _) = report(&old, &link.address, BACKUP).await?;
    let overhead =
        second["metadata"]["size"].as_u64().context("no size")? + 1000 * images.len() as u64 + 30_000;
    ensure!(second["copied"]["blobs"] == 0 && link.passed() < overhead, "sent {}: {second}", link.passed());
    old.done()?;

    let new = TestCluster::start(Plan::of(3)).await?;
    let (restored, restore_peak) = report(&new, &s3.address, RESTORE).await?;
    ensure!(restored["complete"] == true, "{restored}");
    for (number, image) in images.iter().enumerate() {
        new.pulls("app", &number.to_string(), image).await?;
    }
    eprintln!(
        "{server:?}: {blobs} blobs; the third run copied {} in {took:.1?}; an unchanged run sent {} bytes; peak memory \
         {backup_peak} MiB for the backup, {restore_peak} MiB for the restore",
        first["copied"],
        link.passed()
    );
    ensure!(backup_peak.max(restore_peak) < 286, "memory exceeded 300 MB");
    new.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_backup_waits_for_the_first_and_then_prunes_it() {
    scenario("backup-s3-lock", LIMIT, locked()).await;
}

async fn locked() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let Some(s3) = S3::start(Server::Garage, temp.path()).await? else { return Ok(()) };
    let fixture = TestCluster::start(Plan::of(1)).await?;
    let (kept, purged) = (fixture.push("kept", "1").await?, fixture.push("purged", "1").await?);
    let (first, link) = blocked_backup(&fixture, &s3, 12_000).await?;
    let mut second = trow(&fixture, &s3.address, "backup s3://backups/trow/").spawn()?;
    let mut notes = tokio::io::BufReader::new(second.stderr.take().context("no output")?);
    let mut line = String::new();
    tokio::time::timeout(WAIT_LIMIT, tokio::io::AsyncBufReadExt::read_line(&mut notes, &mut line)).await??;
    ensure!(line.contains("has locked s3://backups/trow;"), "{line}");
    expect_output(&mut trow(&fixture, &s3.address, "backup s3://backups/other"), 0, "is complete").await?;
    link.release();
    ensure!(finish(first, 0).await?.0.contains("000001-") && finish(second, 0).await?.0.contains("000002-"));

    fixture.expect_exit(0, "delete purged --purge").await?;
    let (pruned, _) = report(&fixture, &s3.address, &format!("{BACKUP} --keep 1")).await?;
    ensure!(pruned["removed"].as_array().is_some_and(|names| names.len() == 2), "{pruned}");
    ensure!(s3.bucket.head(&object(&kept.blobs[1].0)).await.is_ok());
    ensure!(s3.bucket.head(&object(&purged.blobs[1].0)).await.is_err());
    expect_output(&mut trow(&fixture, &s3.address, &format!("{RESTORE} --check")), 0, "is intact").await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_object_stops_a_restore_and_can_be_repaired() {
    scenario("backup-s3-corrupt", LIMIT, corrupt()).await;
}

async fn corrupt() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let Some(s3) = S3::start(Server::Minio, temp.path()).await? else { return Ok(()) };
    let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(1)))?;
    let (intact, hit) = (old.push("intact", "1").await?, old.push("hit", "1").await?);
    let on = |fixture, line: &str| trow(fixture, &s3.address, line);
    expect_output(on(&old, BACKUP).env_remove("AWS_ACCESS_KEY_ID"), 2, "no S3 credentials").await?;
    expect_output(on(&old, BACKUP).env("AWS_SECRET_ACCESS_KEY", "wrong"), 1, "check AWS_SECRET_ACCESS_KEY")
        .await?;
    expect_output(&mut on(&old, "backup s3://absent/trow"), 1, "create the bucket").await?;
    expect_output(&mut on(&old, "backup s3://backups"), 1, "is neither empty").await?;
    expect_output(on(&old, BACKUP).env("AWS_CHECKSUM_ALGORITHM", "sha256"), 0, "is complete").await?;
    expect_output(&mut on(&new, BACKUP), 1, "contains backups of another cluster").await?;

    s3.bucket.put(&object(&hit.blobs[1].0), vec![0; 10_000].into()).await?;
    expect_output(&mut on(&new, &format!("{RESTORE} --check")), 1, "is corrupt").await?;
    expect_output(&mut on(&new, RESTORE), 1, "The restore is unfinished").await?;
    ensure!(new.nodes[0].manifest("intact", "1").await?.status == 404);
    expect_output(&mut on(&new, &format!("{RESTORE} --skip-corrupt")), 4, "without 1 corrupt blob").await?;
    new.pulls("intact", "1", &intact).await?;

    expect_output(&mut on(&old, &format!("{BACKUP} --verify")), 0, "Copied 1 blob").await?;
    expect_output(&mut on(&new, "lost repair s3://backups/trow"), 0, "Repaired 1 blob").await?;
    new.pulls("hit", "1", &hit).await?;
    old.done().and(new.done())
}
