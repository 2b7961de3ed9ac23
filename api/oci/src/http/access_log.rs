//! The access log: one line per request, written after the response has been sent.
//!
//! The line is logged in the request's span, which has the ID, method, path and caller. Headers are omitted,
//! and so is the query, because it contains upload tokens.

use std::borrow::Cow;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use tracing::Span;

/// The tracing target of access log lines.
pub const ACCESS_LOG: &str = "trow::access";

/// A response body that writes the access log line when it is dropped.
pub(crate) struct LoggedBody {
    body: Body,
    line: AccessLine,
    ended: bool,
    sent: u64,
}

/// The request details that are known when the response starts.
pub(crate) struct AccessLine {
    /// The request's span.
    pub(crate) span: Span,
    /// When the request arrived.
    pub(crate) started: Instant,
    /// The response status.
    pub(crate) status: u16,
    /// Whether the body is sent to the client. False for HEAD.
    pub(crate) has_body: bool,
    /// The response's `Content-Length`, if it has one.
    pub(crate) length: Option<u64>,
}

/// Maximum number of path bytes to log.
const PATH_MAX: usize = 512;

/// Truncates and escapes `path` for logging. A client can send up to 64 KiB, including newlines and terminal
/// control characters.
pub(crate) fn printable(path: &str) -> Cow<'_, str> {
    if path.len() <= PATH_MAX && path.bytes().fold(true, |plain, byte| plain & byte.is_ascii_graphic()) {
        return path.into();
    }
    let mut shown = String::with_capacity(path.len().min(PATH_MAX));
    for byte in path.bytes().take(PATH_MAX) {
        match byte {
            0x21..=0x7e => shown.push(char::from(byte)),
            _ => shown.push_str(&format!("%{byte:02X}")),
        }
    }
    if path.len() > PATH_MAX {
        shown.push_str("...");
    }
    shown.into()
}

impl LoggedBody {
    /// Wraps `body` so that `line` is logged when the response ends.
    pub(crate) fn wrap(body: Body, line: AccessLine) -> Body {
        Body::new(LoggedBody { ended: !line.has_body || body.is_end_stream(), body, line, sent: 0 })
    }
}

impl http_body::Body for LoggedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let next = std::task::ready!(Pin::new(&mut self.body).poll_frame(context));
        match &next {
            Some(Ok(frame)) => self.sent += frame.data_ref().map_or(0, |data| data.len() as u64),
            Some(Err(_)) => {}
            None => self.ended = true,
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LoggedBody {
    fn drop(&mut self) {
        let (status, sent) = (self.line.status, self.sent);
        let ms = self.line.started.elapsed().as_millis() as u64;
        // A body with a known length is not polled to its end.
        let whole = self.ended || self.body.is_end_stream() || self.line.length == Some(sent);
        self.line.span.in_scope(|| match whole {
            true => tracing::info!(target: ACCESS_LOG, status, sent, ms, "response sent"),
            false => {
                tracing::info!(target: ACCESS_LOG, status, sent, ms, "response interrupted");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_in_the_log_is_one_short_word_of_ascii() {
        assert_eq!(printable("/v2/team/app/manifests/v1?"), "/v2/team/app/manifests/v1?");
        assert_eq!(printable("/v2/\u{9b}2J\u{202e} x\n"), "/v2/%C2%9B2J%E2%80%AE%20x%0A");
        let long = printable(&"/é".repeat(30_000)).into_owned();
        assert!(long.ends_with("...") && long.len() < 3 * PATH_MAX + 4, "{} bytes", long.len());
        assert!(long.bytes().all(|byte| byte.is_ascii_graphic()));
    }
}
