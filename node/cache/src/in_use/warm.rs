//! `cache.warm_running`: fetches the images in use that are missing or incomplete, but not purged ones.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;
use trow_api_admin::types::cache_check::{CacheProblem, IncompleteImage};
use trow_api_oci::cooldown::key;
use trow_api_oci::records::Record as _;
use trow_api_spec::{UpstreamImage, image};
use trow_raft_state::StateError;

use super::ImagesInUse;
use super::records::UsedImage;
use crate::expiry::ExpiryError;
use crate::signatures::resolved;

/// The number of images that are fetched concurrently.
const CONCURRENCY: usize = 4;
/// The delay after an image's first failure, which doubles with each further one, and its maximum.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(3600));

/// The time of the next attempt and the last delay, for each image that was fetched and is still incomplete.
pub(super) type Backoffs = Mutex<HashMap<String, (Instant, Duration)>>;

impl ImagesInUse {
    /// Makes one attempt for each image that is due.
    pub(super) async fn warm(&self, backoffs: &Backoffs) -> Result<(), ExpiryError> {
        self.record().await?;
        let check = self.check_here().await?;
        let mut due = check.images;
        due.retain(|image| {
            matches!(
                image.problem,
                CacheProblem::Missing | CacheProblem::Incomplete | CacheProblem::Unauthorized
            )
        });
        {
            let mut backoffs = backoffs.lock();
            if check.unknown.is_none() {
                backoffs.retain(|name, _| due.binary_search_by(|image| image.image.cmp(name)).is_ok());
            }
            due.retain(|image| backoffs.get(&image.image).is_none_or(|(next, _)| *next <= Instant::now()));
        }
        let attempt = |image: IncompleteImage| async move {
            if let Err(cause) = self.fetch(&image).await {
                tracing::info!(image = image.image, cause, "failed to fetch image in use, will retry");
            }
            let mut backoffs = backoffs.lock();
            let delay =
                backoffs.get(&image.image).map_or(BACKOFF.0, |(_, delay)| (*delay * 2).min(BACKOFF.1));
            backoffs.insert(image.image, (Instant::now() + delay, delay));
        };
        stream::iter(due).for_each_concurrent(CONCURRENCY, attempt).await;
        Ok(())
    }

    async fn fetch(&self, incomplete: &IncompleteImage) -> Result<(), String> {
        let UpstreamImage { name, reference } =
            incomplete.image.parse().map_err(|error| format!("{error}"))?;
        // The image may have been purged while earlier ones were fetched.
        let read = || {
            let (view, repo) = (self.parts.metadata.local(), name.as_stored());
            let used = UsedImage::get(&view, &key(repo, &reference))?.unwrap_or_default().value;
            Ok::<_, StateError>((used.is_purged(&view, repo)?, image::resolve(&view, repo, &reference)?))
        };
        let (false, root) = read().map_err(|error| error.to_string())? else { return Ok(()) };
        let platforms: Vec<_> =
            incomplete.platforms.iter().filter_map(|platform| platform.parse().ok()).collect();
        let root = self
            .parts
            .cache
            .prefetch(&name, &reference, root, &platforms)
            .await
            .map_err(|error| error.to_string())?;
        self.parts.signatures.fetch(resolved(&name, &reference, root)).await
    }
}
