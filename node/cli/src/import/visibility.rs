//! Decides which imported upstream images require a login, and reports the result.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use clap::Args;
use serde::Serialize;
use trow_api_spec::image::attachment::Subject;
use trow_api_spec::{UpstreamImage, UpstreamName};
use trow_raft_types::{Digest, Reference, Visibility};

use crate::client::registry::{Probe, Registry};
use crate::failure::Failure;
use crate::output::note;
use crate::transfer::contents::{Contents, Repositories};
use crate::transfer::{LISTED_MAX, concurrently};

/// The flags that set the visibility of upstream images.
#[derive(Debug, Default, Args)]
pub struct Flags {
    /// Allow pulls by upstream name without a login, except for images that are private here or at their source
    #[arg(long, conflicts_with = "private")]
    public: bool,
    /// With --public, also open images that are private in this registry
    #[arg(long, requires = "public")]
    override_private: bool,
    /// Require a login for pulls by upstream name
    #[arg(long)]
    private: bool,
}

/// The images that were imported under upstream names.
#[derive(Default, Serialize)]
pub struct UpstreamImages(Vec<ImportedImage>);

#[derive(Serialize)]
struct ImportedImage {
    name: String,
    requires_login: bool,
    #[serde(skip)]
    heading: &'static str,
}

impl Flags {
    /// Replaces the visibility that the source recorded with the one to store.
    pub fn apply(&self, plan: &mut Repositories) -> Result<(), Failure> {
        if (self.public || self.private) && !plan.keys().any(|repo| repo.is_imported()) {
            return Err(Failure::Usage(
                "--public and --private apply only to upstream names: add --upstream, or omit the flag"
                    .to_owned(),
            ));
        }
        for (repo, contents) in plan {
            let recorded = std::mem::take(&mut contents.visibility);
            if repo.is_imported() {
                self.mark(contents, &recorded);
            } else if recorded.values().any(|visibility| *visibility == Visibility::Private) {
                note(&format_args!(
                    "warning: an image was private at its source, but anyone who can pull from {repo} can pull it here"
                ));
            }
        }
        Ok(())
    }

    /// Keeps the restrictions of existing images and tags, as far as no flag lifts them, and decides about the images of
    /// unknown visibility.
    pub async fn keep_stricter(&self, registry: &Registry, plan: &mut Repositories) -> Result<(), Failure> {
        for (repo, contents) in
            plan.iter_mut().filter(|(repo, _)| repo.is_imported() && !self.override_private)
        {
            let manifests = contents.manifests.keys().map(|digest| (Reference::Digest(*digest), *digest));
            let references: Vec<_> = manifests.chain(image_references(contents)).collect();
            let probes = concurrently(references, async |(reference, digest)| {
                Ok((digest, registry.probe(repo, &reference).await?))
            });
            let mut probes = probes.await?;
            probes.retain(|(_, probe)| !self.public || probe.visibility == Some(Visibility::Private));
            if self.public && !probes.is_empty() {
                note(&format_args!(
                    "private images in {repo} stay private: to open them, add --override-private"
                ));
            }
            inherit(contents, &probes);
            if self.public {
                close_parents(contents, &probes);
            } else if probes.iter().all(|(_, probe)| probe.is_open) {
                open_unknown(contents, &probes);
            }
        }
        Ok(())
    }

    fn mark(&self, contents: &mut Contents, recorded: &BTreeMap<Digest, Visibility>) {
        let mut unlisted = contents.children();
        unlisted.retain(|child| !recorded.contains_key(child));
        let mut roots: BTreeSet<Digest> = contents.tags.values().copied().collect();
        roots.extend(contents.manifests.keys().filter(|digest| !unlisted.contains(digest)));
        for root in roots {
            match self.choose(recorded.get(&root).copied()) {
                None => {}
                // Children are public through their index, so that making it private later covers them.
                Some(Visibility::Public) => contents.restrict(root, Visibility::Public),
                // Children are pushed before their index, and must not be public in the meantime.
                Some(stricter) => {
                    contents.parts(root).into_iter().for_each(|part| contents.restrict(part, stricter))
                }
            }
        }
    }

