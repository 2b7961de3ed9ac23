//! Downloads a file of an artifact, such as an SBOM. The browser cannot use `/v2`, which ignores the cookie.

use axum::response::IntoResponse as _;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use maud::{Markup, html};
use tokio::sync::{Semaphore, SemaphorePermit};
use trow_api_admin::endpoints::browse::GetImage;
use trow_api_admin::types::browse::{ImageDetails, ImageLayer};
use trow_api_policy::access::Verb;
use trow_raft_types::Digest;

use super::ImageName;
use crate::{Failure, PageRequest, Reply};

/// The maximum file size. A file is buffered in memory until it is sent.
const FILE_MAX: u64 = 16 << 20;
/// The limits on concurrent downloads for logged-in and anonymous users. A client that does not read holds
/// its permit for a while.
static WITH_LOGIN: Semaphore = Semaphore::const_new(4);
static WITHOUT_LOGIN: Semaphore = Semaphore::const_new(2);

/// A buffered file, which releases its permit when dropped.
struct BufferedFile {
    bytes: Bytes,
    _permit: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for BufferedFile {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Renders the download link for a layer, if the download would succeed.
pub(super) fn link(visit: &PageRequest, name: &ImageName, layer: &ImageLayer) -> Markup {
    html! {
        @if layer.bytes <= FILE_MAX && visit.permissions().may(Verb::Pull, &name.repo) {
            a download href=(name.link(visit, &[("do", "save"), ("layer", &layer.digest.to_string())])) { "Download" }
        }
    }
}

pub(super) async fn layer(visit: &PageRequest, name: &ImageName) -> Result<Reply, Failure> {
    let digest: Digest = visit.parsed("layer")?.ok_or_else(Failure::no_such_page)?;
    let detail: ImageDetails = visit.call(GetImage { name: name.target() }).await?;
    let mut layers =
        detail.image.platforms.iter().flat_map(|one| &one.inside).flat_map(|inside| &inside.layers);
    let layer = layers
        .find(|layer| layer.digest == digest)
        .ok_or_else(|| Failure::not_found("Layer not found in this image"))?;
    if layer.bytes > FILE_MAX {
        return Err(Failure::bad_request(format!(
            "Files over {FILE_MAX} bytes cannot be downloaded in the console: pull the artifact instead"
        )));
    }
    let busy = |_| {
        Failure::Other(StatusCode::TOO_MANY_REQUESTS, "Too many concurrent downloads: try again".to_owned())
    };
    let turn = if visit.is_logged_in() { &WITH_LOGIN } else { &WITHOUT_LOGIN }.try_acquire().map_err(busy)?;
    let request = Request::get(format!("/v2/{}/blobs/{digest}", name.repo)).body(Bytes::new());
    let bytes =
        visit.send(request.map_err(|error| Failure::bad_request(error.to_string()))?).await?.into_body();
    let disposition = format!("attachment; filename=\"{}\"", file_name(layer));
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream"), (header::CONTENT_DISPOSITION, &disposition)];
    Ok(Reply::Raw((headers, Bytes::from_owner(BufferedFile { bytes, _permit: turn })).into_response()))
}

/// Returns the file name from the artifact if it is safe in a header and a shell, otherwise the digest.
pub(super) fn file_name(layer: &ImageLayer) -> String {
    let is_plain = |name: &&str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-+".contains(&byte))
    };
    let name = layer.made_by.as_deref().and_then(|path| path.rsplit('/').next()).filter(is_plain);
    // ModelPack names the file inside the archive.
    let media_type = layer.media_type.as_deref().filter(|it| it.contains(".model.")).unwrap_or_default();
    let extensions = [(".tar", ".tar"), (".tar+gzip", ".tar.gz"), (".tar+zstd", ".tar.zst")];
    let extension =
        extensions.iter().find(|(end, _)| media_type.ends_with(end)).map_or("", |(_, extension)| extension);
    name.map_or_else(|| layer.digest.hex(), str::to_owned) + extension
}
