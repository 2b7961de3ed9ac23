//! Reads manifests for display. Whoever may push decides how large they are and how many an index lists, so one request
//! reads only so much.

use std::collections::BTreeMap;

use serde::Deserialize;
use trow_api_admin::types::browse::{IMAGE, NamedDocument};
use trow_raft_state::{ManifestRow, StateError, View};
use trow_raft_types::{Digest, RepoName};

use super::natural;

/// The bytes of manifests that one request reads.
const BUDGET: u64 = 16 << 20;
/// The longest text of a manifest or a configuration that is passed on, in bytes.
const TEXT_MAX: usize = 512;
/// How many tags name another image.
const NAMES: usize = 5;
const IMAGE_CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// Reads the manifests of one repository.
pub(super) struct Manifests<'v> {
    pub(super) view: &'v View,
    pub(super) repo: &'v RepoName,
    budget: u64,
}

/// A manifest or an index.
pub(super) struct Manifest {
    pub(super) row: ManifestRow,
    /// None if it is not understood, or the request has read too much.
    pub(super) body: Option<Body>,
}

#[derive(Deserialize)]
pub(super) struct Body {
    pub(super) config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
    pub(super) annotations: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Descriptor {
    pub(super) media_type: Option<String>,
    pub(super) digest: Digest,
    pub(super) size: u64,
    pub(super) platform: Option<Platform>,
    annotations: Option<BTreeMap<String, String>>,
}

/// As an index and a configuration write it.
#[derive(Clone, Default, Deserialize)]
pub(super) struct Platform {
    pub(super) os: Option<String>,
    pub(super) architecture: Option<String>,
    pub(super) variant: Option<String>,
}

impl<'v> Manifests<'v> {
    pub(super) fn new(view: &'v View, repo: &'v RepoName) -> Self {
        Manifests { view, repo, budget: BUDGET }
    }

    /// None if the repository does not have it.
    pub(super) fn read(&mut self, digest: &Digest) -> Result<Option<Manifest>, StateError> {
        let Some(row) = self.view.manifest(self.repo, digest)? else { return Ok(None) };
        let bytes = if self.spend(row.size) { self.view.body(digest)? } else { None };
        Ok(Some(Manifest { row, body: bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()) }))
    }

    /// Whether the request may read so many more bytes.
    pub(super) fn spend(&mut self, bytes: u64) -> bool {
        self.budget = self.budget.saturating_sub(bytes);
        self.budget > 0
    }

    pub(super) fn is_spent(&self) -> bool {
        self.budget == 0
    }

    /// The manifest with some of its tags.
    pub(super) fn named(&self, digest: Digest) -> Result<NamedDocument, StateError> {
        let tags = self.view.tags_of(self.repo, &digest)?;
        let (tags, _) = super::first_of(tags, NAMES, &|a, b| natural::compare(a.as_str(), b.as_str()));
        Ok(NamedDocument { digest, tags })
    }
}

impl Manifest {
    pub(super) fn layers(&self) -> &[Descriptor] {
        self.body.as_ref().and_then(|body| body.layers.as_deref()).unwrap_or_default()
    }

    /// What it lists, if it is an index.
    pub(super) fn listed(&self) -> Option<&[Descriptor]> {
        self.body.as_ref().filter(|body| body.config.is_none())?.manifests.as_deref()
    }

    pub(super) fn config(&self) -> Option<&Descriptor> {
        self.body.as_ref()?.config.as_ref()
    }

    /// Its configuration, if it is that of an image.
    pub(super) fn image_config(&self) -> Option<&Descriptor> {
        self.config()
            .filter(|config| config.media_type.as_deref().is_some_and(|it| IMAGE_CONFIGS.contains(&it)))
    }

    /// [`IMAGE`], or the type of the artifact.
    pub(super) fn kind(&self) -> String {
        let stated = self.row.artifact_type.as_deref().filter(|kind| !IMAGE_CONFIGS.contains(kind));
        // cosign and BuildKit give their artifacts the configuration of an image.
        let of_layer = self.layers().first().and_then(|layer| layer.media_type.as_deref());
        let of_layer =
            of_layer.filter(|kind| !kind.contains(".image.layer.") && !kind.contains(".image.rootfs."));
        cut(stated.or(of_layer).unwrap_or(IMAGE))
    }

    /// Its configuration and its layers together.
    pub(super) fn bytes(&self) -> Option<u64> {
        Some(total(self.layers().iter().chain([self.config()?])))
    }
}

impl Descriptor {
    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(name).map(String::as_str)
    }

    /// BuildKit lists provenance and SBOMs in the index, as if they were a platform.
    pub(super) fn is_attestation(&self) -> bool {
        self.annotation("vnd.docker.reference.type") == Some("attestation-manifest")
    }
}

impl Platform {
    /// Such as `linux/arm/v7`.
    pub(super) fn name(&self) -> Option<String> {
        let parts = [&self.os, &self.architecture, &self.variant].into_iter().flatten();
        let parts: Vec<&str> = parts.map(String::as_str).filter(|part| !part.is_empty()).collect();
        (!parts.is_empty()).then(|| cut(&parts.join("/")))
    }
}

pub(super) fn total<'d>(blobs: impl Iterator<Item = &'d Descriptor>) -> u64 {
    blobs.fold(0, |sum, blob| sum.saturating_add(blob.size))
}

/// The text, or its beginning with an ellipsis.
pub(super) fn cut(text: &str) -> String {
    match text.len() <= TEXT_MAX {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(TEXT_MAX)]),
    }
}
