//! `trow salvage`: extracts images from a node's disk into an OCI image layout, without a running cluster.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use trow_api_admin::text::pluralize;
use trow_cli::client::block_on;
use trow_cli::failure::Failure;
use trow_cli::output::{Output, note, print_json, print_line};
use trow_cluster::previous::{Comparison, Summary};
use trow_layout::{Layout, LayoutWriter};
use trow_raft_consensus::metadata::SavedMetadata;

use crate::salvage::{self, Salvaged};

const EXAMPLES: &str = "\
Examples:

  trow salvage data/raft.before /mnt/salvaged
  trow salvage data/raft /mnt/salvaged --blobs /mnt/disk-of-n2 --blobs /mnt/backups/trow
  trow import /mnt/salvaged
  trow discard data/raft.before

The data directory is not modified. The node can keep running while you read raft.before, but must be stopped to \
read raft. Exit code 1 means that some images have missing blobs. The others can still be imported. See \
docs/operations/lost-quorum.md.";

/// `trow salvage`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Salvage {
    /// The metadata to read: raft.before or raft in a data directory
    metadata: PathBuf,
    /// The directory to write: new, empty, or one that an earlier `trow salvage` wrote
    dir: PathBuf,
    /// Also look for blobs in this data directory, backup or image layout (repeatable)
    #[arg(long, value_name = "DIR")]
    blobs: Vec<PathBuf>,
    /// Copy all images, including those from before the recovery point
    #[arg(long)]
    all: bool,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
}

impl Salvage {
    pub(super) fn run(self) -> Result<(), Failure> {
        let salvaged =
            block_on(async { self.write().await.map_err(|error| Failure::Failed(format!("{error:#}"))) })?;
        let printed = match self.output {
            Output::Json => print_json(&salvaged),
            Output::Table => print_line(&self.text(&salvaged)),
        };
        if salvaged.incomplete.is_empty() {
            return printed;
        }
        let why = "some images lack blobs: pass the other nodes' data directories or a backup with --blobs";
        Err(Failure::Failed(why.to_owned()).after(printed))
    }

    async fn write(&self) -> anyhow::Result<Salvaged> {
        let source = self.metadata.display();
        anyhow::ensure!(
            self.metadata.join("state").is_dir(),
            "{source} has no metadata: specify raft.before or raft in a data directory"
        );
        if let Some(missing) = self.blobs.iter().find(|dir| !dir.join("blobs").is_dir()) {
            anyhow::bail!("--blobs: {} is neither a data directory nor an image layout", missing.display());
        }
        let after = match Summary::read(&self.metadata).ok().flatten().filter(|_| !self.all) {
            Some(Summary { comparison: Some(Comparison::Diverged(divergence)), .. }) => divergence.after,
            Some(Summary { comparison: Some(Comparison::Contained), history, .. }) => history.end.index,
            _ => 0,
        };
        let own_marker = self.dir.join(salvage::MARKER);
        anyhow::ensure!(
            own_marker.exists() || Layout::at(&self.dir).digests()?.is_empty(),
            "{} has other images, whose index would be replaced: use a new or empty directory",
            self.dir.display()
        );
        let writer = LayoutWriter::replacing_index(&self.dir)?;
        std::fs::write(&own_marker, "").with_context(|| format!("write {}", own_marker.display()))?;
        let scratch =
            tempfile::tempdir_in(&self.dir).context("create a directory for a copy of the metadata")?;
        let saved = SavedMetadata::read(&self.metadata, scratch.path())
            .await
            .with_context(|| format!("read {source}"))?;
        if let Some(why) = &saved.log_error {
            note(&format_args!("the log cannot be read, so the newest changes may be missing: {why}"));
        }
        let data_dir = self.metadata.canonicalize()?.parent().map(PathBuf::from);
        let stores: Vec<PathBuf> = data_dir.into_iter().chain(self.blobs.iter().cloned()).collect();
        let policies = salvage::write_policies(&saved.view, after, &self.dir)?;
        Ok(Salvaged { policies, ..salvage::write(&saved.view, after, &stores, &writer)? })
    }

    fn text(&self, Salvaged { images, incomplete, policies }: &Salvaged) -> String {
        let list = |names: &[String]| names.iter().map(|name| format!("\n  {name}")).collect::<String>();
        let mut text = String::new();
        let set = policies.iter().filter(|(command, _)| **command != "replication");
        let set: Vec<_> =
            set.map(|(command, file)| format!("trow {command} set {}", file.display())).collect();
        if !set.is_empty() {
            text = format!(
                "Review and set these policies before the import. Without its access policy, a new registry may let \
                 anyone pull.{}\nRobot accounts are not salvaged: create them again.\n",
                list(&set)
            );
        }
        if let Some(file) = policies.get("replication") {
            text += &format!(
                "The replication policy is in {}, but its rules' progress and record of deletions are not salvaged. If \
                 you set it again, every rule starts over, even a finished one, and copies deleted and purged images.\n",
                file.display()
            );
        }
        text += &match images.len() as u64 {
            0 if incomplete.is_empty() => "There are no images to salvage.".to_owned(),
            0 => "No image is complete.".to_owned(),
            count => format!(
                "Wrote {} to {dir}:{}\nPush them with `trow import {dir}`. It moves these tags if they exist.",
                pluralize(count, "image"),
                list(images),
                dir = self.dir.display()
            ),
        };
        if !incomplete.is_empty() {
            text += &format!("\nLeft out, because blobs are missing or corrupt:{}", list(incomplete));
        }
        text
    }
}
