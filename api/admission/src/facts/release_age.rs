//! Looks up the age of an upstream image, and starts its cooldown if the image is new.

use std::time::Duration;

use trow_api_oci::cooldown::{Cooldown, key, never_ages, tagged_release_age};
use trow_api_oci::records::Record as _;
use trow_api_oci::upstreams::PullError;
use trow_api_policy::image_policy::ReleaseAge;
use trow_api_spec::image::imported;
use trow_api_spec::{Repository, UpstreamName};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Reference, Tag, clock};

use super::{FactSources, name_too_long};
use crate::image_names::ResolvedImage;
use crate::replication::state_failure;
use crate::signature::Purpose;

/// How long a review waits for this node to apply a release date or withdrawal that another node has just recorded.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);

impl FactSources {
    /// Returns the age of the manifest that a pull would return, or `None` if there is none.
    pub(super) async fn release_age(
        &self,
        purpose: Purpose,
        image: &ResolvedImage,
        minimum: Option<Duration>,
    ) -> Result<Option<ReleaseAge>, String> {
        let Some(Repository::Upstream(name)) = &image.repository else { return Err(name_too_long()) };
        let Some(digest) = self.digest(image).await? else { return Ok(None) };
        let (tag, minimum) = (image.name.tag.as_ref(), minimum.unwrap_or_default());
        // Read this first, because a cooldown is removed after its withdrawal is recorded.
        let is_unconfirmed = self.is_unconfirmed(name, tag, digest, minimum)?;
        let age = self.recorded_age(name, tag, digest)?;
        if age.is_approved || (age.satisfies(minimum) && !is_unconfirmed) {
            return Ok(Some(age));
        }
        // Resolving the tag looks up its release date and detects a withdrawal. Fetching the manifest starts its cooldown.
        let is_tagged = match tag {
            Some(tag) => self.resolve(image, &Reference::Tag(tag.clone())).await == Ok(Some(digest)),
            None => false,
        };
        let size = match self.upstreams.manifest(name, &Reference::Digest(digest), false).await {
            Ok(pulled) => pulled.size,
            Err(PullError::NotFound) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        // Without a quorum, the local metadata applies.
        let _ = self.metadata.confirm(CATCH_UP_WAIT).await;
        if purpose == Purpose::Run && !is_tagged && age.remaining(minimum).is_some() {
            self.list_cooldown(name, digest)?;
        }
        let age = self.recorded_age(name, tag, digest)?;
        never_ages(name, &age, size).map_or(Ok(Some(age)), Err)
    }

    /// Returns whether `tag` advanced to `digest` early, and the upstream has not returned it since it reached `minimum`.
    fn is_unconfirmed(
        &self,
        name: &UpstreamName,
        tag: Option<&Tag>,
        digest: Digest,
        minimum: Duration,
    ) -> Result<bool, String> {
        let Some(tag) = tag else { return Ok(false) };
        let (view, repo) = (self.metadata.local(), name.as_stored());
        let cooldown =
            Cooldown::get(&view, &key(repo, &Reference::Tag(tag.clone()))).map_err(state_failure)?;
        Ok(cooldown.is_some_and(|it| {
            it.value.digest == digest && Duration::from_millis(it.value.confirmed_ms) < minimum
        }) && view.tag(repo, tag).map_err(state_failure)?.is_some_and(|row| row.digest == digest))
    }

    fn recorded_age(
        &self,
        name: &UpstreamName,
        tag: Option<&Tag>,
        digest: Digest,
    ) -> Result<ReleaseAge, String> {
        let view = self.metadata.local();
        // An administrator chose the imported images.
        if imported::find(&view, name, &Reference::Digest(digest)).map_err(state_failure)?.is_some() {
            return Ok(ReleaseAge { digest, age: None, is_approved: true, withdrawn_after: None });
        }
        tagged_release_age(&view, name.as_stored(), tag, digest, clock::now()).map_err(state_failure)
    }

    /// Adds a digest to `trow cooldown list` in the background. The cache adds only those of tags.
    fn list_cooldown(&self, name: &UpstreamName, digest: Digest) -> Result<(), String> {
        let (key, view) = (key(name.as_stored(), &Reference::Digest(digest)), self.metadata.local());
        let has_space =
            view.record_summary(Cooldown::KIND).map_err(state_failure)?.count < Cooldown::KIND.limit;
        if has_space && view.record(Cooldown::KIND, &key).map_err(state_failure)?.is_none() {
            let changes =
                vec![Cooldown { digest, at: clock::now(), needs_date: false, confirmed_ms: 0 }.put(&key, 0)];
            let metadata = self.metadata.clone();
            tokio::spawn(async move {
                metadata.propose(SYSTEM, Command::ChangeRecords { changes, audit: None }).await
            });
        }
        Ok(())
    }
}
