//! Pushes the missing blobs and manifests of each repository, then the tags of all repositories.

use std::collections::HashSet;
use std::fmt;

use serde::Serialize;
use trow_api_admin::text::pluralize;
use trow_api_spec::image::attachment::Subject;
use trow_layout::{Layout, Manifest};
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder, Tag};

use super::conflicts::TagConditions;
use super::visibility::UpstreamImages;
use crate::client::registry::{ManifestOptions, Probe, Registry, WriteAccess};
use crate::failure::Failure;
use crate::transfer::contents::{Contents, Repositories};
use crate::transfer::report::Amount;
use crate::transfer::{concurrently, progress};

/// The totals of this run.
#[derive(Default, Serialize)]
pub struct Summary {
    copied: Amount,
    tags_set: Vec<TagChange>,
    #[serde(skip_serializing_if = "UpstreamImages::is_empty")]
    upstream_images: UpstreamImages,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct TagChange {
    repository: RepoName,
    tag: Tag,
    digest: Digest,
    previous: Option<Digest>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for TagChange { repository, tag, previous, .. } in &self.tags_set {
            if let Some(previous) = previous {
                writeln!(f, "Moved {repository}:{tag}, which was {previous}.")?;
            }
        }
        let tags = pluralize(self.tags_set.len() as u64, "tag");
        write!(f, "{}The import is complete. Copied {}, set {tags}.", self.upstream_images, self.copied)
    }
}

/// Pushes a checked plan.
pub async fn push_all(
    registry: &Registry,
    layout: &Layout,
    plan: &Repositories,
    conditions: &TagConditions,
) -> Result<Summary, Failure> {
    let pushes = plan.iter().map(|(repo, contents)| Push {
        registry,
        layout,
        repo,
        contents,
        conditions,
        batch: batch(contents),
    });
    let mut summary = Summary::default();
    for push in pushes.clone() {
        summary.copied.extend(push.blobs().await?);
        push.manifests().await?;
    }
    // Tag signatures first, or a policy that requires them would deny a newly tagged image.
    for attachments in [true, false] {
        for push in pushes.clone() {
            summary.tags_set.extend(push.tags(attachments).await?);
        }
    }
    for push in pushes {
        push.count_as_pulled().await?;
    }
    summary.tags_set.sort();
    summary.upstream_images = UpstreamImages::query(registry, plan).await?;
    Ok(summary)
}

/// Returns the push order shared by all content whose order is unknown. It depends only on the content, so a
/// resumed import ties with its first run.
fn batch(contents: &Contents) -> SourceOrder {
    let tags = contents.tags.iter().map(|(tag, digest)| format!("{tag}@{digest}\n"));
    let names: String = tags.chain(contents.manifests.keys().map(Digest::to_string)).collect();
    SourceOrder::unknown(Digest::sha256(names.as_bytes()).prefix_u64())
}

/// The push of one repository.
struct Push<'a> {
    registry: &'a Registry,
    layout: &'a Layout,
    repo: &'a RepoName,
    contents: &'a Contents,
    conditions: &'a TagConditions,
    batch: SourceOrder,
}

