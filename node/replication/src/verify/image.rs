//! Verifies the images of one repository: their manifests, children and blobs.

use std::collections::{BTreeSet, HashMap};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use trow_api_admin::types::replication::VerifyResult::{
    self, BrokenAtSource, ChangedHere, Failed, Missing, Same, Unsupported,
};
use trow_raft_types::{Digest, Reference};

use super::Verification;
use crate::blob;
use crate::error::CopyError;
use crate::repository::{DEPTH_MAX, Repo, not_served};

/// A result with its reason. The greater of two is the worse.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Verdict(pub(crate) VerifyResult, pub(crate) String);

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
    /// The references that were waiting or had failed when the check began.
    pub(super) queued: BTreeSet<Reference>,
    /// The verdict on each manifest that was checked.
    checked: Mutex<HashMap<Digest, Verdict>>,
    /// The manifests whose attachments remain to be checked.
    found: Mutex<BTreeSet<Digest>>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(verification: &'a Verification, repo: &'a Repo) -> Result<Checker<'a>, CopyError> {
        let (view, rule) = (repo.view(), &repo.rule);
        let mut queued = BTreeSet::from_iter(view.queued_in(rule.id, &repo.local, usize::MAX)?);
        // A former owner may not have handed these over yet.
        for other in rule.policy.rules.iter().filter(|other| other.has_same_source(&rule.rule, &repo.local)) {
            let Some(row) = view.rule(&other.name)?.filter(|row| !row.is_finished) else { continue };
            let references = view.queued_in(row.id, &repo.local, usize::MAX)?.into_iter();
            queued.extend(
                references.filter(|one| matches!(one, Reference::Digest(_)) || rule.rule.selects_all_tags()),
            );
        }
        Ok(Checker { verification, repo, queued, checked: Mutex::default(), found: Mutex::default() })
    }

    pub(super) fn has_checked(&self, digest: &Digest) -> bool {
        self.checked.lock().contains_key(digest)
    }

    pub(super) fn take_found(&self) -> BTreeSet<Digest> {
        std::mem::take(&mut self.found.lock())
    }

    /// Returns the references to check even if the source does not list them: the queued ones, and the copies.
    pub(super) fn known(&self) -> Result<BTreeSet<Reference>, CopyError> {
        let mut all = self.queued.clone();
        for reference in self.repo.seen()? {
            let is_followed =
                matches!(reference, Reference::Digest(_)) || self.repo.rule.rule.selects_all_tags();
            if is_followed && self.repo.state(&reference)?.target.is_some() {
                all.insert(reference);
            }
        }
        Ok(all)
    }

    /// Checks a reference. Returns `None` if the source does not have it, and it need not arrive.
    pub(super) async fn reference(&self, reference: &Reference) -> Result<Option<Verdict>, CopyError> {
        let Some(source) = self.repo.resolve(reference).await? else {
            let is_awaited = self.queued.contains(reference) && !self.repo.is_settled(reference)?;
            return Ok(is_awaited.then(|| not_served().into()));
        };
        let local = self.repo.state(reference)?;
        let (is_seen, here) = (local.seen == Some(source), local.target);
        let queued = self.repo.view().queued(self.repo.rule.id, &self.repo.item(reference.clone()))?;
        let failure = queued.map(|row| row.reason).unwrap_or_default();
        Ok(Some(match here {
            Some(here) if here == source => self.manifest(source, 0).await?,
            _ if self.repo.is_purged(&source, 0)? => Verdict(ChangedHere, "it was purged here".to_owned()),
            // The source's image of a conflict is stored without a tag.
            Some(here) if is_seen => match self.manifest(source, 0).await? {
                Verdict(Missing, why) if self.repo.local_manifest(&source)?.is_none() => {
                    let (rule, repo) = (&self.repo.rule.rule.name, &self.repo.source);
                    Verdict(Missing, format!("{why}: run `trow replication run {rule} {repo}@{source}`"))
                }
                worse if worse.0 > ChangedHere => worse,
                _ => Verdict(ChangedHere, format!("it is {here} here, and {source} at the source")),
            },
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
            if let Some(verdict) = self.checked.lock().get(&digest) {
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
            self.checked.lock().insert(digest, verdict.clone());
            Ok(verdict)
        }
        .boxed()
    }

    async fn parts(&self, digest: Digest, depth: usize) -> Result<Verdict, CopyError> {
        let (parsed, mut verdict) = match self.repo.local_manifest(&digest)? {
            Some(parsed) => (parsed, SAME),
            None if self.repo.is_settled(&Reference::Digest(digest))? => {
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
        self.found.lock().insert(digest);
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
        let rule = &self.verification.rule;
        if self.repo.local_blob(&digest)?.is_some() {
            if !self.verification.is_reachable(&digest).await? {
                return Ok(Verdict(
                    Missing,
                    format!("no reachable node has the blob {digest}: run `trow scrub`"),
                ));
            }
            return Ok(SAME);
        }
        let found = self.repo.remote()?.blob_size(&self.repo.source, &digest).await?;
        let found = found.ok_or_else(|| blob::absent(&digest));
        if let Err(broken) = found.and_then(|found| blob::check_size(&digest, found, size)) {
            return Ok(broken.into());
        }
        let is_lost = self.repo.view().blob(&digest)?.map(|blob| blob.lost);
        if is_lost != Some(false) {
            self.verification.count_to_copy(digest, size);
        }
        let remedy = format!("`trow replication approve {} IMAGE` copies it again", rule.rule.name);
        Ok(Verdict(Missing, format!("the blob {digest} is missing: {remedy}")))
    }
}
