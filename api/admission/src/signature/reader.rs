//! Reads signatures from a local or an upstream repository.
//!
//! Reads are limited in size, and a blob is read only if it belongs to the repository. A read failure is never
//! reported as "not found".

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use serde::Deserialize;
use trow_api_oci::http::page::Page;
use trow_api_oci::migration::{Source, tolerate};
use trow_api_oci::registry::referrers::{self, ReferrersPage};
use trow_api_oci::upstreams::{PullError, Upstreams};
use trow_api_oci::{Blobs, ByteStream};
use trow_api_policy::signature::bundle::BUNDLE;
use trow_api_policy::signature::signed::{Descriptor, SIGNATURES_MAX};
use trow_api_policy::signature::simple_signing::{self, ARTIFACT};
use trow_api_policy::signature::{AttestationType, att_tag};
use trow_api_spec::UpstreamName;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::candidates::Wanted;

/// Maximum number of entries examined in a referrers list.
const REFERRERS_MAX: usize = 1000;
/// The artifact types of cosign's signatures.
const ARTIFACT_TYPES: [&str; 2] = [BUNDLE, ARTIFACT];

/// A repository to read signatures from.
pub(super) enum SignatureReader {
    /// A local repository.
    Own { metadata: Metadata, blobs: Arc<dyn Blobs>, repo: RepoName },
    /// A local repository, and the old registry that has what is not copied yet.
    Migrating { own: Box<SignatureReader>, source: Arc<dyn Source> },
    /// An upstream repository, read through the cache.
    Upstream { upstreams: Arc<dyn Upstreams>, name: UpstreamName },
    /// The manifests of an upstream repository that are cached. Only a blob that was evicted needs the upstream.
    Cached { stored: Box<SignatureReader>, upstream: Box<SignatureReader> },
}

/// A user-facing message that describes a read failure.
pub(super) type ReadFailure = String;

/// Referrers that may be signatures.
#[derive(Default)]
pub(super) struct Referrers {
    /// The distinct digests, with the most likely signatures first.
    pub(super) digests: Vec<Digest>,
    /// The reason why the list may be incomplete, if any.
    pub(super) incomplete: Option<ReadFailure>,
}

/// The first page of a referrers list.
#[derive(Default)]
struct ReferrerList {
    manifests: Vec<Referrer>,
    /// Whether the list has further entries.
    truncated: bool,
    /// The reason why the list may be stale or incomplete, if any.
    stale: Option<ReadFailure>,
}

#[derive(Deserialize)]
struct Index {
    #[serde(default)]
    manifests: Vec<Referrer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Referrer {
    digest: String,
    artifact_type: Option<String>,
    #[serde(default)]
    annotations: Option<BTreeMap<String, String>>,
}

impl SignatureReader {
    /// Returns the manifest that `tag` points to, or `None` if the tag does not exist.
    pub(super) async fn manifest_by_tag(&self, tag: &Tag) -> Result<Option<Bytes>, ReadFailure> {
        match self {
            SignatureReader::Own { metadata, repo, .. } => {
                let row = metadata.local().tag(repo, tag).map_err(state_failure)?;
                row.map_or(Ok(None), |row| own_manifest(metadata, repo, &row.digest))
            }
            SignatureReader::Migrating { own, source } => {
                let here = || Box::pin(own.manifest_by_tag(tag));
                migrating_manifest(here, &**source, Reference::Tag(tag.clone())).await
            }
            SignatureReader::Upstream { upstreams, name } => {
                upstream_manifest(upstreams.as_ref(), name, Reference::Tag(tag.clone())).await
            }
            SignatureReader::Cached { stored, upstream } => {
                match Box::pin(stored.manifest_by_tag(tag)).await? {
                    // Reading it through the cache applies the upstream's allow list, and delays its expiry.
                    Some(manifest) => upstream.manifest(&Digest::sha256(&manifest)).await,
                    None => Ok(None),
                }
            }
        }
    }

    /// Returns the manifest with this digest, or `None` if it does not exist.
    pub(super) async fn manifest(&self, digest: &Digest) -> Result<Option<Bytes>, ReadFailure> {
        match self {
            SignatureReader::Own { metadata, repo, .. } => own_manifest(metadata, repo, digest),
            SignatureReader::Migrating { own, source } => {
                migrating_manifest(|| Box::pin(own.manifest(digest)), &**source, Reference::Digest(*digest))
                    .await
            }
            SignatureReader::Upstream { upstreams, name } => {
                upstream_manifest(upstreams.as_ref(), name, Reference::Digest(*digest)).await
            }
            SignatureReader::Cached { upstream, .. } => Box::pin(upstream.manifest(digest)).await,
        }
    }

