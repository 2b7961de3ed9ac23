//! Looks up what helps a person to understand a decision: the image's age, and who signed it.

use tokio::time::{Instant, timeout_at};
use trow_api_policy::image_policy::{Fact, Policy, ReleaseAge, RequiredFacts};
use trow_api_spec::Repository;
use trow_raft_types::Reference;

use super::{FactSources, look_up, name_too_long};
use crate::image_names::ResolvedImage;
use crate::signature::{KeylessSignature, Purpose};

/// Details about an image, as far as its rule has a requirement that they concern.
#[derive(Clone, Debug, Default)]
pub struct ImageFacts {
    /// The age of an upstream image.
    pub age: Option<ReleaseAge>,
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
        deadline: Instant,
    ) -> ImageFacts {
        let minimum = needs.iter().find_map(|needs| needs.release_age);
        let age =
            look_up(minimum.is_some(), deadline, self.release_age(Purpose::DryRun, image, minimum)).await;
        let mut held_back = None;
        if let (Some(_), Some(Repository::Upstream(name)), Some(tag)) =
            (minimum, &image.repository, &image.name.tag)
        {
            let pulled =
                timeout_at(deadline, self.upstreams.manifest(name, &Reference::Tag(tag.clone()), true)).await;
            held_back = pulled.ok().and_then(|pulled| pulled.ok()?.cooldown);
        }
        let needs_signatures =
            needs.iter().any(|needs| !needs.signed_by.is_empty() || !needs.attestations.is_empty());
        let survey = async {
            let repository = image.repository.as_ref().ok_or_else(name_too_long)?;
            self.signatures
                .survey(repository, self.digest(image).await?.ok_or("image not found")?, policy)
                .await
        };
        let (signatures, incomplete) = match look_up(needs_signatures, deadline, survey).await {
            Fact::Known(found) => found,
            Fact::Unknown(why) => (Vec::new(), Some(why)),
            Fact::NotChecked => (Vec::new(), None),
        };
        ImageFacts {
            age: if let Fact::Known(age) = age { age } else { None },
            held_back,
            signatures,
            incomplete,
        }
    }
}
