//! The result of a page handler, which the layout wraps.

use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use http::{HeaderValue, StatusCode, header};
use maud::Markup;
use trow_api_admin::client;
use trow_api_admin::endpoint::Endpoint;

use super::PageRequest;

/// The response to a console request.
pub(crate) enum Reply {
    Page(Page),
    /// A redirect to this link.
    SeeOther(String),
    /// A response that is not a page.
    Raw(Response),
}

/// A page without its layout.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) main: Markup,
    pub(crate) status: StatusCode,
    pub(crate) kind: Kind,
    pub(crate) footer: Box<Footer>,
    pub(crate) deferred: Option<BoxFuture<'static, Markup>>,
}

/// How the layout and the script treat a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Normal,
    /// A placeholder for another page, which is loaded once it is available.
    Waiting,
    /// A page without navigation or live updates.
    Bare,
}

/// The source of a page's data.
#[derive(Default)]
pub(crate) struct Footer {
    pub(crate) command: Option<String>,
    pub(crate) json: Option<String>,
    pub(crate) stale: bool,
}

impl Page {
    /// Creates a page. `main` starts with the headline.
    pub(crate) fn new(title: impl Into<String>, main: Markup) -> Page {
        let (status, kind) = (StatusCode::OK, Kind::Normal);
        Page { title: title.into(), main, status, kind, footer: Box::default(), deferred: None }
    }

    /// Returns the response to a poll of a page without live content. Only its title and notices are used.
    pub(crate) fn unchanged(title: &str, visit: &PageRequest) -> Page {
        Page::new(title, Markup::default()).stale(visit.read_only_reason().is_some())
    }

    /// Returns whether this is a poll response without content, which leaves the open page as it is.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.main.0.is_empty()
    }

    /// Sets the equivalent CLI command.
    pub(crate) fn command(mut self, text: impl Into<String>) -> Page {
        self.footer.command = Some(text.into());
        self
    }

    /// Sets the equivalent admin API route.
    pub(crate) fn json<E: Endpoint>(mut self, endpoint: &E) -> Page {
        self.footer.json = Some(format!("{} {}", E::METHOD, client::uri(endpoint)));
        self
    }

    /// Marks the page as stale if no quorum confirmed its data.
    pub(crate) fn stale(mut self, stale: bool) -> Page {
        self.footer.stale |= stale;
        self
    }

    pub(crate) fn status(self, status: StatusCode) -> Page {
        Page { status, ..self }
    }

    /// Adds a final section, which is streamed when it is ready. It is not run for polls.
    pub(crate) fn defer(self, part: impl Future<Output = Markup> + Send + 'static) -> Page {
        Page { deferred: Some(Box::pin(part)), ..self }
    }

    /// See [`Kind::Waiting`].
    pub(crate) fn waiting(self) -> Page {
        Page { kind: Kind::Waiting, ..self }
    }

    /// See [`Kind::Bare`].
    pub(crate) fn bare(self) -> Page {
        Page { kind: Kind::Bare, ..self }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Reply {
        Reply::Page(page)
    }
}

/// Redirects the browser to a relative link.
pub(crate) fn see_other(link: &str) -> Response {
    let link = HeaderValue::from_str(link).unwrap_or(HeaderValue::from_static("./"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, link)]).into_response()
}