    /// Returns the image's referrers that may be `wanted`.
    pub(super) async fn referrers(&self, image: &Digest, wanted: &Wanted) -> Result<Referrers, ReadFailure> {
        let ReferrerList { mut manifests, truncated: more, stale } = self.list(image, None).await?;
        let mut incomplete = stale.or_else(|| more.then(too_many_signatures));
        if more {
            // The list was truncated and may have omitted signatures, so query them by artifact type.
            for kind in ARTIFACT_TYPES {
                match self.list(image, Some(kind)).await {
                    Ok(list) => manifests.extend(list.manifests),
                    Err(why) => incomplete = Some(why),
                }
            }
        }
        Ok(Referrers { digests: candidates(&manifests, wanted), incomplete })
    }

    /// Returns the first page of referrers, optionally filtered by artifact type.
    async fn list(&self, image: &Digest, kind: Option<&str>) -> Result<ReferrerList, ReadFailure> {
        match self {
            SignatureReader::Own { metadata, repo, .. } => {
                let page = Page { limit: REFERRERS_MAX, after: None };
                let page = referrers::read_page(&metadata.local(), repo, image, kind, &page);
                let ReferrersPage { descriptors: shown, next } = page.map_err(state_failure)?;
                let manifests = shown.iter().filter_map(|one| serde_json::from_slice(one).ok()).collect();
                Ok(ReferrerList { manifests, truncated: next.is_some(), stale: None })
            }
            SignatureReader::Migrating { own, source } => {
                let uncopied = source.referrers(image).await;
                let mut list = Box::pin(own.list(image, kind)).await?;
                list.stale = uncopied.as_ref().err().map(ToString::to_string);
                let uncopied =
                    uncopied.iter().flatten().filter_map(|(_, one)| serde_json::from_slice(one).ok());
                list.manifests.extend(uncopied.take(REFERRERS_MAX));
                Ok(list)
            }
            SignatureReader::Cached { stored, .. } => Box::pin(stored.list(image, kind)).await,
            SignatureReader::Upstream { upstreams, name } => {
                let relayed = match upstreams.referrers(name, image, kind).await {
                    Ok(relayed) => relayed,
                    Err(PullError::NotFound) => return Ok(ReferrerList::default()),
                    Err(error) => return Err(upstream_failure(name, &error)),
                };
                let index: Index = serde_json::from_slice(&relayed.json)
                    .map_err(|_| format!("failed to parse the signature list of {name}"))?;
                let mut manifests = index.manifests;
                let more = relayed.next.is_some() || manifests.len() > REFERRERS_MAX;
                manifests.truncate(REFERRERS_MAX);
                Ok(ReferrerList { manifests, truncated: more, stale: relayed.stale })
            }
        }
    }

    /// Reads a blob. Returns `None` if it does not exist or its size differs from the descriptor's.
    pub(super) async fn blob(&self, descriptor: &Descriptor) -> Result<Option<Bytes>, ReadFailure> {
        let size = descriptor.size;
        let body = match self {
            SignatureReader::Own { metadata, blobs, repo } => {
                let here = {
                    let view = metadata.local();
                    let linked = view.link(repo, &descriptor.digest).map_err(state_failure)?.is_some();
                    let row = view.blob(&descriptor.digest).map_err(state_failure)?;
                    linked && row.is_some_and(|row| row.size == size)
                };
                if !here {
                    return Ok(None);
                }
                blobs.open(&descriptor.digest, size, 0..size).await.map_err(|error| error.to_string())?
            }
            SignatureReader::Migrating { own, source } => {
                if let Some(here) = Box::pin(own.blob(descriptor)).await? {
                    return Ok(Some(here));
                }
                match source.blob(&descriptor.digest, None).await.map_err(|error| error.why)? {
                    Some((_, body)) => body,
                    None => return Box::pin(own.blob(descriptor)).await,
                }
            }
            SignatureReader::Cached { upstream, .. } => return Box::pin(upstream.blob(descriptor)).await,
            SignatureReader::Upstream { upstreams, name } => {
                // On a size mismatch no range is requested, which results in `PullError::Range`.
                let all = |is: u64| (is == size).then_some(0..size);
                match upstreams.blob(name, &descriptor.digest, &all).await {
                    Ok(content) => content.body,
                    Err(PullError::NotFound | PullError::Range { .. }) => return Ok(None),
                    Err(error) => return Err(upstream_failure(name, &error)),
                }
            }
        };
        read_body(body, size).await
    }
}

fn own_manifest(metadata: &Metadata, repo: &RepoName, digest: &Digest) -> Result<Option<Bytes>, ReadFailure> {
    let view = metadata.local();
    match view.manifest(repo, digest).map_err(state_failure)? {
        Some(row) if row.size <= MANIFEST_MAX as u64 => view.body(digest).map_err(state_failure),
        Some(_) => Err(manifest_too_large()),
        None => Ok(None),
    }
}

/// Reads a manifest `here` or from the source. Its copy may finish between the two.
async fn migrating_manifest<F: Future<Output = Result<Option<Bytes>, ReadFailure>>>(
    here: impl Fn() -> F,
    source: &dyn Source,
    reference: Reference,
) -> Result<Option<Bytes>, ReadFailure> {
    if let Some(manifest) = here().await? {
        return Ok(Some(manifest));
    }
    match tolerate(source.manifest(&reference, false).await).map_err(|error| error.why)? {
        (Some(found), _) if found.size > MANIFEST_MAX as u64 => Err(manifest_too_large()),
        (Some(found), _) => Ok(found.bytes),
        (None, _) => here().await,
    }
}

async fn upstream_manifest(
    upstreams: &dyn Upstreams,
    name: &UpstreamName,
    reference: Reference,
) -> Result<Option<Bytes>, ReadFailure> {
    match upstreams.manifest(name, &reference, false).await {
        Ok(pulled) if pulled.size > MANIFEST_MAX as u64 => Err(manifest_too_large()),
        Ok(pulled) => Ok(pulled.bytes),
        Err(PullError::NotFound) => Ok(None),
        Err(error) => Err(upstream_failure(name, &error)),
    }
}

/// Returns the digests of the referrers that may be `wanted`, with the most likely ones first. The artifact
/// type is unreliable: it depends on the tool that wrote the list, and cosign 3.0 uses the empty config's
/// media type. Referrers of other types are therefore sorted last instead of being excluded.
fn candidates(list: &[Referrer], wanted: &Wanted) -> Vec<Digest> {
    let mut candidates: Vec<&Referrer> =
        list.iter().filter(|one| one.chance(wanted) != Chance::None).collect();
    candidates.sort_by_key(|one| one.chance(wanted));
    let mut seen = HashSet::new();
    let digests = candidates.iter().filter_map(|one| one.digest.parse().ok());
    digests.filter(|digest| seen.insert(*digest)).collect()
}

/// How likely a referrer is to be what a search wants, most likely first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Chance {
    Likely,
    Untyped,
    OtherType,
    None,
}

