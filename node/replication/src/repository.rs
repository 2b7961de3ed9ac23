//! One repository under a rule, on both sides.

use std::sync::Arc;

use trow_api_oci::registry::blob::visible_size;
use trow_api_policy::replication::Mode;
use trow_api_spec::manifest::parse::{ParsedManifest, parse};
use trow_cache::upstream::remote::Remote;
use trow_cache::upstream::{ManifestInfo, UpstreamError};
use trow_raft_state::{StateError, View};
use trow_raft_types::replication::{LocalState, WorkItem};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use crate::error::CopyError;
use crate::rule::RuleHandle;

/// The maximum depth of nested indexes and of attachments of attachments.
pub(crate) const DEPTH_MAX: usize = 16;

/// A local repository and its source. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Repo {
    pub(crate) rule: Arc<RuleHandle>,
    pub(crate) local: RepoName,
    pub(crate) source: RepoName,
}

/// A repository's tag list.
#[derive(Default)]
pub(crate) struct TagList {
    pub(crate) tags: Vec<Tag>,
    /// Untagged manifests, which Trow up to 0.6 lists as tags.
    pub(crate) digests: Vec<Digest>,
    pub(crate) invalid: Vec<String>,
}

impl FromIterator<String> for TagList {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> TagList {
        let mut list = TagList::default();
        for name in names {
            match name.parse() {
                Ok(Reference::Tag(tag)) => list.tags.push(tag),
                Ok(Reference::Digest(digest)) => list.digests.push(digest),
                Err(_) => list.invalid.push(name),
            }
        }
        list
    }
}

impl Repo {
    /// Returns the repository, if it belongs to the rule.
    pub(crate) fn new(rule: &Arc<RuleHandle>, local: &RepoName) -> Result<Option<Repo>, StateError> {
        let Some(source) = rule.rule.source_name(local) else { return Ok(None) };
        let is_owned = !rule.cx.is_reserved(local) && rule.earlier_owner(local)?.is_none();
        Ok(is_owned.then(|| Repo { rule: rule.clone(), local: local.clone(), source }))
    }

    pub(crate) fn view(&self) -> View {
        self.rule.cx.metadata.local()
    }

    /// Returns the client for background work.
    pub(crate) fn remote(&self) -> Result<&Remote, CopyError> {
        Ok(&self.rule.remote()?.background)
    }

    pub(crate) fn item(&self, reference: Reference) -> WorkItem {
        WorkItem::of(&self.local, reference)
    }

    pub(crate) fn state(&self, reference: &Reference) -> Result<LocalState, StateError> {
        self.view().local_state(self.rule.id, &self.local, reference)
    }

    /// Returns whether the rule has handled a tag of the source.
    pub(crate) fn has_seen_tags(&self) -> Result<bool, StateError> {
        let seen = self.view().seen_in(self.rule.id, &self.local)?;
        Ok(seen.iter().any(|(reference, _)| matches!(reference, Reference::Tag(_))))
    }

    /// Returns the size of a blob if it can be pulled from the local repository.
    pub(crate) fn local_blob(&self, digest: &Digest) -> Result<Option<u64>, StateError> {
        visible_size(&self.view(), &self.local, digest)
    }

    /// Returns the manifest if the local repository has it.
    pub(crate) fn local_manifest(&self, digest: &Digest) -> Result<Option<ParsedManifest>, CopyError> {
        let view = self.view();
        let Some((row, bytes)) = view.manifest(&self.local, digest)?.zip(view.body(digest)?) else {
            return Ok(None);
        };
        parse(*digest, Some(&row.media_type), bytes)
            .map(Some)
            .map_err(|error| unsupported(digest, error.message()))
    }

    /// Returns the source's digest for a reference.
    pub(crate) async fn resolve(&self, reference: &Reference) -> Result<Option<Digest>, CopyError> {
        Ok(self.describe(reference, false).await?.map(|info| info.digest))
    }

