//! `GET image/contents`: reads what is inside a Helm chart, a model or an SBOM.
//!
//! The blobs are untrusted. Their size is limited before and after decompression, and so is the number of concurrent
//! reads.

mod chart;
mod model;
mod sbom;

use std::time::Duration;

use axum::response::Response;
use serde_json::Value;
use tokio::time::timeout;
use trow_api_admin::artifact::{self, AttachmentKind};
use trow_api_admin::endpoints::browse::GetContents;
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::contents::ArtifactContents;
use trow_api_policy::access::Verb;
use trow_api_spec::image::resolve;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use super::blob_source::BlobSource;
use super::manifests::{Descriptor, ManifestReader, total_size, truncate};
use super::platforms::CONFIG_MAX;
use super::{BrowseError, Repositories, Viewer, check_length, image, serve};
use crate::error::AdminError;
use crate::images::not_found;
use crate::request::Request;

/// The maximum size of a chart or an SBOM, in bytes.
const FILE_MAX: u64 = 16 << 20;
/// The timeout for waiting for other reads, and for reading one blob.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The digest and size of a blob, or the reason that it cannot be read.
type Source = Result<(Digest, u64), String>;

/// The blobs that describe an artifact.
enum Artifact {
    Chart { config: Source, archive: Source },
    Model { config: Source, bytes: u64 },
    Sbom(Source),
    Other,
}

pub(crate) async fn get(request: Request<GetContents, Repositories>) -> Result<ArtifactContents, Response> {
    let (state, viewer) = (&request.state, Viewer::with_cache(&request));
    serve(&request, &viewer, async {
        let GetContents { name, package } = request.parameters()?;
        let (repo, package) = (name.repo.clone(), package.unwrap_or_default());
        if !request.permissions.may(Verb::Pull, &repo) || !viewer.sees(&repo) {
            return Err(BrowseError::Hidden(Some(repo)));
        }
        check_length("package", &package)?;
        let reference = image::reference(&name)?;
        state.browse.is_stale().await;
        let artifact = state.browse.read(move |view| find(view, &repo, &reference)).await?;
        let artifact = artifact.ok_or_else(|| not_found(&name))?;
        if matches!(artifact, Artifact::Other) {
            return Ok(ArtifactContents::default());
        }
        let busy = |_| AdminError::Unavailable("too many artifacts are being read: try again".to_owned());
        let turn =
            timeout(TIMEOUT, state.browse.artifact_readers.clone().acquire_owned()).await.map_err(busy)?;
        let blobs = BlobSource::of(state, &name.repo);
        let fetch = |source| fetch(&blobs, source);
        let parse: Box<dyn FnOnce() -> ArtifactContents + Send> = match artifact {
            Artifact::Chart { config, archive } => {
                let (config, archive) = (fetch(config).await, fetch(archive).await);
                Box::new(move || chart::read(config, archive))
            }
            Artifact::Model { config, bytes } => {
                let config = fetch(config).await;
                Box::new(move || model::read(config, bytes))
            }
            Artifact::Sbom(file) => {
                let file = fetch(file).await;
                Box::new(move || sbom::read(file, &package))
            }
            Artifact::Other => Box::new(ArtifactContents::default),
        };
        // The permit covers the parsing even if the client disconnects.
        Ok(blocking(move || (parse(), turn).0).await)
    })
    .await
}

fn find(view: &View, repo: &RepoName, reference: &Reference) -> Result<Option<Artifact>, StateError> {
    let Some(digest) = resolve(view, repo, reference)? else { return Ok(None) };
    let Some(manifest) = ManifestReader::new(view, repo).read(&digest)? else { return Ok(None) };
    let source = |blob: Option<&Descriptor>, limit: u64| -> Result<Source, StateError> {
        // A sparse manifest can reference another repository's blob, which must not leak to its readers.
        let linked = match blob {
            Some(blob) if repo.is_cached() => Some((blob.digest, blob.size, false)),
            Some(blob) if view.link(repo, &blob.digest)?.is_some() => {
                view.blob(&blob.digest)?.map(|row| (blob.digest, row.size, row.lost))
            }
            _ => None,
        };
        Ok(match linked {
            Some((_, size, _)) if size > limit => {
                Err(format!("the file is larger than {}: pull the artifact to read it", human_bytes(limit)))
            }
            Some((digest, size, false)) => Ok((digest, size)),
            _ => Err("the file is missing: push the artifact again".to_owned()),
        })
    };
    let (kind, layers) = (manifest.kind(), manifest.layers());
    let is_sbom = |layer: &&Descriptor| layer.attachment_kind() == Some(AttachmentKind::Sbom);
    let declared_sbom =
        || layers.first().filter(|_| manifest.attachment_kinds().contains(&AttachmentKind::Sbom));
    Ok(Some(match artifact::label(&kind) {
        artifact::CHART => Artifact::Chart {
            config: source(manifest.config(), CONFIG_MAX)?,
            archive: source(layers.iter().find(|layer| layer.is_chart_archive()), FILE_MAX)?,
        },
        artifact::MODEL => Artifact::Model {
            config: source(manifest.config(), CONFIG_MAX)?,
            bytes: total_size(layers.iter()),
        },
        // cosign appends each new attestation.
        _ => match layers.iter().rfind(is_sbom).or_else(declared_sbom) {
            Some(layer) => Artifact::Sbom(source(Some(layer), FILE_MAX)?),
            None => Artifact::Other,
        },
    }))
}

async fn fetch(blobs: &BlobSource<'_>, source: Source) -> Result<Vec<u8>, String> {
    let why = match blobs {
        BlobSource::Pushed(_) => "no replica of the file responded: try again",
        BlobSource::Cached(_) => "the file is not cached: pull the artifact first",
    };
    timeout(TIMEOUT, blobs.read(source?)).await.ok().flatten().ok_or_else(|| why.to_owned())
}

/// Parses a config blob.
fn parse_config(config: Result<Vec<u8>, String>) -> Result<Value, String> {
    serde_json::from_slice(&config?).map_err(|_| "the config is not valid JSON".to_owned())
}

/// Returns the first of these JSON pointers that has a string or a number.
fn first_text(document: &Value, pointers: &[&str]) -> Option<String> {
    pointers.iter().find_map(|pointer| match document.pointer(pointer)? {
        Value::String(text) if !text.is_empty() => Some(truncate(text)),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    })
}