    fn choose(&self, recorded: Option<Visibility>) -> Option<Visibility> {
        match recorded {
            _ if self.private => Some(Visibility::Private),
            None | Some(Visibility::Restricted) if self.public => Some(Visibility::Public),
            recorded => recorded,
        }
    }
}

impl UpstreamImages {
    /// Queries the registry for who can pull each image. That also depends on its policy and on earlier imports.
    pub async fn query(registry: &Registry, plan: &Repositories) -> Result<UpstreamImages, Failure> {
        let mut images = Vec::new();
        for (repo, contents) in plan {
            let Some(name) = UpstreamName::from_imported(repo) else { continue };
            let found = concurrently(image_references(contents), async |(reference, digest)| {
                let actual = registry.probe(repo, &Reference::Digest(digest)).await?.visibility;
                Ok(ImportedImage {
                    name: UpstreamImage { name: name.clone(), reference }.to_string(),
                    requires_login: actual.is_some_and(|actual| actual != Visibility::Public),
                    heading: heading(contents.visibility.get(&digest).copied(), actual),
                })
            });
            images.extend(found.await?);
        }
        images.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(UpstreamImages(images))
    }

    /// Returns whether no image was imported under an upstream name.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Applies the registry's stricter visibility. Each probe is for a manifest, or for a tag that will point to it.
fn inherit(contents: &mut Contents, probes: &[(Digest, Probe)]) {
    let is_stored = |(digest, probe): &&(Digest, Probe)| probe.digest == Some(*digest);
    let stored: BTreeSet<Digest> = probes.iter().filter(is_stored).map(|(digest, _)| *digest).collect();
    let marked = contents.visibility.clone();
    for (digest, probe) in probes {
        let own = marked.get(digest).copied();
        let Some(current) = probe.visibility.filter(|current| *current > own.unwrap_or(Visibility::Public))
        else {
            continue;
        };
        if probe.digest == Some(*digest) {
            contents.visibility.remove(digest);
        } else if own.is_some() && current != Visibility::Private {
            // The tag's old image may require a login only because its visibility is unknown.
            continue;
        }
        for part in contents.parts(*digest).difference(&stored) {
            contents.restrict(*part, current);
        }
    }
}

/// Marks an image as public if nothing restricts any part of it. In any other registry than an open one, it stays
/// unmarked, and requires a login.
fn open_unknown(contents: &mut Contents, probes: &[(Digest, Probe)]) {
    let stored = probes.iter().filter_map(|(digest, probe)| Some((*digest, probe.visibility?)));
    let marked = contents.visibility.iter().map(|(digest, visibility)| (*digest, *visibility));
    let closed = stored.chain(marked).filter(|(_, visibility)| *visibility != Visibility::Public);
    let closed: BTreeSet<Digest> = closed.flat_map(|(digest, _)| contents.parts(digest)).collect();
    let children = contents.children();
    let roots =
        contents.manifests.keys().filter(|digest| !children.contains(digest)).chain(contents.tags.values());
    for root in roots.copied().collect::<BTreeSet<_>>() {
        if contents.parts(root).is_disjoint(&closed) {
            contents.restrict(root, Visibility::Public);
        }
    }
}

/// Makes an index private if it would otherwise open one of these private manifests by listing it.
fn close_parents(contents: &mut Contents, private: &[(Digest, Probe)]) {
    let private: BTreeSet<Digest> = private.iter().filter_map(|(_, probe)| probe.digest).collect();
    for (root, visibility) in contents.visibility.clone() {
        let parts = contents.parts(root);
        if visibility == Visibility::Public && !parts.is_disjoint(&private) {
            parts.difference(&private).for_each(|part| contents.restrict(*part, Visibility::Private));
        }
    }
}

/// Returns the tags of the images, and the digests of the untagged images.
fn image_references(contents: &Contents) -> Vec<(Reference, Digest)> {
    let tagged: BTreeSet<_> = contents.tags.values().collect();
    let tags = contents.tags.iter().filter(|(tag, digest)| Subject::of_tag(tag, digest).is_none());
    let untagged = contents.images().into_iter().filter(|digest| !tagged.contains(digest));
    tags.map(|(tag, digest)| (Reference::Tag(tag.clone()), *digest))
        .chain(untagged.map(|digest| (Reference::Digest(digest), digest)))
        .collect()
}

/// Explains the `actual` visibility of an image that this import `marked`.
fn heading(marked: Option<Visibility>, actual: Option<Visibility>) -> &'static str {
    match (marked, actual) {
        (_, Some(Visibility::Public)) => "These images are public, and need no login:",
        (_, None) => "The registry does not report whether these images require a login:",
        (Some(Visibility::Public), _) => {
            "These images are marked public, but require a login because of this registry's access policy or settings:"
        }
        (_, Some(Visibility::Restricted)) => {
            "These images require a login. To change that, import them with --public:"
        }
        (_, Some(Visibility::Private)) => "These images are private, and require a login:",
    }
}

