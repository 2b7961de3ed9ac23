//! Checks whether a new Kubernetes node could pull the images in use during an outage of their upstreams.
//!
//! **Invariant:** an image is complete only if a quorum confirms its manifests, a reachable node has each blob, and
//! the Kubernetes nodes may pull it.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, stream};
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::cache_check::{CacheCheck, CacheProblem, IncompleteImage};
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::cooldown::{image_name, key};
use trow_api_oci::records::Record as _;
use trow_api_spec::UpstreamName;
use trow_api_spec::image::{self, imported};
use trow_blobs::ClusterState;
use trow_blobs::gc::in_use::NamedUse;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use super::hosts::{HostAccess, Hosts};
use super::records::UsedImage;
use super::{Image, ImagesInUse};
use crate::expiry::ExpiryError;
use crate::platform_images::{self, select};
use crate::signatures::resolved;

/// The number of images whose blobs are located concurrently.
const CONCURRENCY: usize = 8;

const UNTRACKED: &str = "workloads are not tracked; set retention.running = true on Trow nodes in Kubernetes";
const STALE: &str = "the leader has no current list of workloads; check its access to the Kubernetes API, or try again shortly";
const NO_NODES: &str = "the leader cannot list the Kubernetes nodes, so only its own platform was checked; grant it `list` \
    and `watch` on nodes";

/// What the metadata shows about an image.
enum Manifests {
    Unusable(CacheProblem, String),
    Platforms(Needs),
}

/// What the platforms need of an image.
struct Needs {
    root: Digest,
    /// The root, and the manifests of those platforms.
    manifests: BTreeSet<Digest>,
    /// The blobs that each platform needs from the cache, or `None` if it lacks a manifest.
    platforms: BTreeMap<String, Option<BTreeMap<Digest, u64>>>,
}

/// An image in use, with the parts that the metadata shows.
struct Inspected {
    image: Image,
    used: NamedUse,
    manifests: Manifests,
    access: HostAccess,
    is_purged: bool,
}

impl ImagesInUse {
    /// Checks the images on this node, which must be the leader, and updates the metric.
    pub(super) async fn check_here(&self) -> Result<CacheCheck, ExpiryError> {
        let _turn = self.checking.lock().await;
        let check = self.check_images().await.inspect_err(|_| self.counts.clear())?;
        let unknown = match check.running {
            // No image is known to be complete, and the other numbers are unknown.
            InUseTracking::Off => {
                self.counts.get_or_create(&[("state", "complete")]).set(0);
                return Ok(check);
            }
            InUseTracking::Stale => self.last_known_count().await?,
            InUseTracking::Fresh if check.unknown.is_some() => check.checked - check.images.len() as u64,
            InUseTracking::Fresh => 0,
        };
        let incomplete = check.images.len() as u64;
        let complete = check.checked.saturating_sub(incomplete + unknown);
        for (state, count) in [("complete", complete), ("incomplete", incomplete), ("unknown", unknown)] {
            self.counts.get_or_create(&[("state", state)]).set(count as i64);
        }
        Ok(check)
    }

    async fn last_known_count(&self) -> Result<u64, StateError> {
        let (view, mut count) = (self.parts.metadata.local(), 0);
        blocking(move || {
            UsedImage::scan(&view, |_, stored| count += u64::from(stored.value.is_needed)).map(|()| count)
        })
        .await
    }

