//! Parses pushed manifests: the image-spec's "Image Manifest" and "Image Index", and Docker's schema 2.
//!
//! The result contains everything that the log entry needs, so nodes never parse a manifest while applying it.
//! A manifest that two parsers could interpret differently is rejected.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;
use trow_raft_types::Digest;
use trow_raft_types::command::NewManifest;

use super::media_type::{self, Kind};
use super::strict_json::{UnknownKeys, check_unambiguous, confusable_key};
use crate::error::{Error, Problem};
use crate::text::excerpt;

/// A parsed manifest and the sizes that it declares.
#[derive(Debug)]
pub struct ParsedManifest {
    /// The manifest as it is written to the Raft log.
    pub manifest: NewManifest,
    /// The size that the descriptors declare for each digest.
    pub sizes: BTreeMap<Digest, u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestFields {
    schema_version: Option<serde_json::Value>,
    media_type: Option<String>,
    artifact_type: Option<String>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    manifests: Option<Vec<Descriptor>>,
    blobs: Option<Vec<Descriptor>>,
    subject: Option<Descriptor>,
    annotations: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    others: UnknownKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    #[serde(default)]
    media_type: String,
    digest: String,
    size: serde_json::Number,
    #[serde(default)]
    urls: Option<Vec<String>>,
    #[serde(flatten)]
    others: UnknownKeys,
}

/// The keys that determine the meaning of a descriptor.
const DESCRIPTOR_KEYS: [&str; 4] = ["mediaType", "digest", "size", "urls"];

/// The keys that determine the meaning of a manifest.
const MANIFEST_KEYS: [&str; 9] = [
    "schemaVersion",
    "mediaType",
    "artifactType",
    "config",
    "layers",
    "manifests",
    "blobs",
    "subject",
    "annotations",
];

/// Parses the manifest `bytes`, which has the digest `digest` and was pushed with `content_type`.
///
/// # Errors
/// `ManifestInvalid`, or `DigestInvalid` or `SizeInvalid` for an invalid descriptor.
pub fn parse(digest: Digest, content_type: Option<&str>, bytes: Bytes) -> Result<ParsedManifest, Error> {
    let malformed = |why: serde_json::Error| {
        invalid(format!("the manifest is not valid JSON: {why}"))
            .detail(json!({ "line": why.line(), "column": why.column() }))
    };
    check_unambiguous(&bytes).map_err(malformed)?;
    let document: ManifestFields = serde_json::from_slice(&bytes).map_err(malformed)?;
    check_case(&document.others, &MANIFEST_KEYS)?;
    let (media_type, kind) = media_type_of(content_type, document.media_type.as_deref())?;
    check_shape(kind, &document).map_err(|error| error.detail(json!({ "mediaType": media_type })))?;

    let mut references = References::default();
    let config_type = document.config.as_ref().map(|config| config.media_type.clone());
    for blob in
        document.config.iter().chain(document.layers.iter().flatten()).chain(document.blobs.iter().flatten())
    {
        references.blob(blob)?;
    }
    for child in document.manifests.iter().flatten() {
        // An index may list blobs as well, as those of build caches do.
        if media_type::may_be_manifest(&child.media_type) {
            references.child(child)?;
        } else {
            references.blob(child)?;
        }
    }
    let subject = match &document.subject {
        Some(subject) => Some(references.record(subject)?),
        None => None,
    };

    let nonempty = |text: Option<String>| text.filter(|text| !text.is_empty());
    let artifact_type = nonempty(document.artifact_type).or_else(|| nonempty(config_type));
    let descriptor = subject.map(|_| {
        let mut descriptor = json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() });
        if let Some(artifact_type) = &artifact_type {
            descriptor["artifactType"] = json!(artifact_type);
        }
        if let Some(annotations) = document.annotations.filter(|all| !all.is_empty()) {
            descriptor["annotations"] = json!(annotations);
        }
        Bytes::from(descriptor.to_string())
    });
    // A manifest cannot contain its own digest, so it never lists itself.
    let References { blobs, foreign_layers, children, sizes } = references;
    let manifest = NewManifest {
        digest,
        media_type: media_type.to_owned(),
        artifact_type,
        bytes,
        foreign_layers: Some(foreign_layers.difference(&blobs).copied().collect()),
        blobs: blobs.into_iter().collect(),
        children: children.into_iter().collect(),
        subject,
        descriptor,
        source_order: None,
        marks: Default::default(),
    };
    Ok(ParsedManifest { manifest, sizes })
}

