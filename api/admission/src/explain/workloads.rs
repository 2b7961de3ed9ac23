//! Lists the workloads whose Pods are not pinned, or are denied for a reason that the policy does not show.

use std::collections::BTreeSet;

use trow_api_oci::workloads;
use trow_api_policy::image_policy::{EffectivePolicy, Fact, Policy};
use trow_api_spec::Repository;
use trow_api_spec::image::resolve;
use trow_raft_state::StateError;

use super::Explainer;
use crate::evaluator::decide_by_names;
use crate::facts::reference;
use crate::image_names::ResolvedImage;
use crate::pinning::{MovableTag, Registration, mutates};
use crate::signature::lacks_signature;

/// The maximum number of workloads that a warning names.
const NAMES_MAX: usize = 20;

/// A warning for the cluster's status.
pub struct WorkloadWarning {
    /// The kind of finding.
    pub kind: &'static str,
    /// The problem.
    pub text: String,
    /// What to do about it.
    pub remedy: &'static str,
}

/// Workloads in the order in which they are named: Pods come last, because their owners say more.
type Names = BTreeSet<(bool, String)>;

/// The workloads in namespaces where the policy may be enforced.
#[derive(Default)]
struct Affected {
    /// They must be signed and name a tag that mutation would pin.
    need_mutation: Names,
    /// The same, but `mutate: false` applies.
    unpinnable: Names,
    denylisted: Names,
    /// Only a result of the previous version admits their images.
    unsigned: Names,
}

impl Explainer {
    /// Returns the warnings that hold until every denial of the stored `policy` is enforced. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn rollout_warnings(&self, policy: &Policy) -> Result<Vec<WorkloadWarning>, StateError> {
        let lacks_mutation = policy.pins_digests() && !self.evaluator.is_mutation_registered();
        if !lacks_mutation && self.evaluator.has_safe_defaults() {
            return Ok(Vec::new());
        }
        self.describe(policy, lacks_mutation)
    }

    /// Returns the warnings for a policy that may be new. The leader registers the webhook for it if it can.
    pub(super) fn workload_warnings(&self, policy: &Policy) -> Result<Vec<String>, StateError> {
        let is_manual = self.evaluator.pinning.registration == Registration::Manual;
        let warnings = self.describe(policy, policy.pins_digests() && is_manual)?;
        Ok(warnings.into_iter().map(|it| format!("{}: {}", it.text, it.remedy)).collect())
    }

    fn describe(&self, policy: &Policy, lacks_mutation: bool) -> Result<Vec<WorkloadWarning>, StateError> {
        let registration = self.evaluator.pinning.registration;
        if registration == Registration::NoWebhook || !policy.is_enforcing() {
            return Ok(Vec::new());
        }
        let Affected { need_mutation, unpinnable, denylisted, unsigned } = self.affected(policy)?;
        let mut warnings = Vec::new();
        if lacks_mutation {
            let workloads = list(need_mutation).map(|names| format!(", as for the signed images of {names}"));
            let text = format!(
                "no mutating webhook is known to pin digests, so a tag can move after the image policy has checked it{}",
                workloads.unwrap_or_default()
            );
            let remedy = match registration {
                Registration::Managed => "upgrade the Helm chart, and check the events of the StatefulSet",
                _ => "register the mutating webhook, and then set webhook.mutation_registered = true",
            };
            warnings.push(WorkloadWarning { kind: "images_unpinned", text, remedy });
        }
        let is_upgraded = self.evaluator.has_safe_defaults();
        for (names, is_enforced, cause, remedy) in [
            (
                unpinnable,
                is_upgraded && !lacks_mutation,
                "their images must be signed and `mutate: false` prevents pinning",
                "name a digest or an immutable tag in those workloads",
            ),
            (
                denylisted,
                is_upgraded,
                "upstream.deny names their images",
                "use other images, or change upstream.deny",
            ),
            (
                unsigned,
                is_upgraded,
                "the repositories of their images lack the signatures",
                "sign those images",
            ),
        ] {
            let verb = if is_enforced { "are" } else { "will be" };
            warnings.extend(list(names).map(|names| {
                let text = format!(
                    "new Pods of {names} {verb} denied unless their namespace is exempt, because {cause}"
                );
                WorkloadWarning { kind: "pods_denied", text, remedy }
            }));
        }
        Ok(warnings)
    }

    fn affected(&self, policy: &Policy) -> Result<Affected, StateError> {
        let (evaluator, mut affected) = (&self.evaluator, Affected::default());
        let hosts = evaluator.other_hosts(policy)?;
        for (used, users) in workloads::running(&evaluator.sources.metadata.local())? {
            let Ok((_, image)) = evaluator.names.parse(&used.image, &hosts) else { continue };
            let scope = policy.scope(&used.namespace, &Fact::NotChecked);
            for section in scope.possible().filter(|section| section.is_enforced()) {
                let names = match evaluator.movable_tag(section, &image) {
                    _ if evaluator.is_denylisted(&image) => &mut affected.denylisted,
                    _ if self.lacks_signature(section, &image)? => &mut affected.unsigned,
                    Some(MovableTag::Signed) if mutates(section, &image) => &mut affected.need_mutation,
                    Some(MovableTag::Signed) => &mut affected.unpinnable,
                    Some(MovableTag::Checked) | None => continue,
                };
                names.extend(users.iter().map(|user| (user.starts_with("Pod "), user.clone())));
            }
        }
        Ok(affected)
    }

    /// Returns whether a pushed image must be signed, and has been admitted without a signature in its repository.
    fn lacks_signature(
        &self,
        policy: EffectivePolicy<'_>,
        image: &ResolvedImage,
    ) -> Result<bool, StateError> {
        let (Some(Repository::Local(repo)), Some(reference)) = (&image.repository, reference(&image.name))
        else {
            return Ok(false);
        };
        let view = self.evaluator.sources.metadata.local();
        let Some(digest) = resolve(&view, repo, &reference)? else { return Ok(false) };
        let mut lacks_one = false;
        for (_, needs) in decide_by_names(policy, image).1 {
            let signature = (!needs.signed_by.is_empty()).then_some(None);
            for attestation in signature.into_iter().chain(needs.attestations.iter().map(|it| Some(&it.kind)))
            {
                lacks_one |= lacks_signature(&view, repo, &digest, attestation)?;
            }
        }
        Ok(lacks_one && view.verdict(&digest)?.is_some())
    }
}

fn list(names: Names) -> Option<String> {
    let more = (names.len() > NAMES_MAX).then(|| format!("{} more", names.len() - NAMES_MAX));
    let shown: Vec<String> = names.into_iter().take(NAMES_MAX).map(|(_, name)| name).chain(more).collect();
    (!shown.is_empty()).then(|| shown.join(", "))
}