    async fn check_images(&self) -> Result<CacheCheck, ExpiryError> {
        let inconclusive = |running, why: &str| CacheCheck {
            complete: false,
            running,
            unknown: Some(why.to_owned()),
            checked: 0,
            ignored: 0,
            need_login: 0,
            has_unreachable_nodes: false,
            images: Vec::new(),
        };
        if self.parts.list.is_none() {
            return Ok(inconclusive(InUseTracking::Off, UNTRACKED));
        }
        let Some(uses) = self.uses().await? else { return Ok(inconclusive(InUseTracking::Stale, STALE)) };
        let needed = uses.images.into_iter().filter(|(_, used)| !used.platforms.is_empty());
        let is_ignored =
            |(name, _): &Image| self.parts.ignored.iter().any(|it| it.matches(&name.to_string()));
        let (ignored, needed): (Vec<_>, Vec<_>) = needed.partition(|(image, _)| is_ignored(image));

        let (this, view) = (self.clone(), ClusterState::from(&self.parts.metadata).confirmed().await?);
        let inspect = move || {
            let hosts = Hosts::new(&view, &this.parts)?;
            needed
                .into_iter()
                .map(|(image, used)| this.inspect(&view, &hosts, image, used))
                .collect::<Result<Vec<_>, _>>()
        };
        let inspected = blocking(inspect).await?;
        let need_login = inspected.iter().filter(|image| image.access.needs_login).count() as u64;
        let located: Vec<_> =
            stream::iter(inspected).map(|it| self.locate(it)).buffer_unordered(CONCURRENCY).collect().await;
        let (checked, has_unreachable_nodes) =
            (located.len() as u64, located.iter().any(|(_, is_certain)| !is_certain));
        let mut images: Vec<_> = located.into_iter().filter_map(|(image, _)| image).collect();
        images.sort_by(|a, b| a.image.cmp(&b.image));
        let unknown = (!uses.are_platforms_known).then(|| NO_NODES.to_owned());
        let (complete, ignored) = (images.is_empty() && unknown.is_none(), ignored.len() as u64);
        Ok(CacheCheck {
            complete,
            running: InUseTracking::Fresh,
            unknown,
            checked,
            ignored,
            need_login,
            has_unreachable_nodes,
            images,
        })
    }

    /// Reads an image's manifests. Blocks.
    fn inspect(
        &self,
        view: &View,
        hosts: &Hosts,
        image: Image,
        used: NamedUse,
    ) -> Result<Inspected, StateError> {
        let (name, reference) = &image;
        let repo = name.as_stored();
        let manifests = match (imported::find(view, name, reference)?, image::resolve(view, repo, reference)?)
        {
            (Some((own, root)), _) => platforms(view, (Some(&own), repo), root, &used.platforms)?,
            (None, root) => match (self.parts.cache.denial(name, reference, root)?, root) {
                (Some(why), _) => Manifests::Unusable(CacheProblem::Denied, why),
                (None, None) => Manifests::Unusable(CacheProblem::Missing, "not cached".to_owned()),
                (None, Some(root)) => platforms(view, (None, repo), root, &used.platforms)?,
            },
        };
        let is_purged =
            UsedImage::get(view, &key(repo, reference))?.unwrap_or_default().value.is_purged(view, repo)?;
        let access = match &manifests {
            Manifests::Platforms(needs) => hosts.access(view, name, &needs.manifests)?,
            Manifests::Unusable(..) => hosts.access(view, name, &BTreeSet::new())?,
        };
        Ok(Inspected { image, used, manifests, access, is_purged })
    }

    /// Returns what else would keep a Pod from starting, although the image `root` is complete.
    async fn other_problem(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        root: Digest,
        used: &NamedUse,
    ) -> Option<String> {
        let fallback = match reference {
            Reference::Tag(tag) => {
                self.parts.cache.completer.fallback(name, tag, &super::platforms(used)).await
            }
            Reference::Digest(_) => Ok(None),
        };
        let previous = match fallback {
            Ok(Some((_, false))) => return Some("falls back to an incomplete earlier image".to_owned()),
            Ok(fallback) => fallback.map(|(previous, _)| previous),
            Err(error) => return Some(error.to_string()),
        };
        for digest in [root].into_iter().chain(previous) {
            if !self.parts.signatures.are_cached(resolved(name, reference, digest), &used.namespaces).await {
                return Some("lacks a signature or attestation that the image policy requires".to_owned());
            }
        }
        None
    }