fn invalid(why: impl Into<std::borrow::Cow<'static, str>>) -> Error {
    Error::new(Problem::ManifestInvalid, why)
}

/// Rejects keys that differ from a known key only in case. A case-insensitive parser could let them override
/// the value that Trow reads.
fn check_case(others: &UnknownKeys, known: &[&str]) -> Result<(), Error> {
    match confusable_key(others, known) {
        Some(key) => {
            Err(invalid("a key differs from a known one only in case").detail(json!({ "key": excerpt(key) })))
        }
        None => Ok(()),
    }
}

fn media_type_of(content_type: Option<&str>, declared: Option<&str>) -> Result<(&'static str, Kind), Error> {
    let content_type = content_type.map(|text| text.split(';').next().unwrap_or_default().trim());
    let content_type = content_type.filter(|text| !text.is_empty());
    let declared = declared.filter(|text| !text.is_empty());
    if let (Some(outside), Some(inside)) = (content_type, declared)
        && outside != inside
    {
        return Err(invalid("Content-Type and the manifest's mediaType differ")
            .detail(json!({ "contentType": excerpt(outside), "mediaType": excerpt(inside) })));
    }
    let text = content_type.or(declared).ok_or_else(|| {
        invalid("specify the manifest's media type in Content-Type")
            .detail(json!({ "header": "Content-Type" }))
    })?;
    media_type::known(text).ok_or_else(|| {
        invalid("unsupported manifest type: push an OCI manifest, an OCI index or Docker schema 2")
            .detail(json!({ "mediaType": excerpt(text) }))
    })
}

/// Rejects a manifest that one parser could interpret as an image and another as an index.
fn check_shape(kind: Kind, document: &ManifestFields) -> Result<(), Error> {
    let version = document.schema_version.as_ref();
    if version.is_some_and(|version| version.as_u64() != Some(2)) {
        return Err(invalid("schemaVersion must be 2"));
    }
    let image = document.config.is_some() || document.layers.is_some();
    match kind {
        Kind::Index if image || document.blobs.is_some() => {
            Err(invalid("an index must not have config, layers or blobs"))
        }
        Kind::Image if document.manifests.is_some() || document.blobs.is_some() => {
            Err(invalid("an image manifest must not have manifests or blobs"))
        }
        Kind::Artifact if image || document.manifests.is_some() => {
            Err(invalid("an artifact manifest must not have config, layers or manifests"))
        }
        Kind::Image if document.config.is_none() => Err(invalid("an image manifest must have a config")),
        _ => Ok(()),
    }
}

/// The deduplicated references of a manifest.
#[derive(Default)]
struct References {
    blobs: BTreeSet<Digest>,
    foreign_layers: BTreeSet<Digest>,
    children: BTreeSet<Digest>,
    sizes: BTreeMap<Digest, u64>,
}

impl References {
    fn blob(&mut self, descriptor: &Descriptor) -> Result<(), Error> {
        let digest = self.record(descriptor)?;
        // Clients can get a foreign layer elsewhere, so it need not be pushed.
        let has_urls = descriptor.urls.as_ref().is_some_and(|urls| !urls.is_empty());
        if has_urls || media_type::is_nondistributable(&descriptor.media_type) {
            self.foreign_layers.insert(digest);
        } else {
            self.blobs.insert(digest);
        }
        Ok(())
    }

    fn child(&mut self, descriptor: &Descriptor) -> Result<(), Error> {
        let digest = self.record(descriptor)?;
        self.children.insert(digest);
        Ok(())
    }

    fn record(&mut self, descriptor: &Descriptor) -> Result<Digest, Error> {
        check_case(&descriptor.others, &DESCRIPTOR_KEYS)?;
        let digest = crate::text::parse_digest(&descriptor.digest)?;
        let size = descriptor.size.as_u64().filter(|size| i64::try_from(*size).is_ok()).ok_or_else(|| {
            invalid("a descriptor's size must be a number of bytes, from 0 to 2^63 - 1")
                .detail(json!({ "digest": digest, "size": descriptor.size }))
        })?;
        match self.sizes.insert(digest, size) {
            Some(other) if other != size => Err(size_mismatch(&digest, size, other)),
            _ => Ok(digest),
        }
    }
}

/// Returns the 400 error for a descriptor that declares `size` for content of `known` bytes.
pub fn size_mismatch(digest: &Digest, size: u64, known: u64) -> Error {
    Error::new(Problem::SizeInvalid, "a descriptor's size does not match its content")
        .detail(json!({ "digest": digest, "size": size, "known": known }))
}

#[cfg(test)]
mod tests;
