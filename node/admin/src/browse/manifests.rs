//! Reads manifests for display. Clients control the size of manifests and indexes, so each request has a
//! read budget.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use trow_api_admin::artifact::{self, AttachmentKind};
use trow_api_admin::types::browse::{IMAGE, ManifestRef};
use trow_raft_state::{ManifestRow, StateError, View};
use trow_raft_types::{Digest, RepoName};

use super::natural;

/// The number of manifest bytes that one request may read.
const BUDGET: u64 = 16 << 20;
/// The maximum length of a string returned from a manifest or config, in bytes.
const TEXT_MAX: usize = 512;
/// The maximum number of tags in a reference to another image.
const REFERENCE_TAGS_MAX: usize = 5;
const IMAGE_CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
/// The annotation or label that describes an image.
pub(super) const DESCRIPTION: &str = "org.opencontainers.image.description";
/// The annotation that names a layer's file for ORAS.
pub(super) const TITLE: &str = "org.opencontainers.image.title";
/// The annotations in which cosign 3, cosign 2 and BuildKit state the predicate type of an attestation.
const PREDICATE_TYPES: [&str; 3] =
    ["dev.sigstore.bundle.predicateType", "predicateType", "in-toto.io/predicate-type"];

/// Reads the manifests of one repository.
pub(super) struct ManifestReader<'v> {
    pub(super) view: &'v View,
    pub(super) repo: &'v RepoName,
    budget: u64,
}

/// A manifest or an index.
pub(super) struct Manifest {
    pub(super) row: ManifestRow,
    /// `None` if the manifest cannot be parsed or the read budget is exhausted.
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

/// A platform, as it appears in an index or an image config.
#[derive(Clone, Default, Deserialize)]
pub(super) struct Platform {
    pub(super) os: Option<String>,
    pub(super) architecture: Option<String>,
    pub(super) variant: Option<String>,
}

impl<'v> ManifestReader<'v> {
    pub(super) fn new(view: &'v View, repo: &'v RepoName) -> Self {
        ManifestReader { view, repo, budget: BUDGET }
    }

    /// Reads a manifest. Returns `None` if it is not in the repository.
    pub(super) fn read(&mut self, digest: &Digest) -> Result<Option<Manifest>, StateError> {
        let Some(row) = self.view.manifest(self.repo, digest)? else { return Ok(None) };
        let bytes = if self.spend(row.size) { self.view.body(digest)? } else { None };
        Ok(Some(Manifest { row, body: bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()) }))
    }

    /// Charges `bytes` to the read budget, and returns whether any budget remains.
    pub(super) fn spend(&mut self, bytes: u64) -> bool {
        self.budget = self.budget.saturating_sub(bytes);
        self.budget > 0
    }

    pub(super) fn is_spent(&self) -> bool {
        self.budget == 0
    }

    /// Returns a reference to the manifest with its first few tags.
    pub(super) fn manifest_ref(&self, digest: Digest) -> Result<ManifestRef, StateError> {
        let tags = self.view.tags_of(self.repo, &digest)?;
        let (tags, _) =
            super::top_n(tags, REFERENCE_TAGS_MAX, &|a, b| natural::compare(a.as_str(), b.as_str()));
        Ok(ManifestRef { digest, tags })
    }
}

impl Manifest {
    pub(super) fn layers(&self) -> &[Descriptor] {
        self.body.as_ref().and_then(|body| body.layers.as_deref()).unwrap_or_default()
    }

    /// Returns the child manifests if this is an index.
    pub(super) fn children(&self) -> Option<&[Descriptor]> {
        self.body.as_ref().filter(|body| body.config.is_none())?.manifests.as_deref()
    }

    pub(super) fn config(&self) -> Option<&Descriptor> {
        self.body.as_ref()?.config.as_ref()
    }

    /// Returns the config descriptor if it is an image config.
    pub(super) fn image_config(&self) -> Option<&Descriptor> {
        self.config()
            .filter(|config| config.media_type.as_deref().is_some_and(|it| IMAGE_CONFIGS.contains(&it)))
    }

