//! Looks up the facts that a rule requires for an image, using the same sources as a pull.
//!
//! A fact that is not determined before the deadline is unknown, and the image is denied. Only required facts
//! are looked up, and the image's blobs are not fetched.

mod details;
mod release_age;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use trow_api_oci::Blobs;
use trow_api_oci::cooldown::Tenant;
use trow_api_oci::migration::{Migrations, tolerate};
use trow_api_oci::upstreams::{PullError, Upstreams};
use trow_api_oci::workloads::placement::Placement;
use trow_api_policy::image_policy::{
    Fact, Facts, Labels, Policy, ReplicationStatus, RequiredFacts, ScanFacts, ScanOutcome, ScanRequirement,
};
use trow_api_policy::signature::AttestationType;
use trow_api_spec::image::imported;
use trow_api_spec::{ImageName, Repository, UpstreamName};
use trow_raft_consensus::Metadata;
use trow_raft_types::{Digest, Reference, RepoName, clock};

pub use details::ImageFacts;

use crate::current_policy::ActivePolicy;
use crate::evaluator::ReviewContext;
use crate::image_names::ResolvedImage;
use crate::namespaces::Namespaces;
use crate::replication;
use crate::scans::ScanResults;
use crate::signature::{Purpose, Verifier};

/// Timeout for looking up a namespace's labels, which precedes the lookup of image facts.
const LABELS_TIMEOUT: Duration = Duration::from_secs(2);

/// The data sources for fact lookups.
#[derive(Clone)]
pub(super) struct FactSources {
    pub(super) metadata: Metadata,
    pub(super) blobs: Arc<dyn Blobs>,
    pub(super) upstreams: Arc<dyn Upstreams>,
    pub(super) migrations: Migrations,
    pub(super) signatures: Verifier,
    pub(super) namespaces: Arc<dyn Namespaces>,
    pub(super) scans: Arc<dyn ScanResults>,
}

impl FactSources {
    /// Looks up the facts in `needs` concurrently, until the review's deadline.
    pub(super) async fn find(
        &self,
        ReviewContext { active: in_force, object, purpose, deadline, .. }: ReviewContext<'_>,
        image: &ResolvedImage,
        needs: &RequiredFacts,
        tenant: Tenant<'_>,
    ) -> Facts {
        let signed_by = self.signed_by(purpose, image, in_force, &needs.signed_by, None);
        let attestations = needs.attestations.iter().map(|required| async move {
            let signers = self.signed_by(purpose, image, in_force, &required.signed_by, Some(&required.kind));
            (required.clone(), look_up(true, deadline, async { Ok(!signers.await?.is_empty()) }).await)
        });
        let attestations = futures::future::join_all(attestations);
        let (exists, digest, replicated, signed_by, attestations, release_age, outcome) = tokio::join!(
            look_up(needs.exists, deadline, self.exists(image)),
            look_up(needs.digest, deadline, self.resolve_tag(image)),
            look_up(needs.replicated, deadline, self.replicated(image)),
            look_up(!needs.signed_by.is_empty(), deadline, signed_by),
            attestations,
            look_up(
                needs.release_age.is_some(),
                deadline,
                self.release_age(image, tenant, needs.release_age.unwrap_or_default())
            ),
            look_up(
                needs.scan.is_some(),
                deadline,
                self.scan_outcome(purpose, image, needs.scan, &object.placement)
            ),
        );
        let scan = ScanFacts { outcome, now: clock::now_seconds(), ..ScanFacts::default() };
        Facts { exists, digest, replicated, signed_by, attestations, release_age, scan }
    }

    /// Looks up a namespace's labels, if the policy depends on them.
    pub(super) async fn labels(&self, policy: &Policy, namespace: &str, deadline: Instant) -> Fact<Labels> {
        let deadline = deadline.min(Instant::now() + LABELS_TIMEOUT);
        look_up(policy.needs_labels(namespace), deadline, self.namespaces.labels(namespace)).await
    }

    /// Looks up the digest of the manifest that a pull of `image` would return.
    pub(super) async fn pull_digest(&self, image: &ResolvedImage, deadline: Instant) -> Fact<Option<Digest>> {
        look_up(true, deadline, self.pulled(image)).await
    }

    async fn pulled(&self, image: &ResolvedImage) -> Result<Option<Digest>, String> {
        match reference(&image.name) {
            Some(reference) => self.resolve(image, &reference).await,
            None => Ok(None),
        }
    }

    /// Returns the digest in the reference, or else the one that its tag resolves to.
    pub(super) async fn digest(&self, image: &ResolvedImage) -> Result<Option<Digest>, String> {
        match reference(&image.name) {
            Some(Reference::Digest(digest)) => Ok(Some(digest)),
            Some(tag) => self.resolve(image, &tag).await,
            None => Ok(None),
        }
    }

    async fn exists(&self, image: &ResolvedImage) -> Result<bool, String> {
        match reference(&image.name) {
            Some(reference) => Ok(self.resolve(image, &reference).await?.is_some()),
            None => Ok(false),
        }
    }

    /// Returns the signers among `names` that signed the manifest that a pull would return, or an attestation about it.
    pub(super) async fn signed_by(
        &self,
        purpose: Purpose,
        image: &ResolvedImage,
        in_force: &ActivePolicy,
        names: &[String],
        attestation: Option<&AttestationType>,
    ) -> Result<Vec<String>, String> {
        let repository = image.repository.as_ref().ok_or_else(name_too_long)?;
        let digest = self.digest(image).await?.ok_or("image not found")?;
        let signers: Vec<_> =
            in_force.policy.signers().filter(|(signer, _)| names.iter().any(|name| name == signer)).collect();
        let revision = in_force.revision.unwrap_or_default();
        match self.signatures.verify(purpose, repository, &digest, revision, &signers, attestation).await {
            Fact::Known(names) => Ok(names),
            Fact::Unknown(why) => Err(why),
            Fact::NotChecked => Err("not checked".to_owned()),
        }
    }

