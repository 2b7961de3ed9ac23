//! Fixtures with the data directories and backups of released versions: an archive, and the record of its content.
//!
//! Files that a node can recreate are omitted. The keys in these directories are only for tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::Cluster;
use serde_json::Value;

use super::record::Record;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released")
}

/// Returns the names of the fixtures, ordered by feature level.
pub fn releases() -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            let record: Value = serde_json::from_slice(&std::fs::read(entry.path().join("one.json"))?)?;
            let level = record["level"].as_u64().context("a fixture has no level")?;
            found.push((level, entry.file_name().into_string().ok().context("a name of text")?));
        }
    }
    found.sort();
    ensure!(!found.is_empty(), "there is no data of any release");
    Ok(found.into_iter().map(|(_, name)| name).collect())
}

fn tar(arguments: &[&str], archive: &Path, root: &Path) -> Result<()> {
    let mut command = Command::new("tar");
    command.args(arguments).arg("--file").arg(archive).arg("--directory").arg(root);
    // Only a command that packs names what it packs.
    if arguments.contains(&"--create") {
        command.arg(".");
    }
    ensure!(command.status().context("run tar")?.success(), "tar fails with {}", archive.display());
    Ok(())
}

/// Packs `dir` into `target/fixture`, from where `cargo xtask generate fixture` copies it. It is the root of a stopped
/// cluster, or a backup.
pub fn pack(dir: &Path, name: &str, record: &Record) -> Result<()> {
    let folder = chaos_tests::report::target_dir().join("fixture");
    std::fs::create_dir_all(&folder)?;
    let options = [
        "--create",
        "--use-compress-program=gzip -9",
        "--sparse",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--exclude=./n*/raft/reserve",
        "--exclude=./n*/LOCK",
        "--exclude=./*.log",
        "--exclude=./trow.toml",
    ];
    tar(&options, &folder.join(format!("{name}.tar.gz")), dir)?;
    std::fs::write(folder.join(format!("{name}.json")), serde_json::to_string_pretty(record)? + "\n")?;
    Ok(())
}

/// Extracts a fixture into the directories of a cluster that has not started, and returns its expected contents.
pub fn unpack(cluster: &Cluster, release: &str, name: &str) -> Result<Record> {
    let made = cluster.root().join("cluster");
    if made.exists() {
        std::fs::remove_dir_all(made)?;
    }
    extract(cluster.root(), release, name)
}

/// Extracts a fixture into `dir`, and returns its expected contents.
pub fn extract(dir: &Path, release: &str, name: &str) -> Result<Record> {
    let folder = folder().join(release);
    let options = ["--extract", "--gzip", "--no-same-owner"];
    tar(&options, &folder.join(format!("{name}.tar.gz")), dir)?;
    let record = std::fs::read_to_string(folder.join(format!("{name}.json")))?;
    Ok(serde_json::from_str(&record)?)
}