    /// Resolves a reference at the source. If the caller `needs_body`, the result usually has it.
    pub(crate) async fn describe(
        &self,
        reference: &Reference,
        needs_body: bool,
    ) -> Result<Option<ManifestInfo>, CopyError> {
        let found = match needs_body {
            true => self.remote()?.resolve_with_body(&self.source, reference).await?,
            // A body from this request may not have been checked against a digest.
            false => self.remote()?.resolve(&self.source, reference).await?.map(ManifestInfo::without_body),
        };
        match found {
            Some(ManifestInfo { media_type, .. })
                if media_type.starts_with("application/vnd.docker.distribution.manifest.v1") =>
            {
                Err(CopyError::Unsupported(
                    "it is a Docker schema 1 image: pull and push it again to convert it".into(),
                ))
            }
            found => Ok(found),
        }
    }

    /// Validates a manifest of the source like a pushed one. It is fetched unless `known` has its body.
    pub(crate) async fn source_manifest(
        &self,
        digest: &Digest,
        known: Option<ManifestInfo>,
    ) -> Result<Option<ParsedManifest>, CopyError> {
        let found = match known.filter(|info| info.digest == *digest) {
            Some(ManifestInfo { media_type, bytes: Some(bytes), .. }) => Some((media_type, bytes)),
            _ => {
                let fetched = self.remote()?.manifest(&self.source, &Reference::Digest(*digest)).await?;
                fetched.map(|manifest| (manifest.media_type, manifest.bytes))
            }
        };
        let parsed = found.map(|(media_type, bytes)| parse(*digest, Some(&media_type), bytes)).transpose();
        parsed.map_err(|error| unsupported(digest, error.message()))
    }

    /// Returns the digests of a manifest's referrers at the source, or `None` if it has no referrers API.
    pub(crate) async fn referrers(&self, subject: &Digest) -> Result<Option<Vec<Digest>>, CopyError> {
        let found = self.remote()?.referrers(&self.source, subject).await?;
        Ok(found.map(|all| all.into_iter().map(|(digest, _)| digest).collect()))
    }

    /// Returns the source's tags, or `None` if it has no such repository.
    pub(crate) async fn tags(&self) -> Result<Option<TagList>, CopyError> {
        let names = self.absent_if_unknown(self.remote()?.tags(&self.source).await).await?;
        if names.is_none() && self.is_named() {
            let remote = &self.rule.rule.remote;
            return Err(CopyError::Broken(format!("the remote {remote} has no repository {}", self.source)));
        }
        Ok(names.map(TagList::from_iter))
    }

    /// Treats a denial as a miss if the source has never shown the repository, and otherwise works. Harbor and others
    /// deny access to repositories that do not exist, and during a migration, clients create new ones here.
    pub(crate) async fn absent_if_unknown<T>(
        &self,
        result: Result<Option<T>, UpstreamError>,
    ) -> Result<Option<T>, CopyError> {
        if !matches!(result, Err(UpstreamError::Denied(_))) || self.rule.rule.mode != Mode::Migrate {
            return Ok(result?);
        }
        self.rule.remote()?.relay.check_login(&self.source).await?;
        let is_expected = self.view().rule_repo(self.rule.id, &self.local)?.is_expected || self.is_named();
        let is_catalog_failing = self
            .rule
            .row()
            .is_ok_and(|row| !row.has_read_catalog && row.caught_up_at == 0 && !row.problem.is_empty());
        if is_expected || is_catalog_failing { Ok(result?) } else { Ok(None) }
    }

    fn is_named(&self) -> bool {
        self.rule.rule.named_repos().any(|name| name == self.source.as_str())
    }

    /// Converts the failure of one request to an outage, if a request that must succeed fails too.
    pub(crate) async fn diagnose(&self, error: CopyError) -> CopyError {
        let (CopyError::Remote(UpstreamError::Unavailable { why, .. }), Ok(remote)) = (&error, self.remote())
        else {
            return error;
        };
        if let Some(delay) = remote.rate_limited_for(&self.source) {
            return CopyError::Outage(why.clone(), delay);
        }
        let absent = Reference::Digest(Digest::sha256(b""));
        match remote.resolve(&self.source, &absent).await {
            Err(UpstreamError::Unavailable { why, .. }) => CopyError::Outage(why, Default::default()),
            _ => error,
        }
    }
}

fn unsupported(digest: &Digest, why: &str) -> CopyError {
    CopyError::Unsupported(format!("the manifest {digest} is not supported: {why}"))
}
