//! Looks up what helps a person to understand a decision: the image's age, and who signed it.

use tokio::time::{Instant, timeout_at};
use trow_api_oci::cooldown::Tenant;
use trow_api_policy::image_policy::{Fact, Policy, ReleaseAge, RequiredFacts};

use super::{FactSources, look_up, name_too_long};
use crate::image_names::ResolvedImage;
use crate::signature::KeylessSignature;

/// Details about an image, as far as its rule has a requirement that they concern.
#[derive(Clone, Debug, Default)]
pub struct ImageFacts {
    /// The age of an upstream image.
    pub age: Option<ReleaseAge>,
    /// The reason why it is allowed although it lacks the minimum.
    pub age_note: Option<String>,
    /// If its tag is held back, the newer digest and the rest of its cooldown.
    pub held_back: Option<String>,
    /// Its keyless signatures and attestations.
    pub signatures: Vec<KeylessSignature>,
    /// The reason why `signatures` may be incomplete.
    pub incomplete: Option<String>,
}

impl FactSources {
    pub(crate) async fn details(
        &self,
        image: &ResolvedImage,
        policy: &Policy,
        needs: &[&RequiredFacts],
        tenant: Tenant<'_>,
        deadline: Instant,
    ) -> ImageFacts {
        let minimum = needs.iter().find_map(|needs| needs.release_age);
        let (is_needed, minimum) = (minimum.is_some(), minimum.unwrap_or_default());
        let age = match look_up(is_needed, deadline, self.release_age(image, tenant, minimum)).await {
            Fact::Known(age) => age,
            Fact::Unknown(_) | Fact::NotChecked => None,
        };
        let held = self.held_back(image, tenant, minimum);
        let held = held.filter(|held| age.as_ref().is_none_or(|age| age.digest != held.digest));
        let age_note = age.as_ref().filter(|age| age.confirmed < minimum).and_then(|age| {
            let kept = age.is_kept.then(|| format!("namespace {} has already run it", tenant.namespace));
            age.is_approved.then(|| "approved or imported".to_owned()).or(kept)
        });
        let needs_signatures = needs.iter().any(|needs| needs.needs_signature());
        let survey = async {
            let repository = image.repository.as_ref().ok_or_else(name_too_long)?;
            let digest =
                timeout_at(deadline, self.digest(image)).await.map_err(|_| "timed out; try again")??;
            let attesters = needs.iter().flat_map(|needs| &needs.attestations).flat_map(|it| &it.signed_by);
            let required =
                needs.iter().flat_map(|needs| &needs.signed_by).chain(attesters).cloned().collect();
            self.signatures
                .survey(repository, digest.ok_or("image not found")?, (policy, required), deadline)
                .await
        };
        let (signatures, incomplete) = match needs_signatures {
            true => survey.await.unwrap_or_else(|why| (Vec::new(), Some(why))),
            false => (Vec::new(), None),
        };
        ImageFacts { age, age_note, held_back: held.map(|held| held.notice(minimum)), signatures, incomplete }
    }
}
