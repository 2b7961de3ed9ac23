//! `trow import`: pushes the images in a directory or archive to the registry through the distribution API.
//!
//! Nothing is pushed until all data is verified and no conflict remains, and no tag is set until all content is
//! pushed. The import keeps no state: a second run queries the registry for what the first one pushed.

mod check;
mod conflicts;
mod naming;
mod plan;
mod push;
pub(crate) mod signatures;
mod visibility;

use std::path::PathBuf;

use clap::Args;
use trow_layout::{Layout, Source, open_source};

use super::client::block_on;
use super::client::registry::{Login, Registry};
use super::failure::Failure;
use super::output::{Output, note};
use super::spinner::spinner;
use super::transfer::contents::Repositories;
use super::transfer::{LISTED_MAX, report, run_blocking, with_outcome};
use conflicts::{Choices, TagConditions};

const EXAMPLES: &str = "\
Examples:

  trow import /media/stick/images
  trow import saved-by-docker.tar.gz --upstream --public
  trow import written-by-skopeo --into team/app
  trow import saved-by-cosign --into team/app --tag v1

Corrupt data and conflicting tags are found before anything changes. Tags are set last. An existing tag is moved only \
if the import's is newer, and existing signatures are kept. If the import is interrupted, run it again to resume. See \
docs/operations/export-and-import.md.";

/// `trow import`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Import {
    /// A directory or tar archive, optionally compressed, from trow export, docker, ctr, skopeo or a similar tool (- for
    /// standard input)
    source: PathBuf,
    #[command(flatten)]
    naming: naming::Naming,
    #[command(flatten)]
    visibility: visibility::Flags,
    /// Leave conflicting tags unchanged and import the rest
    #[arg(long)]
    skip_conflicts: bool,
    /// Also move the tags that may be newer in the registry than in the import
    #[arg(long)]
    overwrite: bool,
    /// Directory for the temporary copy of a compressed or piped archive [default: $TMPDIR, /var/tmp or /tmp]
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
    #[command(flatten)]
    login: Login,
}

/// An import that has passed all checks.
struct Checked {
    registry: Registry,
    layout: Layout,
    plan: Repositories,
    conditions: TagConditions,
}

impl Import {
    pub(crate) fn run(self) -> Result<(), Failure> {
        block_on(async {
            let Checked { registry, layout, plan, conditions } =
                self.check().await.map_err(with_outcome("Nothing was imported."))?;
            let pushed = push::push_all(&registry, &layout, &plan, &conditions).await;
            let outcome =
                "No tag points to incomplete content. Fix the cause, then run the import again to resume.";
            report::print(self.output, &plan, pushed.map_err(with_outcome(outcome))?)
        })
    }

    async fn check(&self) -> Result<Checked, Failure> {
        // A pipe can be read only once, so a wrong address must be found first.
        let is_pipe = self.source.as_os_str() == "-"
            || self.source.metadata().is_ok_and(|it| !it.is_dir() && !it.is_file());
        if is_pipe {
            self.login.connect().await?;
        }
        let Source { mut layout, entries, warnings } = self.open().await?;
        warnings.iter().take(LISTED_MAX).for_each(|warning| note(&format_args!("warning: {warning}")));
        if warnings.len() > LISTED_MAX {
            note(&"warning: more entries are ignored");
        }
        let naming = self.naming.resolve(&self.login, &entries).await?;
        let mut plan = plan::read(&layout, entries, &naming)?;
        self.visibility.apply(&mut plan)?;
        let registry = self.login.connect().await?;
        check::skip_denied_attachments(&registry, &naming, &mut plan).await?;
        check::destination(&registry, &plan).await?;
        self.visibility.keep_stricter(&registry, &mut plan).await?;
        let choices = Choices { skip: self.skip_conflicts, overwrite: self.overwrite };
        let conditions = conflicts::resolve(&registry, &mut layout, &mut plan, choices).await?;
        check::blobs(&registry, &layout, &plan).await?;
        Ok(Checked { registry, layout, plan, conditions })
    }

    async fn open(&self) -> Result<Source, Failure> {
        let _reading = spinner(format!("reading {}", self.source.display()));
        let (path, temp_dir) = (self.source.clone(), self.temp_dir.clone());
        Ok(run_blocking(move || open_source(&path, temp_dir.as_deref())).await?)
    }
}
