//! Determines which manifests are scanned for an image, and combines their results.

use std::collections::BTreeSet;

use serde::Deserialize;
use trow_api_admin::types::platform::Platform;
use trow_api_admin::types::scan::ScanSummary;
use trow_api_admin::types::scan::worker::SAMPLE_SCANNER;
use trow_api_policy::vulnerability::Gap;
use trow_raft_state::{ManifestRow, StateError, View};
use trow_raft_types::{Digest, RepoName};

use crate::names::pull_name;
use crate::pulled::Pulled;
use crate::records::{ScanResult, Worker};

/// The maximum number of manifests that one image may consist of, including nested indexes.
const MANIFESTS_MAX: usize = 64;
const IMAGE_CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// A manifest that is scanned for an image.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) repo: RepoName,
    pub(crate) digest: Digest,
    pub(crate) platform: Option<Platform>,
    /// False for a platform of an upstream image that has not been cached yet.
    pub(crate) is_present: bool,
    /// Whether the image lists a wanted platform that the repository lacks. A pull may get it from an upstream.
    pub(crate) lacks_sibling: bool,
}

type Child = (Digest, Option<Platform>);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    digest: Digest,
    #[serde(default)]
    media_type: String,
    #[serde(default)]
    platform: serde_json::Value,
}

impl Fields {
    fn read(view: &View, manifest: &Digest) -> Result<Fields, StateError> {
        Ok(view.body(manifest)?.and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default())
    }

    /// Runtimes ignore `artifactType`, so this does too. Signatures and attestations have the config of an image, but
    /// no file system.
    fn is_image(&self) -> bool {
        let layers = self.layers.as_deref().unwrap_or_default();
        let is_file_system = |layer: &Descriptor| {
            layer.media_type.contains(".image.layer.") || layer.media_type.contains(".image.rootfs.")
        };
        self.config.as_ref().is_some_and(|config| IMAGE_CONFIGS.contains(&&*config.media_type))
            && (layers.is_empty() || layers.iter().any(is_file_system))
    }
}

fn is_index(row: &ManifestRow) -> bool {
    row.media_type.contains(".index.") || row.media_type.contains(".list.")
}

/// Returns the manifests to scan for the image `root`. There are none if it is not a container image for Linux, or if
/// it consists of too many.
pub(crate) fn parts(
    view: &View,
    repo: &RepoName,
    root: Digest,
    wanted: &[Platform],
) -> Result<Vec<Part>, StateError> {
    let (mut parts, mut next, mut seen) = (Vec::new(), vec![(root, None)], BTreeSet::from([root]));
    let mut lacks_sibling = false;
    while let Some((digest, platform)) = next.pop() {
        if seen.len() > MANIFESTS_MAX {
            return Ok(Vec::new());
        }
        match view.manifest(repo, &digest)? {
            None if digest != root => parts.push(Part { platform, ..Part::new(repo, digest, false) }),
            None => {}
            Some(row) if is_index(&row) => {
                let (children, lacks_one) = select(view, repo, Fields::read(view, &digest)?, wanted)?;
                lacks_sibling |= lacks_one;
                next.extend(children.into_iter().rev().filter(|(child, _)| seen.insert(*child)));
            }
            Some(_) if Fields::read(view, &digest)?.is_image() => {
                parts.push(Part { platform, ..Part::new(repo, digest, true) });
            }
            // A runtime would pick this manifest, so a result for the other ones must not stand for the image.
            Some(_) if platform.is_some() => return Ok(Vec::new()),
            Some(_) => {}
        }
    }
    Ok(parts.into_iter().map(|part| Part { lacks_sibling, ..part }).collect())
}

/// Returns the children of an index that match a wanted platform, or else its first one for Linux. A runtime can pick a
/// child without a platform anywhere, so these are always included. Also returns whether a wanted one is missing.
fn select(
    view: &View,
    repo: &RepoName,
    index: Fields,
    wanted: &[Platform],
) -> Result<(Vec<Child>, bool), StateError> {
    let is_wanted = |platform: &Platform| wanted.iter().any(|it| it.clone().normalized().matches(platform));
    let (mut children, mut lacks_one) = (Vec::new(), false);
    for Descriptor { digest, platform, media_type } in index.manifests.into_iter().flatten() {
        // The worker's pull caches a missing platform.
        let can_be_cached =
            repo.is_cached() && trow_api_spec::manifest::media_type::may_be_manifest(&media_type);
        let platform = Platform::deserialize(platform).ok().map(Platform::normalized);
        if can_be_cached || view.manifest(repo, &digest)?.is_some() {
            children.push((digest, platform));
        } else {
            lacks_one |= platform.as_ref().is_some_and(is_wanted);
        }
    }
    let platforms = || children.iter().filter_map(|(_, platform)| platform.as_ref());
    let fallback = platforms().find(|it| it.is_linux()).filter(|_| !platforms().any(is_wanted)).cloned();
    children.retain(|(_, platform)| {
        platform.as_ref().is_none_or(|it| is_wanted(it) || fallback.as_ref() == Some(it))
    });
    Ok((children, lacks_one))
}

