//! `trow delete` and `trow undelete`.

use std::time::{Duration, Instant};

use clap::Args;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoint::Json;
use trow_api_admin::endpoints::cluster::LocateBlob;
use trow_api_admin::endpoints::images::ListPendingPurges;
use trow_api_admin::endpoints::images::{DeleteImages, PurgeImages, UndeleteImages};
use trow_api_admin::text::pluralize;
use trow_api_admin::types::images::ImageChanges;
use trow_api_admin::types::target::Target;
use trow_raft_types::Digest;

use super::common::Common;
use super::failure::Failure;
use super::image_name::ImageName;
use super::output::note;
use super::spinner::spinner;

/// The interval for polling which members still have purged files.
const POLL: Duration = Duration::from_millis(250);

/// `trow delete`.
#[derive(Debug, Args)]
pub struct Delete {
    /// One or more of REPO:TAG and REPO@DIGEST, or one REPO to delete the whole repository (requires admin)
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<ImageName>,
    /// Delete even if the image is in use in Kubernetes, has an immutable tag or is part of an index (requires admin)
    #[arg(long)]
    force: bool,
    /// Show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Permanently erase the image and its layers from every node, for example after a secret was pushed (requires
    /// admin)
    #[arg(long)]
    purge: bool,
    /// Purge only this layer, and keep shared base layers
    #[arg(long, value_name = "DIGEST", requires = "purge")]
    layer: Option<Digest>,
    /// Also purge the images that share the purged layers
    #[arg(long = "include-shared", alias = "with-shared", requires = "purge")]
    with_shared: bool,
    /// How long to wait for all nodes to erase the files
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = trow_api_policy::duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    common: Common,
}

/// `trow undelete`.
#[derive(Debug, Args)]
pub struct Undelete {
    /// REPO:TAG, REPO@DIGEST, or REPO for everything deleted in the repository (requires admin)
    image: ImageName,
    /// Show what would be restored
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

impl Delete {
    pub(crate) fn run(self) -> Result<(), Failure> {
        // A stray space, as in `team/app v1`, must not delete a repository.
        if self.images.len() > 1 && (self.purge || self.images.iter().any(ImageName::is_repository)) {
            let why = "several images need a tag or a digest each; a repository and --purge take one name at a time";
            return Err(Failure::Usage(why.to_owned()));
        }
        if let ([name], true) = (&self.images[..], self.purge) {
            return self.purge(&name.resolve_unambiguously(&self.common)?);
        }
        let images =
            self.images.iter().map(|name| name.resolve(&self.common)).collect::<Result<Vec<_>, _>>()?;
        match &images[..] {
            [image] => self.delete(image),
            several => self.delete_each(several),
        }
    }

    /// Continues after an image that is rejected, but not after the server has become unavailable.
    fn delete_each(&self, images: &[Target]) -> Result<(), Failure> {
        let mut failed = 0;
        for image in images {
            match self.delete(image) {
                Ok(()) | Err(Failure::OutputClosed) => {}
                Err(Failure::Failed(why)) => {
                    note(&format_args!("{image}: {why}"));
                    failed += 1;
                }
                Err(other) => return Err(other),
            }
        }
        match failed {
            0 => Ok(()),
            _ => Err(Failure::Failed(format!("{failed} of {} images could not be deleted", images.len()))),
        }
    }

    fn delete(&self, image: &Target) -> Result<(), Failure> {
        let Delete { force, dry_run, common, .. } = self;
        let deleted = repeat_until_done(
            common,
            DeleteImages { image: image.clone(), force: *force, dry_run: *dry_run },
        )?;
        for index in &deleted.incomplete {
            note(&format_args!(
                "warning: {index} lists this manifest, and cannot be pulled or exported completely without it"
            ));
        }
        deleted.unused.advice().iter().for_each(|advice| note(advice));
        common.print(&deleted, |deleted| match dry_run {
            true => format!("{}{} would be deleted", listed(image, deleted), summary(deleted)),
            false => {
                format!(
                    "deleted {}; run `trow undelete {image}` within gc.grace to undo this",
                    summary(deleted)
                )
            }
        })
    }