    /// Returns the scan result of the manifest that a pull would return.
    pub(super) async fn scan_outcome(
        &self,
        purpose: Purpose,
        image: &ResolvedImage,
        needs: Option<ScanRequirement>,
        placement: &Placement,
    ) -> Result<ScanOutcome, String> {
        let repository = image.repository.as_ref().ok_or_else(name_too_long)?;
        let digest = match reference(&image.name) {
            Some(reference) => self.resolve(image, &reference).await?,
            None => None,
        };
        match digest.zip(needs) {
            Some((digest, needs)) => self.scans.look_up(repository, digest, needs, placement, purpose).await,
            None => {
                Ok(ScanOutcome::NotScanned("the image was not found, so it cannot be scanned".to_owned()))
            }
        }
    }

    /// Resolves the image's tag to a digest, even if the reference also includes a digest.
    async fn resolve_tag(&self, image: &ResolvedImage) -> Result<Option<Digest>, String> {
        match &image.name.tag {
            Some(tag) => self.resolve(image, &Reference::Tag(tag.clone())).await,
            None => Ok(image.name.digest),
        }
    }

    /// Returns the digest of the manifest that a pull of `reference` would return.
    async fn resolve(&self, image: &ResolvedImage, reference: &Reference) -> Result<Option<Digest>, String> {
        match &image.repository {
            Some(Repository::Local(repo)) => self.local_manifest(repo, reference).await,
            Some(Repository::Upstream(name)) => self.upstream_manifest(name, reference).await,
            None => Err(name_too_long()),
        }
    }

    /// Resolves a reference in one of this registry's repositories, or in its source if it is being migrated.
    async fn local_manifest(&self, repo: &RepoName, reference: &Reference) -> Result<Option<Digest>, String> {
        let here = || {
            replication::manifest_digest(&self.metadata.local(), repo, reference)
                .map_err(replication::state_failure)
        };
        if here()?.is_none()
            && let Some(source) = self.migrations.source(repo).map_err(replication::state_failure)?
            && let (Some(found), _) =
                tolerate(source.manifest(reference, true).await).map_err(|error| error.why)?
        {
            return Ok(Some(found.digest));
        }
        here()
    }

    async fn upstream_manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
    ) -> Result<Option<Digest>, String> {
        match self.upstreams.manifest(name, reference, true).await {
            Ok(pulled) => Ok(Some(pulled.digest)),
            // The namespace may have a shorter minimum than pulls, and the digest itself can be pulled.
            Err(PullError::InCooldown { digest, .. }) => Ok(Some(digest)),
            Err(PullError::NotFound) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Checks whether the image is sufficiently replicated.
    async fn replicated(&self, image: &ResolvedImage) -> Result<ReplicationStatus, String> {
        let Some(reference) = reference(&image.name) else { return Ok(replication::no_such_image()) };
        let repo = match &image.repository {
            Some(Repository::Local(repo)) => {
                let exists = self.local_manifest(repo, &reference).await?.is_some();
                if exists
                    && matches!(
                        replication::manifest_digest(&self.metadata.local(), repo, &reference),
                        Ok(None)
                    )
                {
                    let why = "the image is still being copied from the old registry: try again shortly";
                    return Ok(ReplicationStatus::UnderReplicated(why.to_owned()));
                }
                Some(repo.clone())
            }
            Some(Repository::Upstream(name)) => {
                let found = imported::find(&self.metadata.local(), name, &reference);
                found.map_err(replication::state_failure)?.map(|(repo, _)| repo)
            }
            None => None,
        };
        let repo = repo.ok_or(
            "cached upstream images have no replication guarantee: require `replicated` only for pushed or \
             imported images",
        )?;
        replication::check_image(&self.metadata, &*self.blobs, &repo, reference).await
    }
}

fn name_too_long() -> String {
    "the name is too long for the pull-through cache".to_owned()
}

/// Returns the reference that a pull would request: the digest if present, otherwise the tag.
pub(crate) fn reference(image: &ImageName) -> Option<Reference> {
    match (&image.digest, &image.tag) {
        (Some(digest), _) => Some(Reference::Digest(*digest)),
        (None, tag) => tag.clone().map(Reference::Tag),
    }
}

/// Runs `find` until `deadline`, if the fact is needed.
pub(crate) async fn look_up<T>(
    needed: bool,
    deadline: Instant,
    find: impl Future<Output = Result<T, String>>,
) -> Fact<T> {
    if !needed {
        return Fact::NotChecked;
    }
    let late = || Fact::Unknown("timed out; try again".to_owned());
    // Polling `find` even once could start work whose result is never used.
    if Instant::now() >= deadline {
        return late();
    }
    match timeout_at(deadline, find).await {
        Ok(Ok(fact)) => Fact::Known(fact),
        Ok(Err(why)) => Fact::Unknown(why),
        Err(_) => late(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nothing_is_begun_after_the_deadline() {
        let begun = std::cell::Cell::new(0);
        let find = || async {
            begun.set(begun.get() + 1);
            Ok(true)
        };
        let passed = Instant::now();
        assert!(matches!(look_up(true, passed, find()).await, Fact::Unknown(_)));
        assert_eq!(begun.get(), 0);
        let ahead = passed + Duration::from_secs(60);
        assert_eq!(look_up(false, ahead, find()).await, Fact::NotChecked);
        assert_eq!(look_up(true, ahead, find()).await, Fact::Known(true));
        assert_eq!(begun.get(), 1);
    }
}
