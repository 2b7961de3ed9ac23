//! Maintains the [`MovedTag`] records: creates one when a tag moves, and removes it when the new image is complete.

use std::collections::BTreeSet;

use futures::TryStreamExt as _;
use trow_api_admin::types::platform::Platform;
use trow_api_oci::cooldown::parse_key;
use trow_api_oci::records::{Record as _, Stored};
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Outcome, RecordChange, Reference, Tag, clock};

use super::Completer;
use crate::cache::blobs::PrefetchError;
use crate::cache::errors;
use crate::cache::refresh::RETRY;
use crate::cache::refresh::record::TagMove;
use crate::moved_tag::{MovedTag, Previous};
use crate::platform_images::PlatformImage;
use crate::signatures::resolved;

/// The size of the largest config that is read for its platform.
const CONFIG_MAX: u64 = 1 << 20;

impl Completer {
    /// Records what was cached of the tag before it moved, if anything.
    pub(super) async fn record_move(
        &self,
        TagMove { name, tag, from, to }: &TagMove,
    ) -> Result<(), PullError> {
        let (repo, key) = (name.as_stored(), MovedTag::key(name.as_stored(), tag));
        let mut platforms = self.cached_platforms(name, from.digest).await?;
        let mut previous = Some(Previous { digest: from.digest, replaced_at: clock::now() });
        let was_released = self.cooldowns.was_released(name, tag, from.digest).map_err(errors::from_state)?;
        previous.take_if(|_| platforms.is_empty() || !was_released);

        let stored = MovedTag::get(&self.local.state()?, &key).map_err(errors::from_state)?;
        let base = stored.as_ref().map_or(0, |stored| stored.revision);
        match stored.map(|stored| stored.value) {
            Some(later) if later.revision >= to.revision => return Ok(()),
            // The tag has moved again before its last image was complete.
            Some(mut earlier) if earlier.revision == from.revision => {
                earlier.forget_purged(&self.local.state()?, repo).map_err(errors::from_state)?;
                let is_behind = earlier.platforms.iter().any(|platform| !platforms.contains(platform));
                if is_behind && !self.is_released(name, &earlier)? {
                    previous = earlier.previous;
                }
                platforms.extend(earlier.platforms);
            }
            _ => {}
        }
        if platforms.is_empty() {
            return Ok(());
        }
        let mut previous = previous.filter(|previous| previous.digest != to.digest);
        if let Some(old) = previous
            && self.was_cached_before(name, to, old.digest).await?
        {
            previous = None;
        }
        let moved = MovedTag {
            digest: to.digest,
            revision: to.revision,
            platforms: Vec::from_iter(platforms),
            previous,
            pulled_at: None,
            unknown: Default::default(),
        };
        self.commit(moved.put(&key, base)).await
    }

    /// Returns the moved tags of the repositories with this prefix.
    pub fn moved_tags(&self, prefix: &str) -> Result<Vec<(UpstreamName, Tag)>, PullError> {
        let mut tags = Vec::new();
        let scanned = self.local.state()?.scan_records(MovedTag::KIND, prefix, &mut |key, _| {
            if let Some((name, Reference::Tag(tag))) = parse_key(key) {
                tags.push((name, tag));
            }
            Ok(())
        });
        scanned.map(|()| tags).map_err(errors::from_state)
    }

    /// Completes the tag's new image and removes its record. Without `upstream.prefetch`, it only checks the image.
    pub(super) async fn complete_tag(&self, name: &UpstreamName, tag: &Tag) -> Result<(), PrefetchError> {
        let (view, key) = (self.local.state()?, MovedTag::key(name.as_stored(), tag));
        let Some(Stored { revision, .. }) = MovedTag::get(&view, &key).map_err(errors::from_state)? else {
            return Ok(());
        };
        let current = MovedTag::current(&view, name.as_stored(), tag).map_err(errors::from_state)?;
        drop(view);
        if let Some(Stored { value: moved, .. }) = current {
            if self.may_prefetch(name) {
                self.complete(name, moved.digest, &moved.platforms()).await?;
                if let Some(signatures) = &self.signatures {
                    let image = resolved(name, &Reference::Tag(tag.clone()), moved.digest);
                    signatures
                        .fetch(image)
                        .await
                        .map_err(|why| PullError::Unavailable { why, retry: RETRY })?;
                }
            }
            if !self.is_complete(name, moved.digest, &moved.platforms()).await? {
                return Ok(());
            }
        }
        Ok(self.commit(MovedTag::KIND.change(&key, revision, None)).await?)
    }

    /// Returns the platforms of which all layers are cached. While a node is unreachable, one layer is enough.
    pub(in crate::cache) async fn cached_platforms(
        &self,
        name: &UpstreamName,
        root: Digest,
    ) -> Result<BTreeSet<String>, PullError> {
        let images = self.local.platform_images(name.as_stored(), root)?;
        let missing = self.blobs.missing(name, images.iter().flat_map(PlatformImage::blobs).collect()).await;
        let (is_cached, mut platforms) = (|blob| !missing.blobs.contains_key(&blob), BTreeSet::new());
        for image in &images {
            if image.layers().any(is_cached) && (image.layers().all(is_cached) || !missing.is_certain) {
                let platform = match &image.platform {
                    Some(platform) => Some(platform.clone()),
                    None if image.config().is_some_and(is_cached) => {
                        self.platform_in_config(name, image).await
                    }
                    None => None,
                };
                platforms.insert(platform.unwrap_or_else(Platform::current).to_string());
            }
        }
        Ok(platforms)
    }

    async fn platform_in_config(&self, name: &UpstreamName, image: &PlatformImage) -> Option<Platform> {
        let (config, _) =
            image.blobs().find(|(blob, size)| Some(*blob) == image.config() && *size <= CONFIG_MAX)?;
        let body = self.blobs.open(name, &config, &|size| Some(0..size), false).await.ok()?.body;
        let bytes: Vec<u8> = body.map_ok(Vec::from).try_concat().await.ok()?;
        serde_json::from_slice::<Platform>(&bytes).ok()?.normalized().to_string().parse().ok()
    }

    pub(super) async fn commit(&self, change: RecordChange) -> Result<(), PullError> {
        let why = match self
            .state
            .propose(SYSTEM, Command::ChangeRecords { changes: vec![change], audit: None })
            .await
        {
            Ok(applied) => match applied.outcome {
                Outcome::Done => return Ok(()),
                Outcome::Rejected(rejection) => rejection.to_string(),
            },
            Err(error) => error.to_string(),
        };
        Err(PullError::Unavailable { why: format!("failed to record the moved tag: {why}"), retry: RETRY })
    }
}