impl fmt::Display for UpstreamImages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for image in &self.0 {
            groups.entry(image.heading).or_default().push(&image.name);
        }
        for (heading, names) in groups {
            writeln!(f, "{heading}")?;
            names.iter().take(LISTED_MAX).try_for_each(|name| writeln!(f, "  {name}"))?;
            if names.len() > LISTED_MAX {
                writeln!(f, "  and {} more", names.len() - LISTED_MAX)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::registry::WriteAccess;
    use trow_layout::{Blob, Manifest};

    fn manifest(digest: Digest, children: &[Digest]) -> Manifest {
        Manifest {
            file: Blob { digest, size: 1 },
            media_type: String::new(),
            blobs: Vec::new(),
            foreign_layers: Vec::new(),
            children: children.iter().map(|digest| Blob { digest: *digest, size: 1 }).collect(),
            subject: None,
            is_sparse: false,
        }
    }

    #[test]
    fn an_index_that_lists_a_private_image_is_not_made_public() {
        let ([index, image], mut contents) =
            ([b"i", b"p"].map(|name| Digest::sha256(name)), Contents::default());
        contents.add(manifest(index, &[image]));
        contents.add(manifest(image, &[]));
        contents.restrict(index, Visibility::Public);
        let visibility = Some(Visibility::Private);
        close_parents(
            &mut contents,
            &[(
                image,
                Probe {
                    digest: Some(image),
                    order: None,
                    is_open: false,
                    access: WriteAccess::Allowed,
                    visibility,
                    level: 0,
                },
            )],
        );
        assert_eq!(contents.visibility, [(index, Visibility::Private)].into());
    }

    #[test]
    fn a_new_platform_or_a_new_image_under_a_private_tag_is_private_too() {
        let [index, platform, old] = [b"i", b"p", b"o"].map(|name| Digest::sha256(name));
        let (public, private) = (Some(Visibility::Public), Some(Visibility::Private));
        for (recorded, existing, current, expected) in [
            (None, index, private, [None, private]),
            (public, index, private, [None, private]),
            (None, old, private, [private, private]),
            (public, old, private, [private, private]),
            (public, old, Some(Visibility::Restricted), [public, None]),
            (None, old, public, [None, None]),
        ] {
            let mut contents = Contents::default();
            contents.add(manifest(index, &[platform]));
            contents.add(manifest(platform, &[]));
            contents.visibility.extend(recorded.map(|recorded| (index, recorded)));
            let probe = Probe {
                digest: Some(existing),
                order: None,
                is_open: false,
                access: WriteAccess::Allowed,
                visibility: current,
                level: 0,
            };
            inherit(&mut contents, &[(index, probe)]);
            assert_eq!([index, platform].map(|digest| contents.visibility.get(&digest).copied()), expected);
        }
    }
}
