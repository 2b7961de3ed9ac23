//! Detects that the upstream has withdrawn a release that a tag advanced to early.
//!
//! Tags advance early in `warn` mode, under a minimum that only a namespace has, and with an approval. Without a
//! [`Withdrawal`], such a tag would serve the release once it is old enough.

use std::time::Duration;

use tracing::info;
use trow_api_oci::cooldown::{Cooldown, Withdrawal, image_name, key};
use trow_api_oci::records::Record as _;
use trow_api_policy::image_policy::Policy;
use trow_api_spec::UpstreamName;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, RecordChange, Reference, Tag, clock};

use super::Cooldowns;

impl Cooldowns {
    /// Returns the change to a tag's [`Withdrawal`] that follows from the upstream's response. `known` is the tag's
    /// cooldown before that response.
    pub(super) fn track_withdrawal(
        &self,
        policy: &Policy,
        name: &UpstreamName,
        tag: &Tag,
        upstream: Option<Digest>,
        known: Option<Cooldown>,
    ) -> Result<Option<RecordChange>, StateError> {
        let (reference, view, now) = (Reference::Tag(tag.clone()), self.state.view()?, clock::now());
        let (image, key) = (image_name(name, &reference), key(name.as_stored(), &reference));
        let cached = view.tag(name.as_stored(), tag)?.map(|row| row.digest);
        let base = match Withdrawal::get(&view, &key)? {
            Some(it) if Some(it.value.digest) == upstream => {
                return Ok(Some(Withdrawal::KIND.change(&key, it.revision, None)));
            }
            Some(it) if Some(it.value.digest) == cached => return Ok(None),
            other => other.map_or(0, |it| it.revision),
        };
        let Some(cached) = cached.filter(|cached| Some(*cached) != upstream) else { return Ok(None) };
        let completed = match known.filter(|known| known.digest == cached) {
            Some(known) => Duration::from_millis(known.confirmed_ms),
            None => self.age(name, cached, now)?.age.unwrap_or_default(),
        };
        let required = match upstream {
            None => policy.release_age_anywhere(&image),
            Some(newer) if self.is_held(name, &reference, newer, now)? => {
                policy.release_age_for_pulls(&image)
            }
            // The tag advances to the replacement.
            Some(_) => Duration::ZERO,
        };
        if completed >= required {
            return Ok(None);
        }
        info!(repo = %name, %tag, digest = %cached, "marking cached release as withdrawn");
        let after_ms = completed.as_millis() as u64;
        Ok(Some(Withdrawal { digest: cached, after_ms }.put(&key, base)))
    }
}
