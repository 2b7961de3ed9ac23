//! `trow export`: writes repositories to an OCI image layout, or lists their blobs.
//!
//! All names are resolved before anything is written. The registry is not modified.

mod check;
pub(crate) mod discover;
pub(crate) mod download;
mod earlier;
mod image_list;
mod list;
mod selection;
mod write;

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use trow_layout::{BlobList, Layout, LayoutError, LayoutWriter};

use super::client::block_on;
use super::client::registry::Login;
use super::failure::Failure;
use super::output::Output;
use super::transfer::{report, with_outcome};
use crate::backup_dir::is_backup_directory;
use selection::{Selection, Selector};

const EXAMPLES: &str = "\
Examples:

  trow export team/app team/web:v2 --to /media/stick/images
  trow export --images images.txt --to /media/stick/images
  trow export --all --list inside.txt
  trow export --all --exclude-blobs inside.txt --to /media/stick/images

The export includes all platforms, signatures and other referrers. If it is interrupted, run it again to resume. \
Load the layout with `trow import`. See docs/operations/export-and-import.md.";

/// `trow export`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group(ArgGroup::new("what").required(true)), group(ArgGroup::new("where").required(true)))]
pub struct Export {
    /// REPOSITORY (all tags), REPOSITORY:TAG or REPOSITORY@DIGEST, without a host
    #[arg(value_name = "NAME", group = "what")]
    names: Vec<Selector>,
    /// Export the images in this file (- for standard input), named as in a Pod, such as nginx:1
    #[arg(long, value_name = "FILE", group = "what")]
    images: Option<PathBuf>,
    /// Export all repositories that you can pull, except the pull-through cache
    #[arg(long, group = "what")]
    all: bool,
    /// Destination: a new or empty directory, or an existing layout to add to
    #[arg(long, value_name = "DIR", group = "where")]
    to: Option<PathBuf>,
    /// Only write a list of this registry's blobs, for use with --exclude-blobs at the source registry
    #[arg(long, value_name = "FILE", group = "where")]
    list: Option<PathBuf>,
    /// Omit the blobs in this file, which --list wrote at the destination registry
    #[arg(long = "exclude-blobs", alias = "without", value_name = "FILE", conflicts_with = "list")]
    without: Option<PathBuf>,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
    #[command(flatten)]
    login: Login,
}

impl Export {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.to.as_ref().is_some_and(|dir| dir.starts_with("s3:")) {
            return Err(Failure::Usage(
                "--to must be a directory: only `trow backup` writes to S3".to_owned(),
            ));
        }
        let without = self.without.as_deref().map(BlobList::read).transpose();
        let without =
            without.map_err(|why| Failure::Usage(format!("--exclude-blobs: {why}")))?.unwrap_or_default();
        let images = self.images.as_deref().map(image_list::read).transpose()?;
        block_on(async {
            let mut registry = self.login.connect().await?;
            registry.ignores_pulls = self.list.is_some();
            let selection = match images {
                Some(images) => Selection::Named(image_list::selectors(&registry, images).await?),
                None if self.all => Selection::All,
                None => Selection::Named(self.names),
            };
            let found = discover::repositories(&registry, &selection).await?;
            if let Some(file) = &self.list {
                return report::print(self.output, &found, list::write(&registry, &found, file).await?);
            }
            let dir = self.to.expect("the parser requires --to or --list");
            let opened = async {
                if is_backup_directory(&dir) {
                    return Err(Failure::Failed(format!(
                        "{} is a backup directory, where later backups would delete the export: use another directory",
                        dir.display()
                    )));
                }
                selection.check_complete(&found)?;
                check::preflight(&registry, &found, &without, &dir).await?;
                LayoutWriter::open(&dir).map_err(with_remedy)
            };
            let writer = opened.await.map_err(with_outcome("Nothing was written."))?;
            let written =
                write::layout(&registry, writer, &Layout::at(&dir), &selection, &found, &without).await;
            let outcome = "The layout is unfinished. Run the export again to resume.";
            report::print(self.output, &found, written.map_err(with_outcome(outcome))?)
        })
    }
}

/// Adds advice to a layout error. A corrupt blob is replaced automatically, but the entries of a corrupt index
/// are unknown, so the user must discard it.
fn with_remedy(error: LayoutError) -> Failure {
    match error {
        LayoutError::Invalid(ref file, _) if !file.ends_with("oci-layout") => Failure::Failed(format!(
            "{error}; use another directory, or delete this file and export all of the layout's images again"
        )),
        error => error.into(),
    }
}