    /// Returns [`IMAGE`] or the artifact type.
    pub(super) fn kind(&self) -> String {
        let stated = self.row.artifact_type.as_deref().filter(|kind| !IMAGE_CONFIGS.contains(kind));
        // cosign and BuildKit use the image config media type for their artifacts.
        let of_layer = self.layers().first().and_then(|layer| layer.media_type.as_deref());
        let of_layer =
            of_layer.filter(|kind| !kind.contains(".image.layer.") && !kind.contains(".image.rootfs."));
        truncate(stated.or(of_layer).unwrap_or(IMAGE))
    }

    /// Returns the config descriptor if the config can describe the image or artifact.
    pub(super) fn readable_config(&self) -> Option<&Descriptor> {
        let is_known = || [artifact::CHART, artifact::MODEL].contains(&artifact::label(&self.kind()));
        self.image_config().or_else(|| self.config().filter(|_| is_known()))
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.body.as_ref()?.annotations.as_ref()?.get(name).map(String::as_str)
    }

    pub(super) fn description(&self) -> Option<String> {
        self.annotation(DESCRIPTION).filter(|text| !text.trim().is_empty()).map(truncate)
    }

    fn own_predicate_type(&self) -> Option<&str> {
        PREDICATE_TYPES.iter().find_map(|name| self.annotation(name))
    }

    /// Returns the predicate types of the attestations in this manifest.
    pub(super) fn predicate_types(&self) -> BTreeSet<&str> {
        self.layers().iter().filter_map(Descriptor::predicate_type).chain(self.own_predicate_type()).collect()
    }

    /// Returns what this manifest contains if it is an attachment. Predicate types are more specific than media types.
    pub(super) fn attachment_kinds(&self) -> BTreeSet<AttachmentKind> {
        let predicates = self.predicate_types();
        if !predicates.is_empty() {
            return predicates
                .into_iter()
                .filter_map(|predicate| AttachmentKind::of("", Some(predicate)))
                .collect();
        }
        if self.annotation("dev.sigstore.bundle.content") == Some("message-signature") {
            return [AttachmentKind::Signature].into();
        }
        AttachmentKind::of(&self.kind(), None)
            .or_else(|| self.layers().first()?.attachment_kind())
            .into_iter()
            .collect()
    }

    /// Returns the total size of the config and layers.
    pub(super) fn bytes(&self) -> Option<u64> {
        Some(total_size(self.layers().iter().chain([self.config()?])))
    }
}

impl Descriptor {
    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(name).map(String::as_str)
    }

    fn predicate_type(&self) -> Option<&str> {
        PREDICATE_TYPES.iter().find_map(|name| self.annotation(name))
    }

    pub(super) fn attachment_kind(&self) -> Option<AttachmentKind> {
        AttachmentKind::of(self.media_type.as_deref().unwrap_or_default(), self.predicate_type())
    }

    /// Returns the file name from ORAS, ModelPack or its predecessor.
    pub(super) fn file_name(&self) -> Option<String> {
        [TITLE, "org.cncf.model.filepath", "org.cnai.model.filepath"]
            .iter()
            .find_map(|name| self.annotation(name))
            .map(truncate)
    }

    pub(super) fn is_chart_archive(&self) -> bool {
        matches!(
            self.media_type.as_deref(),
            Some("application/vnd.cncf.helm.chart.content.v1.tar+gzip" | "application/tar+gzip")
        )
    }

    /// BuildKit lists provenance and SBOMs in the index, as if they were a platform.
    pub(super) fn is_attestation(&self) -> bool {
        self.annotation("vnd.docker.reference.type") == Some("attestation-manifest")
    }
}

impl Platform {
    /// Returns the platform name, such as `linux/arm/v7`.
    pub(super) fn name(&self) -> Option<String> {
        let parts = [&self.os, &self.architecture, &self.variant].into_iter().flatten();
        let parts: Vec<&str> = parts.map(String::as_str).filter(|part| !part.is_empty()).collect();
        (!parts.is_empty()).then(|| truncate(&parts.join("/")))
    }
}

pub(super) fn total_size<'d>(blobs: impl Iterator<Item = &'d Descriptor>) -> u64 {
    blobs.fold(0, |sum, blob| sum.saturating_add(blob.size))
}

/// Truncates `text` to `TEXT_MAX` bytes, and marks truncation with an ellipsis.
pub(super) fn truncate(text: &str) -> String {
    match text.len() <= TEXT_MAX {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(TEXT_MAX)]),
    }
}
