//! `POST cache/warm`: prefetches images into the cache and streams the progress.

use std::convert::Infallible;

use axum::body::Body;
use futures::StreamExt as _;
use trow_api_admin::types::platform::Platform;
use trow_api_admin::types::warm::WarmRequest;
use trow_api_spec::UpstreamImage;
use trow_cache::warm::{Platforms, Warmer};

use super::error::AdminError;

/// The maximum request size in bytes.
const REQUEST_MAX: usize = 1 << 20;
/// The maximum number of images per request.
const IMAGES_MAX: usize = 1000;

/// Prefetches images. The response is an NDJSON stream that ends when all are done.
pub(super) async fn warm(warmer: &Warmer, body: Body) -> Result<Body, AdminError> {
    let bad = AdminError::BadRequest;
    let body = axum::body::to_bytes(body, REQUEST_MAX).await;
    let body = body.map_err(|error| bad(format!("invalid request: {error}")))?;
    let asked: WarmRequest = serde_json::from_slice(&body).map_err(|error| bad(error.to_string()))?;
    if asked.images.is_empty() || asked.images.len() > IMAGES_MAX {
        return Err(bad(format!("specify between 1 and {IMAGES_MAX} images")));
    }
    let images: Result<Vec<UpstreamImage>, _> = asked.images.iter().map(|image| image.parse()).collect();
    let images = images.map_err(|error| bad(error.to_string()))?;
    let platforms: Result<Vec<Platform>, _> =
        asked.platforms.iter().map(|platform| platform.parse()).collect();
    let platforms = platforms.map_err(|error| bad(error.to_string()))?;
    let wanted = match (asked.all_platforms, platforms.is_empty()) {
        (true, true) => Platforms::All,
        (true, false) => return Err(bad("specify either all platforms or a list, not both".to_owned())),
        (false, true) => Platforms::Only(vec![Platform::current()]),
        (false, false) => Platforms::Only(platforms),
    };
    let line = |event| {
        let mut line = serde_json::to_vec(&event).unwrap_or_default();
        line.push(b'\n');
        Ok::<_, Infallible>(line)
    };
    let lines = warmer.warm(images, wanted).map(line);
    Ok(Body::from_stream(lines))
}