impl Push<'_> {
    /// Pushes the missing blobs, and returns the sizes of those that were uploaded.
    async fn blobs(&self) -> Result<Vec<u64>, Failure> {
        let bar = progress::of_bytes(&format!("blobs of {}", self.repo), &self.contents.blobs);
        let sizes = concurrently(self.contents.blobs.iter().copied(), async |blob| {
            let mut on_progress = progress::of_one_file(&bar);
            let was_sent = !self.registry.has_blob(self.repo, blob).await?
                && self.registry.push_blob(self.repo, blob, self.layout, &mut on_progress).await?;
            on_progress(blob.size);
            Ok(was_sent.then_some(blob.size))
        });
        Ok(sizes.await?.into_iter().flatten().collect())
    }

    async fn manifests(&self) -> Result<(), Failure> {
        let bar = progress::of_count(&format!("manifests of {}", self.repo), self.contents.manifests.len());
        for group in self.contents.children_first() {
            concurrently(group, async |manifest| {
                let digest = manifest.file.digest;
                // Pushing a manifest again updates its visibility.
                if self.contents.visibility.contains_key(&digest)
                    || self.registry.resolve(self.repo, &Reference::Digest(digest)).await?.is_none()
                {
                    self.manifest(None, manifest).await?;
                }
                bar.inc(1);
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Requests each image. Its earlier pulls are unknown here, so retention must not treat it as unused.
    async fn count_as_pulled(&self) -> Result<(), Failure> {
        let all = &self.contents.manifests;
        let children: HashSet<Digest> =
            all.values().flat_map(|it| &it.children).map(|child| child.digest).collect();
        let roots = all.keys().filter(|digest| !children.contains(digest));
        let images: HashSet<&Digest> = roots.chain(self.contents.tags.values()).collect();
        concurrently(images, async |digest| {
            self.registry.resolve(self.repo, &Reference::Digest(*digest)).await
        })
        .await?;
        Ok(())
    }

    /// Sets either the attachment tags or all other tags.
    async fn tags(&self, attachments: bool) -> Result<Vec<TagChange>, Failure> {
        let is_due = |(tag, digest): &(&Tag, &Digest)| Subject::of_tag(tag, digest).is_some() == attachments;
        let mut due: Vec<_> = self.contents.tags.iter().filter(is_due).collect();
        due.sort_by_cached_key(|(tag, _)| self.order(&Reference::Tag((*tag).clone())));
        let bar = progress::of_count(&format!("tags of {}", self.repo), due.len());
        let (mut due, mut changes) = (bar.wrap_iter(due.into_iter()), Vec::new());
        // A registry below feature level 10 ignores the push order, so send it the tags one by one, oldest first.
        for (tag, digest) in due.by_ref() {
            let Some((change, keeps_order)) = self.tag(tag, *digest).await? else { continue };
            changes.push(change);
            if keeps_order {
                break;
            }
        }
        let rest = concurrently(due, async |(tag, digest)| self.tag(tag, *digest).await).await?;
        changes.extend(rest.into_iter().flatten().map(|(change, _)| change));
        Ok(changes)
    }

    /// Sets a tag unless it is already set. Also returns whether the registry recorded its order.
    async fn tag(&self, tag: &Tag, digest: Digest) -> Result<Option<(TagChange, bool)>, Failure> {
        let reference = Reference::Tag(tag.clone());
        let Probe { digest: previous, order, access, .. } =
            self.registry.probe(self.repo, &reference).await?;
        if previous == Some(digest) {
            // The source has rolled the tag back. The registry needs the later order to reject the exports in between.
            if access != WriteAccess::Denied
                && order.is_some_and(|order| self.order(&reference).is_after(order))
            {
                self.manifest(Some(tag), &self.contents.manifests[&digest]).await?;
            }
            return Ok(None);
        }
        let keeps_order = self.manifest(Some(tag), &self.contents.manifests[&digest]).await?;
        Ok(Some((
            TagChange { repository: self.repo.clone(), tag: tag.clone(), digest, previous },
            keeps_order,
        )))
    }

    async fn manifest(&self, tag: Option<&Tag>, manifest: &Manifest) -> Result<bool, Failure> {
        let bytes = self.layout.manifest_bytes(manifest.file)?;
        let order = self.order(&tag.cloned().map_or(Reference::Digest(manifest.file.digest), Reference::Tag));
        let condition = tag.and_then(|tag| self.conditions.get(&(self.repo.clone(), tag.clone()))).copied();
        let visibility = self.contents.visibility.get(&manifest.file.digest).copied();
        self.registry
            .push_manifest(
                self.repo,
                manifest,
                bytes,
                ManifestOptions { tag, condition, order: Some(order), visibility },
            )
            .await
    }

    fn order(&self, reference: &Reference) -> SourceOrder {
        self.contents.order.get(reference).copied().unwrap_or(self.batch)
    }
}
