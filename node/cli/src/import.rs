//! `trow import`: pushes an OCI image layout to the registry through the distribution API.
//!
//! Nothing is pushed until all data is verified, and no tag is set until all content is pushed. The import
//! keeps no state: a second run queries the registry for what the first one pushed.

mod check;
mod plan;
mod push;

use std::path::PathBuf;

use clap::Args;

use super::client::block_on;
use super::client::registry::Login;
use super::failure::Failure;
use super::output::Output;
use super::transfer::{report, with_outcome};
use crate::image_layout::Layout;

const EXAMPLES: &str = "\
Examples:

  trow import /media/stick/images
  trow import written-by-skopeo --into team/app
  trow import written-by-crane --into team/app --tag v1

A corrupt or incomplete layout is rejected before anything changes. Tags are set last, and existing tags are \
overwritten. If the import is interrupted, run it again to resume. See docs/operations/export-and-import.md.";

/// `trow import`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Import {
    /// An OCI image layout, written by trow export, skopeo, oras or crane
    dir: PathBuf,
    #[command(flatten)]
    naming: plan::Naming,
    /// Output format
    #[arg(long, default_value = "table")]
    output: Output,
    #[command(flatten)]
    login: Login,
}

impl Import {
    pub(crate) fn run(self) -> Result<(), Failure> {
        block_on(async {
            let checked = async {
                let layout = Layout::open(&self.dir)?;
                let mut plan = plan::read(&layout, &self.naming)?;
                let registry = self.login.connect().await?;
                check::skip_denied_attachments(&registry, &self.naming, &mut plan).await?;
                check::blobs(&registry, &layout, &plan).await?;
                Ok((layout, plan, registry))
            };
            let (layout, plan, registry) = checked.await.map_err(with_outcome("Nothing was imported."))?;
            let pushed = push::push_all(&registry, &layout, &plan).await;
            let outcome =
                "No tag points to incomplete content. Fix the cause, then run the import again to resume.";
            report::print(self.output, &plan, pushed.map_err(with_outcome(outcome))?)
        })
    }
}