    fn purge(&self, image: &Target) -> Result<(), Failure> {
        let Delete { layer, with_shared, force, dry_run, .. } = *self;
        let request = PurgeImages { image: image.clone(), layer, with_shared, force, dry_run };
        let mut purged = self.common.call(request)?;
        let (began, bar) = (Instant::now(), spinner(String::new()));
        while !self.dry_run && !purged.holders.is_empty() && began.elapsed() < self.timeout {
            bar.set_message(format!("waiting for {}", purged.holders.join(", ")));
            std::thread::sleep(POLL);
            purged.holders = self.common.call(ListPendingPurges {}).unwrap_or(purged.holders);
        }
        drop(bar);
        let printed = self.common.print(&purged, |purged| {
            let images: String = purged.images.iter().map(|image| format!("{image}\n")).collect();
            let (manifests, blobs) = (
                pluralize(purged.images.len() as u64, "manifest"),
                pluralize(purged.blobs.len() as u64, "blob"),
            );
            format!(
                "{images}{manifests} and {blobs} {} purged",
                if self.dry_run { "would be" } else { "were" }
            )
        });
        let is_back = |blob: &&Digest| self.common.call(LocateBlob { digest: blob.to_string() }).is_ok();
        if !self.dry_run
            && let Some(blob) = purged.blobs.iter().find(is_back)
        {
            return Err(Failure::Failed(format!(
                "{blob} was pushed again during the purge: stop that client, then purge again"
            ))
            .after(printed));
        }
        if self.dry_run || purged.holders.is_empty() {
            return printed;
        }
        let holders = purged.holders.join(", ");
        Err(Failure::Failed(format!(
            "the data may still be on {holders}; each node erases it when it reconnects, and a partitioned node may \
             serve it until then"
        ))
        .after(printed))
    }
}

impl Undelete {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Undelete { image, dry_run, common } = self;
        let image = image.resolve(&common)?;
        let restored = repeat_until_done(&common, UndeleteImages { image: image.clone(), dry_run })?;
        for part in &restored.missing {
            note(&format_args!(
                "warning: an index lists {part}, which was permanently deleted: that platform cannot be pulled"
            ));
        }
        for name in &restored.revoked {
            note(&format_args!(
                "{name} was deleted separately and stays deleted, unless you undelete it by name"
            ));
        }
        common.print(&restored, |restored| match dry_run {
            true => format!("{}{} would be restored", listed(&image, restored), summary(restored)),
            false => format!("restored {}", summary(restored)),
        })
    }
}

/// Repeats the request until the operation is complete.
fn repeat_until_done(
    common: &Common,
    call: impl IntoCall<Response = Json<ImageChanges>> + Clone,
) -> Result<ImageChanges, Failure> {
    let (bar, mut all) = (spinner(String::new()), ImageChanges::default());
    while !all.done {
        let more: ImageChanges = common.call(call.clone())?;
        all.manifests.extend(more.manifests);
        all.tags.extend(more.tags);
        all.missing.extend(more.missing);
        all.attachments.extend(more.attachments);
        all.revoked.extend(more.revoked);
        all.incomplete.extend(more.incomplete);
        (all.unused, all.done) = (more.unused, more.done);
        bar.set_message(format!("{} so far", summary(&all)));
    }
    Ok(all)
}

fn summary(changed: &ImageChanges) -> String {
    let (tags, manifests) =
        (pluralize(changed.tags.len() as u64, "tag"), pluralize(changed.manifests.len() as u64, "manifest"));
    match changed.attachments.len() as u64 {
        0 => format!("{tags} and {manifests}"),
        count => {
            format!("{tags} and {manifests}, with {} in other repositories", pluralize(count, "attachment"))
        }
    }
}

fn listed(Target { repo, .. }: &Target, changed: &ImageChanges) -> String {
    let tags = changed.tags.iter().map(|tag| format!("{repo}:{tag}"));
    let manifests = changed.manifests.iter().map(|digest| format!("{repo}@{digest}"));
    tags.chain(manifests).chain(changed.attachments.iter().cloned()).map(|name| name + "\n").collect()
}