impl Referrer {
    fn chance(&self, wanted: &Wanted) -> Chance {
        let says = self.annotations.as_ref().and_then(|annotations| wanted.is_annotated(annotations));
        match (says, self.artifact_type.as_deref()) {
            (Some(false), _) => Chance::None,
            (Some(true), _) => Chance::Likely,
            (None, Some(kind)) if ARTIFACT_TYPES.contains(&kind) => Chance::Likely,
            (None, None | Some("" | "application/vnd.oci.empty.v1+json")) => Chance::Untyped,
            (None, Some(_)) => Chance::OtherType,
        }
    }
}

/// Returns whether a repository has nothing that looks like a signature of the image, or like that `attestation`.
pub(crate) fn lacks_signature(
    view: &View,
    repo: &RepoName,
    image: &Digest,
    attestation: Option<&AttestationType>,
) -> Result<bool, StateError> {
    let wanted = attestation.cloned().map_or(Wanted::Signatures, Wanted::Attestations);
    let tag = if attestation.is_some() { att_tag::tag(image) } else { simple_signing::tag(image) };
    let mut lacks_it = tag.map(|tag| view.tag(repo, &tag)).transpose()?.flatten().is_none();
    view.referrers(repo, image, None, &mut |_, descriptor| {
        lacks_it &= serde_json::from_slice::<Referrer>(descriptor)
            .is_ok_and(|it| it.chance(&wanted) > Chance::Untyped);
        Ok(lacks_it)
    })?;
    Ok(lacks_it)
}

/// Reads the entire body. Returns `None` if its length is not `size`.
async fn read_body(mut body: ByteStream, size: u64) -> Result<Option<Bytes>, ReadFailure> {
    let mut whole = Vec::new();
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|_| "a signature download was interrupted".to_owned())?;
        if (whole.len() + chunk.len()) as u64 > size {
            return Ok(None);
        }
        whole.extend_from_slice(&chunk);
    }
    Ok((whole.len() as u64 == size).then(|| whole.into()))
}

pub(super) fn too_many_signatures() -> ReadFailure {
    format!("the image exceeds the limit of {SIGNATURES_MAX} signatures")
}

pub(super) fn manifest_too_large() -> ReadFailure {
    "the signature manifest is too large".to_owned()
}

fn upstream_failure(name: &UpstreamName, error: &PullError) -> ReadFailure {
    match error {
        PullError::Unavailable { why, .. } => why.clone(),
        error => format!("{name}: {error}"),
    }
}

fn state_failure(error: StateError) -> ReadFailure {
    tracing::error!(cause = %error, "failed to read image signatures from the metadata store");
    "internal error; see the node's log".to_owned()
}
