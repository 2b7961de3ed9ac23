//! Verifies the images of one repository: their manifests, children and blobs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use trow_api_admin::types::replication::VerifyResult::{
    self, BrokenAtSource, ChangedHere, Failed, Missing, Same, Unsupported,
};
use trow_raft_types::{Digest, Reference};

use super::{Verification, lock};
use crate::error::CopyError;
use crate::repository::{DEPTH_MAX, Repo};

/// A result with its reason. The greater of two is the worse.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Verdict(pub(super) VerifyResult, pub(super) String);

const SAME: Verdict = Verdict(Same, String::new());

impl From<CopyError> for Verdict {
    fn from(error: CopyError) -> Verdict {
        let result = match error {
            CopyError::Broken(_) => BrokenAtSource,
            CopyError::Unsupported(_) => Unsupported,
            _ => Failed,
        };
        Verdict(result, error.to_string())
    }
}

pub(super) struct Checker<'a> {
    verification: &'a Verification,
    pub(super) repo: &'a Repo,
    /// The verdict on each manifest that was checked.
    checked: Mutex<HashMap<Digest, Verdict>>,
    /// The manifests whose attachments remain to be checked.
    found: Mutex<BTreeSet<Digest>>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(verification: &'a Verification, repo: &'a Repo) -> Checker<'a> {
        Checker { verification, repo, checked: Mutex::default(), found: Mutex::default() }
    }

    pub(super) fn has_checked(&self, digest: &Digest) -> bool {
        lock(&self.checked).contains_key(digest)
    }

    pub(super) fn take_found(&self) -> BTreeSet<Digest> {
        std::mem::take(&mut lock(&self.found))
    }

    /// Returns the manifests that the rule has copied or queued, but that no tag has led to.
    pub(super) fn untagged(&self) -> Result<BTreeSet<Reference>, CopyError> {
        let (view, id, name) = (self.repo.view(), self.repo.rule.id, &self.repo.local);
        let mut all = view.queued_in(id, name, usize::MAX)?;
        for (reference, digest) in view.seen_in(id, name)? {
            all.extend(view.manifest(name, &digest)?.map(|_| reference));
        }
        Ok(all
            .into_iter()
            .filter(|one| matches!(one, Reference::Digest(digest) if !self.has_checked(digest)))
            .collect())
    }

    /// Checks a reference. Returns `None` if the source does not have it.
    pub(super) async fn reference(&self, reference: &Reference) -> Result<Option<Verdict>, CopyError> {
        let Some(source) = self.repo.resolve(reference).await? else { return Ok(None) };
        let local = self.repo.state(reference)?;
        let (is_seen, here) = (local.seen == Some(source), local.target);
        let queued = self.repo.view().queued(self.repo.rule.id, &self.repo.item(reference.clone()))?;
        let failure = queued.map(|row| row.reason).unwrap_or_default();
        Ok(Some(match here {
            Some(here) if here == source => self.manifest(source, 0).await?,
            Some(here) if is_seen => {
                Verdict(ChangedHere, format!("it is {here} here, and {source} at the source"))
            }
            None if is_seen => Verdict(ChangedHere, "it was deleted here".to_owned()),
            _ => match self.manifest(source, 0).await? {
                worse if worse.0 > Missing => worse,
                _ if !failure.is_empty() => Verdict(Missing, format!("its copy failed: {failure}")),
                _ if here.is_some() => Verdict(Missing, format!("the source's {source} has not been copied")),
                _ => Verdict(Missing, "it has not been copied".to_owned()),
            },
        }))
    }

    fn manifest(&self, digest: Digest, depth: usize) -> BoxFuture<'_, Result<Verdict, CopyError>> {
        async move {
            if let Some(verdict) = lock(&self.checked).get(&digest) {
                return Ok(verdict.clone());
            }
            if depth > DEPTH_MAX {
                return Err(CopyError::Unsupported(format!(
                    "it has more than {DEPTH_MAX} levels of manifests"
                )));
            }
            let verdict = match self.parts(digest, depth).await {
                Err(error @ CopyError::Unsupported(_)) => error.into(),
                other => other?,
            };
            lock(&self.checked).insert(digest, verdict.clone());
            Ok(verdict)
        }
        .boxed()
    }

    async fn parts(&self, digest: Digest, depth: usize) -> Result<Verdict, CopyError> {
        let (parsed, mut verdict) = match self.repo.local_manifest(&digest)? {
            Some(parsed) => (parsed, SAME),
            None if self.repo.state(&Reference::Digest(digest))?.seen.is_some() => {
                return Ok(Verdict(ChangedHere, format!("the manifest {digest} was deleted here")));
            }
            None => match self.repo.source_manifest(&digest, None).await? {
                Some(parsed) => {
                    (parsed, Verdict(Missing, format!("the manifest {digest} has not been copied")))
                }
                None => {
                    return Ok(Verdict(BrokenAtSource, format!("the source lacks the manifest {digest}")));
                }
            },
        };
        lock(&self.found).insert(digest);
        for blob in &parsed.manifest.blobs {
            verdict = verdict.max(self.blob(*blob, parsed.sizes[blob]).await?);
        }
        for layer in parsed.manifest.foreign_layers.iter().flatten() {
            let layer = self.blob(*layer, parsed.sizes[layer]).await?;
            verdict = if layer.0 == BrokenAtSource { verdict } else { verdict.max(layer) };
        }
        for child in &parsed.manifest.children {
            verdict = verdict.max(self.manifest(*child, depth + 1).await?);
        }
        Ok(verdict)
    }

    async fn blob(&self, digest: Digest, size: u64) -> Result<Verdict, CopyError> {
        let Verification { blobs: done, counts, rule, .. } = self.verification;
        if self.repo.local_blob(&digest)?.is_some() {
            if !lock(done).contains(&digest)
                && rule.cx.blobs.locate_replicas(&digest).await?.confirmed.is_empty()
            {
                return Ok(Verdict(
                    Missing,
                    format!("no reachable node has the blob {digest}: run `trow scrub`"),
                ));
            }
            lock(done).insert(digest);
            return Ok(SAME);
        }
        if self.repo.remote()?.blob_size(&self.repo.source, &digest).await?.is_none() {
            return Ok(crate::blob::absent(&digest).into());
        }
        let is_lost = self.repo.view().blob(&digest)?.map(|blob| blob.lost);
        if is_lost != Some(false) && lock(done).insert(digest) {
            let mut counts = lock(counts);
            counts.bytes_to_copy = counts.bytes_to_copy.saturating_add(size);
        }
        let remedy = format!("`trow replication approve {} IMAGE` copies it again", rule.rule.name);
        Ok(Verdict(Missing, format!("the blob {digest} is missing: {remedy}")))
    }
}
