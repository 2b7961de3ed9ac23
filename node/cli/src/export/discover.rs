//! Finds everything that belongs to the selected images: child manifests, and attachments in every repository
//! that the login may pull from. An attachment next to another copy of an image is included only if its
//! repository is selected too.
//!
//! Each tag is read once, so a tag that moves is exported as first seen. Missing manifests are skipped.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trow_api_spec::image::attachment::{Detached, Subject, cosign_tags};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::selection::{Selection, Selector};
use crate::client::registry::{Fetched, Registry};
use crate::failure::Failure;
use crate::transfer::contents::{Contents, Repositories};
use crate::transfer::{concurrently, progress};

/// Returns the contents of the selected repositories, and of those that store attachments of selected images.
pub(super) async fn repositories(
    registry: &Registry,
    selection: &Selection,
) -> Result<Repositories, Failure> {
    let mut wanted: BTreeMap<RepoName, BTreeSet<Reference>> = BTreeMap::new();
    match selection {
        Selection::All => {
            wanted.extend(registry.repositories().await?.into_iter().map(|repo| (repo, BTreeSet::new())))
        }
        Selection::Named(names) => {
            for Selector { repo, reference } in names {
                wanted.entry(repo.clone()).or_default().extend(reference.clone());
            }
        }
    }
    let mut detached: BTreeMap<Subject, Vec<Detached>> = BTreeMap::new();
    let mut by_repo: BTreeMap<RepoName, BTreeSet<Reference>> = BTreeMap::new();
    for one in registry.detached_attachments().await? {
        if !one.shared {
            by_repo.entry(one.repository.clone()).or_default().insert(one.reference());
        } else if !selection.includes(&one.repository) {
            continue;
        }
        detached.entry(one.subject.clone()).or_default().push(one);
    }
    let mut found: BTreeMap<RepoName, Discovery> = BTreeMap::new();
    while let Some((repo, mut references)) = wanted.pop_first() {
        if !found.contains_key(&repo) {
            let is_whole = selection.includes_all_tags(&repo);
            // Listing the tags of an upstream registry may be slow, or impossible while it is unreachable.
            let tags = if is_whole || !repo.is_cached() { registry.tags(&repo).await? } else { Vec::new() };
            let mut discovery = Discovery::default();
            discovery.contents.detached = by_repo.remove(&repo).unwrap_or_default();
            for tag in tags {
                if is_whole {
                    references.insert(Reference::Tag(tag));
                } else if let Some(subject) = Subject::from_tag_name(&tag) {
                    discovery.attachment_tags.entry(subject).or_default().push(tag);
                }
            }
            found.insert(repo.clone(), discovery);
        }
        let discovery = found.entry(repo.clone()).or_default();
        for digest in discovery.follow(registry, &repo, references).await? {
            let Some(attachments) = detached.get_mut(&Subject::of(&digest)) else { continue };
            // An image that was copied together with its signatures does not need those of its other copies.
            let is_needed = |one: &mut Detached| !(one.shared && discovery.contents.has(&one.reference()));
            for one in attachments.extract_if(.., is_needed) {
                wanted.entry(one.repository.clone()).or_default().insert(one.reference());
            }
        }
    }
    Ok(found.into_iter().map(|(repo, discovery)| (repo, discovery.contents)).collect())
}

/// Returns one image with its children, and the attachments in the same repository.
pub(crate) async fn image(registry: &Registry, repo: &RepoName, digest: Digest) -> Result<Contents, Failure> {
    let mut discovery = Discovery::default();
    for tag in registry.tags(repo).await? {
        if let Some(subject) = Subject::from_tag_name(&tag) {
            discovery.attachment_tags.entry(subject).or_default().push(tag);
        }
    }
    discovery.follow(registry, repo, BTreeSet::from([Reference::Digest(digest)])).await?;
    Ok(discovery.contents)
}

/// The search in one repository.
#[derive(Default)]
struct Discovery {
    contents: Contents,
    requested: BTreeSet<Reference>,
    /// Attachment tags, which are exported only together with their subject.
    attachment_tags: BTreeMap<Subject, Vec<Tag>>,
}

impl Discovery {
    /// Adds `selected` and everything related to it in this repository. Returns the manifests that were read.
    async fn follow(
        &mut self,
        registry: &Registry,
        repo: &RepoName,
        selected: BTreeSet<Reference>,
    ) -> Result<Vec<Digest>, Failure> {
        let bar = progress::of_count(&format!("reading {repo}"), 0);
        let (mut next, mut read) = (&selected - &self.requested, Vec::new());
        while !next.is_empty() {
            bar.inc_length(next.len() as u64);
            self.requested.extend(next.iter().cloned());
            let answers = concurrently(std::mem::take(&mut next), async |reference| {
                let found = manifest_and_related(registry, repo, &reference).await?;
                bar.inc(1);
                Ok(found.map(|found| (reference, found)))
            });
            for (reference, (Fetched { manifest, order, visibility, .. }, related)) in
                answers.await?.into_iter().flatten()
            {
                let digest = manifest.file.digest;
                if let Reference::Tag(tag) = &reference {
                    // A tag named after the image's own digest is an ordinary tag, and is exported only if selected.
                    if !selected.contains(&reference) && Subject::of_tag(tag, &digest).is_none() {
                        continue;
                    }
                    self.contents.tags.insert(tag.clone(), digest);
                }
                next.extend(related);
                let attached = self.attachment_tags.remove(&Subject::of(&digest)).into_iter().flatten();
                next.extend(
                    attached.chain(cosign_tags(&digest).filter(|_| repo.is_cached())).map(Reference::Tag),
                );
                for layer in &manifest.foreign_layers {
                    self.contents.blobs.extend(registry.has_blob(repo, *layer).await?.then_some(layer));
                }
                self.contents.order.extend(order.map(|order| (reference, order)));
                self.contents.visibility.extend(visibility.map(|visibility| (digest, visibility)));
                self.contents.add(manifest);
                read.push(digest);
            }
            next.retain(|reference| !self.requested.contains(reference));
        }
        Ok(read)
    }
}

/// Fetches a manifest with its children and referrers.
async fn manifest_and_related(
    registry: &Registry,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<(Fetched, Vec<Reference>)>, Failure> {
    let Some(mut fetched) = registry.manifest(repo, reference).await? else { return Ok(None) };
    // All manifests together might not fit in memory.
    fetched.bytes = Bytes::new();
    let referrers = registry.referrers(repo, fetched.manifest.file.digest).await?;
    let related = fetched.manifest.children.iter().map(|child| child.digest).chain(referrers);
    let related = related.map(Reference::Digest).collect();
    Ok(Some((fetched, related)))
}
