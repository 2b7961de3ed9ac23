//! `trow tag add`: points a tag to an existing image, with ordinary mounts and manifest pushes.
//!
//! The tag is set last, so it never points to an image whose signatures have not arrived.

use bytes::Bytes;
use clap::Args;
use serde::Serialize;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::target::Target;
use trow_api_spec::image::attachment::Subject;
use trow_layout::Manifest;
use trow_raft_types::command::TagCondition;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use crate::client::block_on;
use crate::client::registry::{Fetched, ManifestOptions, Registry};
use crate::common::Common;
use crate::export::discover;
use crate::failure::Failure;
use crate::image_name::ImageName;
use crate::import::signatures::{self, Combined};
use crate::output::note;
use crate::transfer::concurrently;

/// How often an attachment's tag is written while other clients keep changing it.
const ATTEMPTS: usize = 5;

/// `trow tag add`.
#[derive(Debug, Args)]
pub struct Add {
    /// Existing image, as REPO:TAG or REPO@DIGEST
    source: ImageName,
    /// Tag to create or move, as REPO:TAG
    target: ImageName,
    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Tagged {
    target: Target,
    digest: Digest,
    /// The digest that the tag pointed to before.
    previous: Option<Digest>,
    /// The number of attachments that were copied along.
    attachments: u64,
}

/// Copies from one repository to another.
struct Promotion<'p> {
    registry: &'p Registry,
    from: &'p RepoName,
    to: &'p RepoName,
}

impl Add {
    pub(super) fn run(self) -> Result<(), Failure> {
        let Add { source, target, common } = self;
        let (source, target) = (source.resolve_any(&common)?, target.resolve(&common)?);
        if source.repo.is_cached() {
            return Err(Failure::Usage(format!(
                "{source} is in the pull-through cache, and cannot be tagged: copy it with `trow replication`, or \
                 with a client such as crane"
            )));
        }
        let (Some(reference), Some(Reference::Tag(tag))) = (&source.reference, &target.reference) else {
            let why = "expected REPO:TAG or REPO@DIGEST as the source, and REPO:TAG as the target";
            return Err(Failure::Usage(why.to_owned()));
        };
        let registry = Registry::without_counting(common.server.client()?);
        let promotion = Promotion { registry: &registry, from: &source.repo, to: &target.repo };
        let tagged = block_on(async {
            let Fetched { manifest, bytes, .. } = promotion.fetch(reference).await?;
            let digest = manifest.file.digest;
            let previous = promotion.resolve(tag).await;
            if matches!(previous, Err(Failure::Denied(_))) {
                // The response to a HEAD request has no body, so it lacks the reason.
                registry.check_push(&target.repo).await?;
            }
            let previous = previous?;
            let attachments = if source.repo == target.repo { 0 } else { promotion.copy(digest).await? };
            if previous != Some(digest)
                && let Err(failure) = promotion.push(&manifest, bytes, Some((tag, previous))).await
                // Another client may have made the same change in the meantime.
                && let current = promotion.resolve(tag).await.unwrap_or(previous)
                && current != Some(digest)
            {
                if source.repo != target.repo {
                    note(&format_args!("the image was copied to {}, where it may have no tag", target.repo));
                }
                let changed =
                    format!("another client has just changed {target}: check it with `trow inspect`");
                return Err(if current == previous { failure } else { Failure::Failed(changed) });
            }
            Ok(Tagged { target: target.clone(), digest, previous, attachments })
        })?;
        common.print(&tagged, |Tagged { target, digest, previous, attachments }| {
            let with =
                (*attachments > 0).then(|| format!(", with {}", pluralize(*attachments, "attachment")));
            let before = previous.filter(|it| it != digest).map(|it| format!("\nit pointed to {it} before"));
            format!("{target} points to {digest}{}{}", with.unwrap_or_default(), before.unwrap_or_default())
        })
    }
}

