//! Handles PUT of a manifest: parses it, checks its references, and proposes one log entry.
//!
//! The manifest is durable once that entry is committed. Its references are checked when the entry is applied,
//! so no delete can intervene. The earlier check here only keeps invalid manifests out of the log.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use serde_json::json;
use trow_api_spec::image::attachment::Subject;
use trow_api_spec::manifest::parse::{ParsedManifest, parse, size_mismatch};
use trow_api_spec::text::excerpt;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{DATA_SAFETY_LEVEL, IMPORT_LEVEL, NewManifest, TagCondition};
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{
    Command, Digest, Marks, Outcome, Reference, Rejection, RepoName, SourceOrder, Tag, Visibility,
};

use super::{append, condition, placeholder};
use crate::auth::Sender;
use crate::http::body::RequestBody;
use crate::http::headers;
use crate::http::memory_budget::MemoryBudget;
use crate::http::query::Query;
use crate::migration::push::TagPush;
use crate::migration::{Source, tolerate};
use crate::registry::blob::visible_size;
use crate::registry::errors::{self, missing};
use crate::registry::metadata_reader::MetadataReader;
use crate::registry::propose::{unmovable, wait_for_propagation};
use crate::registry::quota::Quotas;

/// Maximum number of tags per push. The distribution-spec asks for at least 10.
const TAGS_MAX: usize = 100;
/// Maximum number of `OCI-Tag` header lines in a response. Beyond it, several tags share a line. Clients and
/// proxies reject responses with more than 100 header lines.
const TAG_LINES: usize = 50;
/// How long the reference check waits for a quorum. Equal to the wait for a read miss.
const CHECK_WAIT: Duration = Duration::from_secs(5);

/// A push of a manifest into `repo`.
pub(crate) struct ManifestPush<'a> {
    pub(crate) reader: &'a MetadataReader,
    pub(crate) metadata: &'a Metadata,
    pub(crate) quotas: &'a Quotas,
    /// `registry.sparse`.
    pub(crate) sparse: bool,
    /// `registry.delete`.
    pub(crate) deletes: bool,
    pub(crate) memory: &'a MemoryBudget,
    pub(crate) repo: &'a RepoName,
    pub(crate) sender: &'a Sender,
    /// The repository's old registry, if it is being migrated.
    pub(crate) source: Option<Arc<dyn Source>>,
}

/// The result of checking a manifest's references against the repository.
enum ReferenceCheck {
    /// All references exist and have the declared sizes.
    Complete,
    /// These digests are missing.
    Missing(Vec<Digest>),
    /// The declared size of this digest does not match its content.
    SizeMismatch { digest: Digest, size: u64, known: u64 },
}