    /// Locates an image's blobs. Returns its problem, and whether all nodes were searched.
    async fn locate(
        &self,
        Inspected { image: (name, reference), used, manifests, access, is_purged }: Inspected,
    ) -> (Option<IncompleteImage>, bool) {
        let (problem, reason, platforms, is_certain) = match manifests {
            Manifests::Unusable(problem, reason) => (problem, reason, Vec::from_iter(used.platforms), true),
            Manifests::Platforms(Needs { root, mut platforms, .. }) => {
                let blobs =
                    platforms.values().flatten().flatten().map(|(blob, size)| (*blob, *size)).collect();
                let missing = self.parts.cache.missing_blobs(&name, blobs).await;
                platforms.retain(|_, blobs| {
                    blobs.as_ref().is_none_or(|it| it.keys().any(|blob| missing.blobs.contains_key(blob)))
                });
                if platforms.is_empty() {
                    let (problem, reason) =
                        match (self.other_problem(&name, &reference, root, &used).await, access.denial) {
                            (Some(reason), _) => (CacheProblem::Incomplete, reason),
                            (None, Some(reason)) => (CacheProblem::Unauthorized, reason),
                            (None, None) => return (None, true),
                        };
                    let image = image_name(&name, &reference).to_string();
                    let [platforms, workloads] = [used.platforms, used.users].map(Vec::from_iter);
                    return (Some(IncompleteImage { image, problem, reason, platforms, workloads }), true);
                }
                let manifests = platforms.values().filter(|blobs| blobs.is_none()).count() as u64;
                let bytes = human_bytes(missing.blobs.values().copied().fold(0, u64::saturating_add));
                let parts = [
                    (manifests > 0).then(|| pluralize(manifests, "platform")),
                    (!missing.blobs.is_empty())
                        .then(|| format!("{} ({bytes})", pluralize(missing.blobs.len() as u64, "blob"))),
                ];
                let reason = format!("lacks {}", Vec::from_iter(parts.into_iter().flatten()).join(" and "));
                (CacheProblem::Incomplete, reason, platforms.into_keys().collect(), missing.is_certain)
            }
        };
        let (problem, reason) = match problem {
            CacheProblem::Missing | CacheProblem::Incomplete if is_purged => {
                (CacheProblem::Purged, "purged or deleted upstream".to_owned())
            }
            _ => (problem, reason),
        };
        let (image, workloads) = (image_name(&name, &reference).to_string(), Vec::from_iter(used.users));
        (Some(IncompleteImage { image, problem, reason, platforms, workloads }), is_certain)
    }
}

/// Returns what `wanted` needs of the image `root`. An imported image is read from its repository, and then from the cache.
fn platforms(
    view: &View,
    (imported, cached): (Option<&RepoName>, &RepoName),
    root: Digest,
    wanted: &BTreeSet<String>,
) -> Result<Manifests, StateError> {
    let images = platform_images::of(root, |digest| {
        let found = imported
            .into_iter()
            .chain([cached])
            .find_map(|repo| view.manifest_with_body(repo, digest).transpose());
        Ok::<_, StateError>(found.transpose()?.map(|(row, body)| (row.media_type, body)))
    })?;
    let is_stored = |blob: &Digest| match imported {
        Some(repo) => Ok::<_, StateError>(
            view.link(repo, blob)?.is_some() && view.blob(blob)?.is_some_and(|row| !row.lost),
        ),
        None => Ok(false),
    };
    let (mut needs, mut manifests) = (BTreeMap::new(), BTreeSet::from([root]));
    for platform in wanted {
        let selected =
            platform.parse().map(|it: Platform| select(&images, &it.normalized())).unwrap_or_default();
        manifests.extend(selected.iter().map(|image| image.digest));
        let mut blobs = BTreeMap::new();
        for (blob, size) in selected.iter().flat_map(|image| image.blobs()) {
            if !is_stored(&blob)? {
                blobs.insert(blob, size);
            }
        }
        // A workload cannot run on a platform that its image does not have, with or without an outage.
        if !selected.is_empty() {
            needs.insert(
                platform.clone(),
                selected.iter().all(|image| image.content.is_some()).then_some(blobs),
            );
        }
    }
    Ok(match needs.is_empty() {
        true => Manifests::Unusable(CacheProblem::NoPlatform, "has none of these platforms".to_owned()),
        false => Manifests::Platforms(Needs { root, manifests, platforms: needs }),
    })
}