impl Promotion<'_> {
    async fn fetch(&self, reference: &Reference) -> Result<Fetched, Failure> {
        let missing = || Failure::Failed(format!("{} not found", Target::of(self.from, reference.clone())));
        self.registry.manifest(self.from, reference).await?.ok_or_else(missing)
    }

    /// Returns the digest of a tag in the target repository.
    async fn resolve(&self, tag: &Tag) -> Result<Option<Digest>, Failure> {
        self.registry.resolve(self.to, &Reference::Tag(tag.clone())).await
    }

    /// Copies an image without its tags, and returns the number of its attachments.
    async fn copy(&self, image: Digest) -> Result<u64, Failure> {
        let contents = discover::image(self.registry, self.from, image).await?;
        concurrently(&contents.blobs, async |blob| {
            self.registry.mount_blob(self.to, blob.digest, self.from).await
        })
        .await?;
        for manifest in contents.children_first().into_iter().flatten() {
            let bytes = self.fetch(&Reference::Digest(manifest.file.digest)).await?.bytes;
            self.push(manifest, bytes, None).await?;
        }
        for (tag, digest) in
            contents.tags.iter().filter(|(tag, digest)| Subject::of_tag(tag, digest).is_some())
        {
            self.set_attachment_tag(tag, *digest).await?;
        }
        Ok((contents.manifests.len() - contents.parts(image).len()) as u64)
    }

    /// Starts again if another client changes the tag, as a concurrent promotion of the same image does.
    async fn set_attachment_tag(&self, tag: &Tag, digest: Digest) -> Result<(), Failure> {
        for _ in 1..ATTEMPTS {
            let before = self.resolve(tag).await?;
            let result = self.merge_attachment(tag, digest).await;
            if result.is_ok() || self.resolve(tag).await.unwrap_or(before) == before {
                return result;
            }
        }
        self.merge_attachment(tag, digest).await
    }

    /// Keeps whatever the target repository has under the tag, and adds the source's signatures to a list.
    async fn merge_attachment(&self, tag: &Tag, digest: Digest) -> Result<(), Failure> {
        let new = self.fetch(&Reference::Digest(digest)).await?;
        let Some(old) = self.registry.manifest(self.to, &Reference::Tag(tag.clone())).await? else {
            return self.push(&new.manifest, new.bytes, Some((tag, None))).await;
        };
        let previous = old.manifest.file.digest;
        if !signatures::is_list(tag, &previous) {
            if previous != digest {
                note(&format_args!("keeping {}:{tag}, which differs from the source's", self.to));
            }
            return Ok(());
        }
        let conflict =
            |why| Failure::Failed(format!("cannot add the signatures to {}:{tag}: {why}", self.to));
        match signatures::combine(&old.bytes, &new.bytes, true).map_err(conflict)? {
            Combined::Existing { .. } => Ok(()),
            Combined::Imported => self.push(&new.manifest, new.bytes, Some((tag, Some(previous)))).await,
            Combined::Merged { manifest: bytes, config } => {
                if let Some(config) = config {
                    self.registry.push_small_blob(self.to, config).await?;
                }
                let merged =
                    Manifest::parse(Digest::sha256(&bytes), Some(&old.manifest.media_type), bytes.clone());
                self.push(&merged.map_err(conflict)?, bytes, Some((tag, Some(previous)))).await
            }
        }
    }

    /// Pushes a manifest. `tag` has the digest that the tag must still point to.
    async fn push(
        &self,
        manifest: &Manifest,
        bytes: Bytes,
        tag: Option<(&Tag, Option<Digest>)>,
    ) -> Result<(), Failure> {
        let condition = tag.map(|(_, previous)| previous.map_or(TagCondition::Absent, TagCondition::Is));
        let options =
            ManifestOptions { tag: tag.map(|(tag, _)| tag), condition, order: None, visibility: None };
        self.registry.push_manifest(self.to, manifest, bytes, options).await.map(drop)
    }
}