impl ManifestPush<'_> {
    /// Handles the PUT.
    pub(crate) async fn put(
        &self,
        reference: &Reference,
        query: &Query,
        request: &HeaderMap,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let tags = tags(reference, query)?;
        let condition = condition::from_headers(request)?;
        if condition.is_some() && tags.is_empty() {
            return Err(condition::tag_required());
        }
        let content_type = request.get(CONTENT_TYPE).map(HeaderValue::to_str).transpose();
        let content_type = content_type.map_err(|_| {
            Error::new(Problem::ManifestInvalid, "Content-Type is not visible ASCII")
                .detail(json!({ "header": "Content-Type" }))
        })?;
        let (bytes, _reservation) = body.read_all(MANIFEST_MAX, self.memory).await?;
        let digest = match reference {
            Reference::Tag(_) => Digest::sha256(&bytes),
            Reference::Digest(digest) if Digest::of(digest.algorithm(), &bytes) == *digest => *digest,
            Reference::Digest(digest) => {
                return Err(Error::new(Problem::DigestInvalid, "the manifest does not match the digest")
                    .detail(json!({ "digest": digest, "has": Digest::of(digest.algorithm(), &bytes) })));
            }
        };
        let mut parsed = parse(digest, content_type, bytes)?;
        let mut source_order = source_order(request)?;
        parsed.manifest.marks = self.marks(request, &parsed.manifest)?;
        let permissions = &self.sender.permissions;
        placeholder::check(
            &self.metadata.local(),
            permissions,
            self.deletes,
            self.repo,
            &parsed.manifest,
            &tags,
        )?;
        if let Some(source) = &self.source {
            self.consult_source(&**source, &parsed, &tags, condition).await?;
        }
        self.check(&parsed).await?;
        if self.metadata.check_level(DATA_SAFETY_LEVEL).is_err() {
            self.require_pushed_layers(&mut parsed.manifest)?;
            source_order = None;
        }
        parsed.manifest.source_order = source_order;

        let subject = parsed.manifest.subject;
        self.quotas.check_manifest(self.metadata, Some(self.sender), self.repo, &parsed.manifest).await?;
        let index = self.commit(parsed.manifest, &tags, condition).await?;
        if self.repo.is_imported() {
            // Pulls by the upstream name read only the local metadata.
            wait_for_propagation(self.metadata, index).await;
        }
        let mut response = headers::created(self.repo, "manifests", &digest, index);
        if let Some(subject) = subject {
            headers::put(&mut response, headers::SUBJECT, &subject.to_string());
        }
        if let Some(order) = source_order {
            headers::put(&mut response, headers::PUSH_ORDER, &order.to_string());
        }
        if query.get("tag").is_some() {
            for line in tags.chunks(tags.len().div_ceil(TAG_LINES).max(1)) {
                let line: Vec<&str> = line.iter().map(Tag::as_str).collect();
                headers::put(&mut response, headers::TAG, &line.join(", "));
            }
        }
        Ok(response)
    }

    /// Checks the tags against the source of a migration, and waits for the parts that only the source has.
    async fn consult_source(
        &self,
        source: &dyn Source,
        parsed: &ParsedManifest,
        tags: &[Tag],
        condition: Option<TagCondition>,
    ) -> Result<(), Error> {
        let (repo, digest) = (self.repo, parsed.manifest.digest);
        let push = TagPush {
            repo,
            digest,
            condition,
            fixed: self.sender.permissions.unmovable_tags(repo),
            permissions: &self.sender.permissions,
        };
        let look = |view: &View| self.references(view, parsed).map(Some);
        let references = self.reader.confirm(CHECK_WAIT, look).await?.value;
        let affected = push.affected(&self.metadata.local(), tags)?;
        for tag in &affected {
            push.check(source, tag).await?;
        }
        if let Some(ReferenceCheck::Missing(missing)) = references {
            tolerate(source.copy_parts(parsed, &missing).await)?;
        }
        Ok(())
    }

    /// Returns the marks of a manifest, which an import declares. A visibility applies only to imported upstream images.
    fn marks(&self, request: &HeaderMap, manifest: &NewManifest) -> Result<Marks, Error> {
        let visibility = request.get(headers::VISIBILITY).filter(|_| self.repo.is_imported());
        let visibility = visibility.map(|value| value.to_str().unwrap_or_default().parse::<Visibility>());
        let visibility = visibility.transpose().map_err(|why| {
            Error::new(Problem::RequestInvalid, why.to_string())
                .detail(json!({ "header": "Trow-Visibility" }))
        })?;
        let mut is_sparse = request.get(headers::SPARSE).is_some_and(|value| value == "true");
        // The mark tells an index that was pushed without a platform from one that has lost it.
        if self.sparse && self.metadata.check_level(IMPORT_LEVEL).is_ok() {
            let view = self.metadata.local();
            for child in &manifest.children {
                is_sparse |= view.manifest(self.repo, child)?.is_none();
            }
        }
        Ok(Marks { visibility, is_sparse: is_sparse && !manifest.children.is_empty() })
    }

    /// Stores the manifest and returns the log index. An immutable tag moves only if that adds attachments to it.
    async fn commit(
        &self,
        manifest: NewManifest,
        tags: &[Tag],
        condition: Option<TagCondition>,
    ) -> Result<u64, Error> {
        let (repo, actor) = (self.repo, self.sender.permissions.caller().name());
        let command = |condition, sparse| Command::PutManifest {
            repo: repo.clone(),
            manifest: manifest.clone(),
            tags: tags.to_vec(),
            condition,
            sparse,
        };
        let fixed = self.sender.permissions.unmovable_tags(repo);
        let proposed =
            self.metadata.propose_with_immutable_tags(actor, command(condition, self.sparse), fixed);
        let applied = proposed.await.map_err(errors::from_propose_error)?;
        let Outcome::Rejected(Rejection::TagStays { tag, digest }) = &applied.outcome else {
            return errors::outcome(applied);
        };
        if Subject::of_tag(tag, digest).is_none() || tags != std::slice::from_ref(tag) {
            return Err(unmovable(&self.sender.permissions, repo, tag, digest, "push another tag"));
        }
        let look = |view: &View| append::only_adds(view, repo, tag, digest, &manifest).map(Some);
        let unmoved = TagCondition::Is(*digest);
        if condition.is_none_or(|condition| condition == unmoved)
            && self.reader.confirm(CHECK_WAIT, look).await?.value == Some(true)
        {
            let applied = self.metadata.propose(actor, command(Some(unmoved), false)).await;
            let applied = applied.map_err(errors::from_propose_error)?;
            if !matches!(applied.outcome, Outcome::Rejected(Rejection::ConditionFailed { .. })) {
                return errors::outcome(applied);
            }
        }
        Err(unmovable(
            &self.sender.permissions,
            repo,
            tag,
            digest,
            "a push can only add signatures or attestations to the current ones",
        ))
    }

    /// Converts foreign layers that are already in the repository into ordinary blob references, which every
    /// version keeps. Below feature level 10, foreign layers get no reference, and a leader of an earlier version
    /// garbage collects them.
    fn require_pushed_layers(&self, manifest: &mut NewManifest) -> Result<(), StateError> {
        let (view, mut absent) = (self.metadata.local(), Vec::new());
        for layer in manifest.foreign_layers.take().into_iter().flatten() {
            match visible_size(&view, self.repo, &layer)? {
                Some(_) => manifest.blobs.push(layer),
                None => absent.push(layer),
            }
        }
        manifest.blobs.sort_unstable();
        manifest.foreign_layers = Some(absent);
        Ok(())
    }

    /// Checks the references. If any are missing on this node, confirms that with a quorum.
    async fn check(&self, parsed: &ParsedManifest) -> Result<(), Error> {
        let look = |view: &View| self.references(view, parsed).map(Some);
        let certain = |view: &View| match self.references(view, parsed)? {
            ReferenceCheck::Missing(_) if !self.sparse => Ok(None),
            known => Ok(Some(known)),
        };
        let here = self.reader.local(certain)?;
        let found = match here {
            Some(found) => found,
            None => self.reader.confirm(CHECK_WAIT, look).await?,
        };
        match found.value {
            Some(ReferenceCheck::SizeMismatch { digest, size, known }) => {
                Err(size_mismatch(&digest, size, known))
            }
            Some(ReferenceCheck::Missing(digests)) if !self.sparse => {
                Err(missing(&digests).header(headers::LOG_ID, HeaderValue::from(found.log_index)))
            }
            _ => Ok(()),
        }
    }

    fn references(&self, view: &View, parsed: &ParsedManifest) -> Result<ReferenceCheck, StateError> {
        let manifest = &parsed.manifest;
        let mut missing = Vec::new();
        for (digest, size) in &parsed.sizes {
            let blob = visible_size(view, self.repo, digest)?;
            let child = view.manifest(self.repo, digest)?.map(|row| row.size);
            if let Some(known) = blob.or(child).filter(|known| known != size) {
                return Ok(ReferenceCheck::SizeMismatch { digest: *digest, size: *size, known });
            }
            let lacks_blob = blob.is_none() && manifest.blobs.binary_search(digest).is_ok();
            let lacks_child = child.is_none() && manifest.children.binary_search(digest).is_ok();
            if lacks_blob || lacks_child && !manifest.marks.is_sparse {
                missing.push(*digest);
            }
        }
        Ok(if missing.is_empty() { ReferenceCheck::Complete } else { ReferenceCheck::Missing(missing) })
    }
}

