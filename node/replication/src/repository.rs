//! One repository under a rule, on both sides.

mod denials;
mod referrers;

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_api_oci::migration::Progress;
use trow_api_oci::registry::blob::visible_size;
use trow_api_spec::manifest::parse::{ParsedManifest, parse};
use trow_cache::upstream::remote::Remote;
use trow_cache::upstream::{ManifestInfo, UpstreamError};
use trow_raft_state::replication::RuleRow;
use trow_raft_state::{ChangeInfo, StateError, View};
use trow_raft_types::command::DISMISS_LEVEL;
use trow_raft_types::replication::{LocalState, RuleStep, SourceList, WorkItem};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use crate::context::Context;
use crate::error::CopyError;
use crate::rule::RuleHandle;
pub(crate) use denials::RecentTags;

/// The maximum depth of nested indexes and of attachments of attachments.
pub(crate) const DEPTH_MAX: usize = 16;
/// A repository that need not exist. Any response but a server error shows that the source works.
const PROBE_REPO: &str = "trow/probe";

/// The source's response to a request for a tag list.
pub(crate) type TagResponse = Result<Option<Vec<String>>, UpstreamError>;

/// A local repository and its source. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Repo {
    pub(crate) rule: Arc<RuleHandle>,
    pub(crate) local: RepoName,
    /// Its name at the remote, which is the target of a rule that pushes.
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
        let is_reserved = if rule.is_secondary() {
            !local.kind().accepts_replication()
        } else {
            rule.cx.is_reserved(local)
        };
        let is_owned = !is_reserved && rule.earlier_owner(local)?.is_none();
        Ok(is_owned.then(|| Repo { rule: rule.clone(), local: local.clone(), source }))
    }

    /// Returns a repository of a secondary, which has the same name at both sites.
    pub(crate) fn of_secondary(rule: &Arc<RuleHandle>, name: &RepoName) -> Repo {
        Repo { rule: rule.clone(), local: name.clone(), source: name.clone() }
    }

    /// Returns a repository under the rule that it belongs to, with that rule's state.
    pub(crate) fn owned(cx: &Arc<Context>, local: &RepoName) -> Result<Option<(Repo, RuleRow)>, StateError> {
        let view = cx.metadata.local();
        let (revision, policy) = cx.policy(&view)?;
        let Some((rule, row)) = policy.owner(&view, local)? else { return Ok(None) };
        let (rule, downloads) = (rule.clone(), cx.push_downloads.clone());
        let rule = Arc::new(RuleHandle { cx: cx.clone(), policy, revision, rule, id: row.id, downloads });
        Ok(Repo::new(&rule, local)?.map(|repo| (repo, row)))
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
        self.view().local_state(&self.rule.record()?, &self.local, reference)
    }

    /// Returns the references that rules have handled.
    pub(crate) fn seen(&self) -> Result<BTreeSet<Reference>, StateError> {
        let all = self.view().seen_in(&self.rule.record()?, &self.local)?;
        Ok(all.into_iter().filter(|(_, seen)| !seen.is_local).map(|(reference, _)| reference).collect())
    }

    /// Returns the log index at which a manifest or blob was last purged, or 0.
    pub(crate) fn purged_at(&self, digest: &Digest) -> Result<u64, StateError> {
        self.view().purged_at(&self.rule.record()?, digest)
    }

    /// Returns the last deletion of a reference here, if it is recorded.
    pub(crate) fn deletion(&self, reference: &Reference) -> Result<Option<ChangeInfo>, StateError> {
        Ok(self.view().seen(&self.rule.record()?, &self.local, reference)?.and_then(|seen| seen.deletion))
    }

    /// Returns whether a copied reference was dismissed, and has not changed since.
    pub(crate) fn is_dismissed(&self, reference: &Reference) -> Result<bool, StateError> {
        Ok(self
            .view()
            .seen(&self.rule.record()?, &self.local, reference)?
            .is_some_and(|seen| seen.is_dismissed))
    }

    /// Returns whether a manifest or blob was purged after the log index `after`, and is not here as a manifest again.
    pub(crate) fn is_purged(&self, digest: &Digest, after: u64) -> Result<bool, StateError> {
        Ok(self.purged_at(digest)? > after && self.view().manifest(&self.local, digest)?.is_none())
    }

    /// Returns whether a queued reference needs nothing from the source: it has arrived, or was changed or deleted
    /// here. A tag that is as it was copied is queued because it has moved.
    pub(crate) fn is_settled(&self, reference: &Reference) -> Result<bool, StateError> {
        let LocalState { target, seen } = self.state(reference)?;
        Ok(match reference {
            Reference::Tag(_) => target != seen,
            Reference::Digest(digest) => target.is_some() || seen.is_some() || self.is_purged(digest, 0)?,
        })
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

    /// Returns a manifest below a local one that the repository lacks.
    pub(crate) fn absent_child(&self, root: Digest) -> Result<Option<Digest>, StateError> {
        let (view, mut unvisited, mut seen) = (self.view(), vec![root], BTreeSet::new());
        while let Some(digest) = unvisited.pop() {
            let Some(row) = view.manifest(&self.local, &digest)? else { return Ok(Some(digest)) };
            unvisited.extend(row.children.into_iter().filter(|child| seen.insert(*child)));
        }
        Ok(None)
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
        let remote = self.remote()?;
        let found = match needs_body {
            true => remote.resolve_with_body(&self.source, reference).await,
            false => remote.resolve(&self.source, reference).await,
        };
        let found = self.absent_if_unlisted(remote, reference, found).await?;
        // A body from a HEAD's fallback may not have been checked against a digest.
        let found = if needs_body { found } else { found.map(ManifestInfo::without_body) };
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

    async fn record_served(&self, list: SourceList) -> Result<(), CopyError> {
        if self.rule.cx.metadata.check_level(DISMISS_LEVEL).is_err() {
            return Ok(());
        }
        self.rule.commit(RuleStep::Served { repo: self.local.clone(), list }).await
    }

    /// Returns the source's tags, or `None` if the repository is dismissed. One that clients have created here has none.
    pub(crate) async fn tags(&self) -> Result<Option<TagList>, CopyError> {
        let names = self.list_tags().await?;
        if self.is_still_dismissed(&names)? {
            return Ok(None);
        }
        let names = self.absent_if_unknown(names).await?;
        if self.view().rule_repo(self.rule.id, &self.local)?.is_dismissed {
            self.record_served(SourceList::Tags).await?;
        }
        match names {
            None if self.is_expected()? => Err(self.no_tag_list()),
            names => Ok(Some(names.into_iter().flatten().collect())),
        }
    }

    /// Returns whether the repository was dismissed, and this response for its tags does not show that it is back.
    pub(crate) fn is_still_dismissed(&self, names: &TagResponse) -> Result<bool, StateError> {
        let is_absent = match names {
            Ok(names) => names.as_ref().is_none_or(Vec::is_empty),
            Err(error) => matches!(error, UpstreamError::Denied(_)),
        };
        Ok(is_absent && self.view().rule_repo(self.rule.id, &self.local)?.is_dismissed)
    }

    /// Requests the source's tag list, which supersedes the one that explains denials.
    pub(crate) async fn list_tags(&self) -> Result<TagResponse, CopyError> {
        Ok(self.tag_listing().await?.0)
    }

    /// Like [`Repo::list_tags`], with what the list says about the source's own migration.
    pub(crate) async fn tag_listing(&self) -> Result<(TagResponse, Option<Progress>), CopyError> {
        let clients = self.rule.remote()?;
        let listing = clients.background.tag_listing(&self.source).await;
        clients.recent_tags.forget(&self.source);
        let migration = listing.as_ref().ok().and_then(|listing| listing.as_ref()?.migration);
        Ok((listing.map(|listing| listing.map(|listing| listing.names)), migration))
    }

    /// Returns the error for a 404 in place of the tag list of a repository that should exist.
    pub(crate) fn no_tag_list(&self) -> CopyError {
        let (remote, source) = (&self.rule.rule.remote, &self.source);
        match self.is_named() {
            true => CopyError::Broken(format!(
                "the remote {remote} has no repository {source}, or does not list its tags: in that case, queue them \
                 with `trow replication run {} {source}:TAG`",
                self.rule.rule.name
            )),
            // Registries also respond with 404 to a missing permission or a storage error, and so do proxies.
            false => CopyError::Rejected(format!(
                "the remote {remote} returns 404 for the tags of {source}: it is empty, deleted, hidden or unreadable. \
                 If it was deleted, run `trow replication dismiss {} {}`",
                self.rule.rule.name, self.local
            )),
        }
    }

    /// Returns whether the source has listed or served the repository, or an administrator has named it.
    pub(crate) fn is_expected(&self) -> Result<bool, StateError> {
        Ok(self.view().rule_repo(self.rule.id, &self.local)?.is_expected || self.is_named())
    }

    fn is_named(&self) -> bool {
        self.rule.rule.named_repos().any(|name| name == self.source.as_str())
    }

    /// Converts the failure of one request to an outage, if requests that do not involve this repository fail too.
    pub(crate) async fn diagnose(&self, error: CopyError) -> CopyError {
        let (CopyError::Remote(cause), Ok(remote)) = (&error, self.remote()) else { return error };
        let is_down = |result: Result<(), UpstreamError>| match result {
            Err(UpstreamError::Unavailable { why, .. }) => Some(why),
            _ => None,
        };
        let (absent, unrelated) =
            (Reference::Digest(Digest::sha256(b"")), PROBE_REPO.parse().expect("a valid name"));
        let outage = match cause {
            UpstreamError::Unavailable { why, .. } => {
                if let Some(delay) = remote.rate_limited_for(&self.source) {
                    return CopyError::Outage(why.clone(), delay);
                }
                match is_down(remote.resolve(&self.source, &absent).await.map(drop)) {
                    Some(_) => {
                        is_down(remote.resolve(&unrelated, &absent).await.map(drop)).map(|_| why.clone())
                    }
                    None => None,
                }
            }
            UpstreamError::Denied(_) => is_down(remote.check_login(&self.source).await),
            _ => None,
        };
        outage.map_or(error, |why| CopyError::Outage(why, Default::default()))
    }
}

/// Sends a request, and repeats it if the source responds with 404.
pub(crate) async fn twice<T, F>(request: impl Fn() -> F) -> Result<Option<T>, CopyError>
where
    F: Future<Output = Result<Option<T>, CopyError>>,
{
    match request().await? {
        None => request().await,
        found => Ok(found),
    }
}

/// Returns the error for a queued reference for which the source responds with 404.
pub(crate) fn not_served() -> CopyError {
    CopyError::Broken("it was queued, but the source does not serve it".to_owned())
}

fn unsupported(digest: &Digest, why: &str) -> CopyError {
    CopyError::Unsupported(format!("the manifest {digest} is not supported: {why}"))
}