/// Returns the platforms of the image `root` that `parts` does not include, with their manifests.
pub(crate) fn other_platforms(
    view: &View,
    repo: &RepoName,
    root: Digest,
    parts: &[Part],
) -> Result<Vec<(Digest, Platform)>, StateError> {
    let (mut others, mut next, mut seen) = (Vec::new(), vec![root], BTreeSet::from([root]));
    while let Some(index) = next.pop().filter(|_| seen.len() <= MANIFESTS_MAX) {
        if !view.manifest(repo, &index)?.is_some_and(|row| is_index(&row)) {
            continue;
        }
        for Descriptor { digest, platform, .. } in Fields::read(view, &index)?.manifests.into_iter().flatten()
        {
            match Platform::deserialize(platform).map(Platform::normalized) {
                _ if parts.iter().any(|part| part.digest == digest) => {}
                Ok(platform) if platform.to_string().starts_with("unknown/") => {}
                Ok(platform) => others.push((digest, platform)),
                Err(_) => next.extend(seen.insert(digest).then_some(digest)),
            }
        }
    }
    Ok(others)
}

impl Part {
    pub(crate) fn new(repo: &RepoName, digest: Digest, is_present: bool) -> Part {
        Part { repo: repo.clone(), digest, platform: None, is_present, lacks_sibling: false }
    }

    /// Returns the manifest's result. An upstream can serve a copy of any manifest, or list its digest, so the result is
    /// withheld from a repository that has never had the blobs.
    pub(crate) fn result(&self, view: &View) -> Result<ScanResult, StateError> {
        let mut result = ScanResult::of(view, &self.digest)?;
        let Some(scan) = &mut result.scan else { return Ok(result) };
        scan.gaps.extend(self.lacks_sibling.then_some(Gap::MissingPlatform));
        // A worker that reports no Java index is from a version that matches nothing but SBOMs.
        if scan.analysis.is_none() && Worker::read(view)?.is_some_and(|it| it.state.java_database.is_some()) {
            scan.gaps.push(Gap::SbomOnly);
        }
        let is_source = || match &scan.repo {
            Some(source) => Ok::<_, StateError>(*source == pull_name(&self.repo)),
            None if view.repos_with_manifest(&self.digest)?.iter().any(|it| !it.is_cached()) => Ok(false),
            None => {
                let since = view.manifest(&self.repo, &self.digest)?.map(|row| row.pushed_at);
                Ok(since.is_some() && since <= scan.read_before(view)?)
            }
        };
        let is_shared = self.is_present && (is_source()? || self.has_blobs(view)?);
        Ok(if is_shared { result } else { ScanResult { scan: None, ..result } })
    }

    /// Returns whether the repository has the manifest's blobs. A cached one must have had them.
    pub(crate) fn has_blobs(&self, view: &View) -> Result<bool, StateError> {
        if self.repo.is_cached() {
            return Pulled::exists(view, &self.repo, &self.digest);
        }
        let Some(row) = view.manifest(&self.repo, &self.digest)? else { return Ok(false) };
        row.blobs.iter().try_fold(true, |all, blob| Ok(all && view.link(&self.repo, blob)?.is_some()))
    }
}

/// Returns the result of each part.
pub(crate) fn results(view: &View, parts: &[Part]) -> Result<Vec<ScanResult>, StateError> {
    parts.iter().map(|part| part.result(view)).collect()
}

/// Combines the results of an image's parts.
pub(crate) fn summarize(results: &[ScanResult]) -> ScanSummary {
    let mut summary = ScanSummary {
        is_scanned: !results.is_empty() && results.iter().all(|result| result.scan.is_some()),
        has_failed: results.iter().any(|result| result.failure.is_some()),
        ..ScanSummary::default()
    };
    for scan in results.iter().filter_map(|result| result.scan.as_ref()) {
        summary.counts = summary.counts.worst(scan.counts);
        summary.fixable = summary.fixable.worst(scan.fixable);
        summary.gaps.extend(&scan.gaps);
        let is_sample = scan.scanner == SAMPLE_SCANNER;
        summary.is_sample |= is_sample;
        summary.database = summary.database.into_iter().chain((!is_sample).then_some(scan.database)).min();
    }
    summary.gaps.sort();
    summary.gaps.dedup();
    summary
}
