//! A read-only registry with one image, which stands in for an upstream registry.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use tokio::net::TcpListener;

use crate::content::Manifest;
use crate::images::{self, Image, Stack};

/// The name that the settings map to this registry.
pub const HOST: &str = "upstream.example";
pub(crate) const REPOSITORY: &str = "library/base";
pub(crate) const TAG: &str = "1.0";

/// Returns the image under its name in the cache. It is the same in every run.
pub(crate) fn image() -> Image {
    let repo = format!("f/{HOST}/{REPOSITORY}");
    Image { repo, tags: vec![TAG], manifest: images::base(), is_signed: false, stack: Stack::Base }
}

/// Serves the registry until the future is dropped.
pub async fn serve(listener: TcpListener) {
    let router = Router::new().fallback(get(respond)).with_state(Arc::new(images::base()));
    // It retries after errors, and never returns.
    let _ = axum::serve(listener, router).await;
}

async fn respond(State(image): State<Arc<Manifest>>, uri: Uri) -> Response {
    let rest = uri.path().strip_prefix(&format!("/v2/{REPOSITORY}/")).and_then(|rest| rest.split_once('/'));
    let found = match rest {
        Some(("manifests", name)) => {
            Some(&image.file).filter(|file| name == TAG || name.parse() == Ok(file.digest))
        }
        Some(("blobs", name)) => image.blobs.iter().find(|blob| name.parse() == Ok(blob.digest)),
        None if uri.path() == "/v2/" => return StatusCode::OK.into_response(),
        _ => None,
    };
    let Some(blob) = found else { return StatusCode::NOT_FOUND.into_response() };
    let headers =
        [("content-type", blob.media_type.to_owned()), ("docker-content-digest", blob.digest.to_string())];
    (headers, blob.bytes.clone()).into_response()
}
