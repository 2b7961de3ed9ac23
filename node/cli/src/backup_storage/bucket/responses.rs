//! Inspects the store's responses for two conditions that `object_store` overlooks.

use async_trait::async_trait;
use http::StatusCode;
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};

/// A response extension that marks a listing with further pages, whether or not it has a continuation token.
#[derive(Clone, Copy)]
pub(super) struct Truncated;

/// An HTTP client that marks truncated listings, and makes `RequestTimeout` retryable.
#[derive(Debug)]
pub(super) struct Inspecting(pub HttpClient);

#[async_trait]
impl HttpService for Inspecting {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let response = self.0.execute(request).await?;
        if !is_listing && response.status() != StatusCode::BAD_REQUEST {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body);
        if element(&text, "IsTruncated") == Some("true") {
            head.extensions.insert(Truncated);
        }
        // S3 sends this error with status 400.
        if element(&text, "Code") == Some("RequestTimeout") {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Returns the text of the first XML element with this name.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once("</")?.0.trim())
}