/// Parses the push order that an import declares for a copy.
fn source_order(request: &HeaderMap) -> Result<Option<SourceOrder>, Error> {
    let Some(value) = request.get(headers::PUSH_ORDER) else { return Ok(None) };
    let order = value.to_str().unwrap_or_default().parse::<SourceOrder>();
    order.map(Some).map_err(|why| {
        Error::new(Problem::RequestInvalid, why.to_string()).detail(json!({ "header": "Trow-Push-Order" }))
    })
}

/// Returns the deduplicated tags from the path and the `?tag=` parameters.
fn tags(reference: &Reference, query: &Query) -> Result<Vec<Tag>, Error> {
    let mut tags: Vec<Tag> = match reference {
        Reference::Tag(tag) => vec![tag.clone()],
        Reference::Digest(_) => Vec::new(),
    };
    for text in query.all("tag") {
        let tag: Tag = text.parse().map_err(|why: trow_raft_types::name::InvalidTag| {
            Error::new(Problem::ManifestInvalid, why.to_string()).detail(json!({ "tag": excerpt(text) }))
        })?;
        if !tags.contains(&tag) {
            tags.push(tag);
        }
        if tags.len() > TAGS_MAX {
            let why = format!("a push can set at most {TAGS_MAX} tags");
            return Err(Error::new(Problem::TooManyTags, why).detail(json!({ "max": TAGS_MAX })));
        }
    }
    Ok(tags)
}
