//! `trow salvage`: extracts images from a node's disk into an OCI image layout, without a running cluster.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use trow_api_admin::text::pluralize;
use trow_cli::client::block_on;
use trow_cli::escape::escape;
use trow_cli::failure::Failure;
use trow_cli::output::{Output, note, print_json, print_line};
use trow_cluster::previous::{Comparison, Summary};
use trow_layout::{Layout, LayoutWriter};
use trow_raft_consensus::metadata::SavedMetadata;

use crate::salvage::omitted::{self, Omitted};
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

/// The maximum number of names listed for one kind of state. The JSON output has all.
const LISTED_MAX: usize = 20;

/// The part of the metadata that is salvaged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Everything,
    /// The changes after a recovery point.
    Unrecovered,
    /// The cluster has all its changes.
    Nothing,
}

impl Salvage {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (salvaged, scope) =
            block_on(async { self.write().await.map_err(|error| Failure::Failed(format!("{error:#}"))) })?;
        let printed = match self.output {
            Output::Json => print_json(&salvaged),
            Output::Table => print_line(&self.text(&salvaged, scope)),
        };
        if salvaged.incomplete.is_empty() {
            return printed;
        }
        let why = "some images lack blobs: pass the other nodes' data directories or a backup with --blobs";
        Err(Failure::Failed(why.to_owned()).after(printed))
    }

    async fn write(&self) -> anyhow::Result<(Salvaged, Scope)> {
        let source = self.metadata.display();
        anyhow::ensure!(
            self.metadata.join("state").is_dir(),
            "{source} has no metadata: specify raft.before or raft in a data directory"
        );
        if let Some(missing) = self.blobs.iter().find(|dir| !dir.join("blobs").is_dir()) {
            anyhow::bail!("--blobs: {} is neither a data directory nor an image layout", missing.display());
        }
        let (after, scope) = match Summary::read(&self.metadata).ok().flatten().filter(|_| !self.all) {
            Some(Summary { comparison: Some(Comparison::Diverged(divergence)), .. }) => {
                (divergence.after, Scope::Unrecovered)
            }
            Some(Summary { comparison: Some(Comparison::Contained), history, .. }) => {
                (history.end.index, Scope::Nothing)
            }
            _ => (0, Scope::Everything),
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
        let trust_roots = salvage::write_trust_roots(&saved.view, after, &self.dir)?;
        let mut not_salvaged = match scope {
            Scope::Nothing => Vec::new(),
            _ => omitted::list(&saved.view, after)?,
        };
        if scope != Scope::Nothing {
            not_salvaged.insert(0, omitted::revocations());
        }
        let images = salvage::write(&saved.view, after, &stores, &writer)?;
        Ok((Salvaged { policies, trust_roots, not_salvaged, ..images }, scope))
    }

    fn text(&self, salvaged: &Salvaged, scope: Scope) -> String {
        let Salvaged { images, incomplete, policies, not_salvaged, .. } = salvaged;
        let list = |names: &[String]| names.iter().map(|name| format!("\n  {name}")).collect::<String>();
        let mut parts = vec![match images.len() as u64 {
            0 if incomplete.is_empty() => "There are no images to salvage.".to_owned(),
            0 => "No image is complete.".to_owned(),
            count => {
                format!("Wrote {} to {}:{}", pluralize(count, "image"), self.dir.display(), list(images))
            }
        }];
        if !incomplete.is_empty() {
            parts.push(format!("Left out, because blobs are missing or corrupt:{}", list(incomplete)));
        }
        let commands = self.commands(salvaged);
        if !commands.is_empty() {
            let mut text =
                format!("Review the files, and run these commands in this order:{}", list(&commands));
            if policies.contains_key("access") {
                text += "\nWithout its access policy, a new registry may let anyone pull.";
            }
            if !images.is_empty() {
                text += "\nThe import moves the listed tags if they exist.";
            }
            if !images.is_empty() && policies.contains_key("retention") && scope == Scope::Unrecovered {
                text += "\nIf a quota stops the import, set the retention policy, and import again.";
            }
            parts.push(text);
        }
        if let Some(file) = policies.get("replication") {
            parts.push(format!(
                "The replication policy is in {}. If you set it in a new cluster, every rule starts over, even a finished \
                 one, and copies deleted and purged images.",
                file.display()
            ));
        }
        let heading = match scope {
            Scope::Everything => "NOT SALVAGED:",
            _ => "NOT SALVAGED, as far as they changed after the recovery point:",
        };
        if !not_salvaged.is_empty() {
            parts.push(format!("{heading}{}", not_salvaged.iter().map(describe).collect::<String>()));
        }
        parts.join("\n\n")
    }

    /// The image policy may name a trust root. The retention policy is last, because its quotas could stop the import.
    fn commands(&self, Salvaged { images, policies, trust_roots, .. }: &Salvaged) -> Vec<String> {
        let set = |kind| policies.get(kind).map(|file| format!("trow {kind} set {}", quoted(file)));
        let roots = trust_roots
            .iter()
            .map(|(name, file)| format!("trow trust-root import {} {}", escape(name), quoted(file)));
        let import = (!images.is_empty()).then(|| format!("trow import {}", quoted(&self.dir)));
        set("access")
            .into_iter()
            .chain(roots)
            .chain(set("policy"))
            .chain(import)
            .chain(set("retention"))
            .collect()
    }
}

fn describe(Omitted { text, names, .. }: &Omitted) -> String {
    let listed: String =
        names.iter().take(LISTED_MAX).map(|name| format!("\n      {}", escape(name))).collect();
    match names.len() {
        0 => format!("\n  - {text}."),
        1..=LISTED_MAX => format!("\n  - {text}:{listed}"),
        all => format!(
            "\n  - {text}:{listed}\n      and {} more: use --output json to list all",
            all - LISTED_MAX
        ),
    }
}

fn quoted(path: &Path) -> String {
    super::shell::quoted(&[path.display().to_string()])
}
