//! Compares the tags of a plan with the registry's before anything is pushed, and merges signature tags.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trow_api_admin::text::pluralize;
use trow_layout::{Layout, Manifest};
use trow_raft_types::command::TagCondition;
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder, Tag};

use super::signatures::{self, Combined};
use crate::client::registry::{Probe, Registry, WriteAccess};
use crate::failure::Failure;
use crate::output::note;
use crate::transfer::contents::{Contents, Repositories};
use crate::transfer::{concurrently, fail_on_problems, progress, with_outcome};

/// The state that each tag had when it was checked. The push fails if the tag has changed since.
pub type TagConditions = BTreeMap<(RepoName, Tag), TagCondition>;

/// What the user has decided about conflicts.
#[derive(Clone, Copy)]
pub struct Choices {
    /// `--skip-conflicts`.
    pub skip: bool,
    /// `--overwrite`.
    pub overwrite: bool,
}

/// Fails with all conflicts, or with `skip` removes the conflicting tags from the plan.
pub async fn resolve(
    registry: &Registry,
    layout: &mut Layout,
    plan: &mut Repositories,
    Choices { skip, overwrite }: Choices,
) -> Result<TagConditions, Failure> {
    let (mut conditions, mut conflicts) = (TagConditions::new(), Vec::new());
    for (repo, contents) in plan {
        let tags = progress::of_count(&format!("checking tags of {repo}"), contents.tags.len());
        let probes = concurrently(tags.wrap_iter(contents.tags.clone().into_iter()), async |(tag, new)| {
            Ok((registry.probe(repo, &Reference::Tag(tag.clone())).await?, tag, new))
        });
        let mut repository =
            Repository { registry, layout, repo, contents, overwrite, replaced: BTreeSet::new() };
        for (probe, tag, new) in probes.await? {
            let unchanged = probe.digest.map_or(TagCondition::Absent, TagCondition::Is);
            conditions.insert((repo.clone(), tag.clone()), unchanged);
            if let Err(why) = repository.check_tag(&tag, new, probe).await? {
                repository.contents.tags.remove(&tag);
                conflicts.push(format!("{repo}:{tag} {why}"));
            }
        }
        repository.drop_replaced();
    }
    if skip {
        conflicts.sort();
        conflicts.drain(..).for_each(|conflict| note(&format_args!("warning: skipping a tag: {conflict}")));
    }
    fail_on_problems(conflicts).map_err(with_outcome("To import all other tags, pass --skip-conflicts."))?;
    Ok(conditions)
}

/// The check of one repository.
struct Repository<'a> {
    registry: &'a Registry,
    layout: &'a mut Layout,
    repo: &'a RepoName,
    contents: &'a mut Contents,
    overwrite: bool,
    /// The imported signature manifests whose tags now point to others.
    replaced: BTreeSet<Digest>,
}

/// The description of a conflict, which follows the tag's name.
type Conflict = String;

impl Repository<'_> {
    async fn check_tag(
        &mut self,
        tag: &Tag,
        new: Digest,
        probe: Probe,
    ) -> Result<Result<(), Conflict>, Failure> {
        if probe.digest != Some(new) && probe.access == WriteAccess::Denied {
            // This fails with the registry's explanation.
            self.registry.check_push(self.repo).await?;
        }
        let Some(old) = probe.digest.filter(|old| *old != new) else { return Ok(Ok(())) };
        let can_only_grow = probe.access != WriteAccess::Allowed;
        if signatures::is_list(tag, &new) && signatures::is_list(tag, &old) {
            return self.combine(tag, old, new, can_only_grow).await;
        }
        Ok(match probe.access {
            WriteAccess::Immutable => {
                Err(format!("is immutable and points to {old}, but the import has {new}"))
            }
            WriteAccess::CreateOnly => {
                Err(format!("points to {old}, and overwriting it requires the push permission"))
            }
            _ if signatures::is_list(tag, &old) => {
                Err(format!("has signatures, which the image {new} would replace"))
            }
            _ if self.overwrite || self.is_newer(tag, probe.order) => Ok(()),
            _ => Err(format!(
                "points to {old}, which may be newer than the import's {new}: to move it anyway, pass --overwrite"
            )),
        })
    }

    /// Returns whether the import's tag was set after the registry's, which has the push order `existing`.
    ///
    /// Clocks prove nothing across an air gap, so only the push order within one Trow cluster counts.
    fn is_newer(&self, tag: &Tag, existing: Option<SourceOrder>) -> bool {
        let imported = self.contents.order.get(&Reference::Tag(tag.clone()));
        existing.zip(imported).is_some_and(|(existing, imported)| imported.is_after(existing))
    }

    /// Points a signature tag to a manifest with the entries of both `old` and `new`.
    async fn combine(
        &mut self,
        tag: &Tag,
        old: Digest,
        new: Digest,
        can_only_grow: bool,
    ) -> Result<Result<(), Conflict>, Failure> {
        let repo = self.repo;
        let deleted = || Failure::Failed(format!("{repo}:{tag} was deleted during the import: run it again"));
        let existing = self.registry.manifest(repo, &Reference::Digest(old)).await?.ok_or_else(deleted)?;
        let imported = self.layout.manifest_bytes(self.contents.manifests[&new].file)?;
        let manifest = match signatures::combine(&existing.bytes, &imported, can_only_grow) {
            Err(why) => return Ok(Err(format!("cannot be merged with the imported signatures: {why}"))),
            Ok(Combined::Imported) => return Ok(Ok(())),
            Ok(Combined::Existing { others }) => {
                if others > 0 {
                    let others = pluralize(others as u64, "signature");
                    note(&format_args!("keeping {others} in {repo}:{tag} that the import does not have"));
                }
                self.layout.add_generated(existing.bytes);
                existing.manifest
            }
            Ok(Combined::Merged { manifest, config }) => {
                note(&format_args!("adding the imported signatures to the existing ones in {repo}:{tag}"));
                self.contents.blobs.extend(config.map(|config| self.layout.add_generated(config)));
                match self.add_manifest(manifest, &existing.manifest.media_type) {
                    Ok(manifest) => manifest,
                    Err(why) => {
                        return Ok(Err(format!("cannot be merged with the imported signatures: {why}")));
                    }
                }
            }
        };
        // The registry already has the blobs and children that the layout lacks.
        let digest = manifest.file.digest;
        self.contents
            .visibility
            .extend(self.contents.visibility.get(&new).map(|visibility| (digest, *visibility)));
        self.contents.manifests.insert(digest, manifest);
        self.contents.tags.insert(tag.clone(), digest);
        self.replaced.insert(new);
        Ok(Ok(()))
    }

    fn add_manifest(&mut self, bytes: Bytes, media_type: &str) -> Result<Manifest, String> {
        let file = self.layout.add_generated(bytes);
        self.layout.manifest(file, Some(media_type)).map_err(|error| error.to_string())
    }

    /// Removes the replaced manifests that nothing else references, and the blobs that only they use.
    fn drop_replaced(self) {
        let Repository { contents, replaced, .. } = self;
        if replaced.is_empty() {
            return;
        }
        let mut referenced = contents.children();
        referenced.extend(contents.tags.values());
        contents.manifests.retain(|digest, _| !replaced.contains(digest) || referenced.contains(digest));
        let used = contents
            .manifests
            .values()
            .flat_map(|manifest| manifest.blobs.iter().chain(&manifest.foreign_layers));
        let used: BTreeSet<_> = used.collect();
        contents.blobs.retain(|blob| used.contains(blob));
    }
}
