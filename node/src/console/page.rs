//! The result of a page handler, which the layout wraps.

use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use http::{HeaderValue, StatusCode, header};
use maud::Markup;
use trow_api_admin::client;
use trow_api_admin::endpoint::Endpoint;

use super::Visit;

/// The response to a console request.
pub(super) enum Reply {
    Page(Page),
    /// A redirect to this link.
    SeeOther(String),
    /// A response that is not a page.
    Raw(Response),
}

/// A page without its layout.
pub(super) struct Page {
    pub(super) title: String,
    pub(super) main: Markup,
    pub(super) status: StatusCode,
    pub(super) kind: Kind,
    pub(super) footer: Box<Footer>,
    pub(super) later: Option<BoxFuture<'static, Markup>>,
}

/// How the layout and the script treat a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Usual,
    /// A placeholder for another page, which is loaded once it is available.
    Waiting,
    /// A page without navigation or live updates.
    Bare,
}

/// The source of a page's data.
#[derive(Default)]
pub(super) struct Footer {
    pub(super) command: Option<String>,
    pub(super) json: Option<String>,
    pub(super) stale: bool,
}

impl Page {
    /// Creates a page. `main` starts with the headline.
    pub(super) fn new(title: impl Into<String>, main: Markup) -> Page {
        let (status, kind) = (StatusCode::OK, Kind::Usual);
        Page { title: title.into(), main, status, kind, footer: Box::default(), later: None }
    }

    /// Returns the response to a poll of a page without live content. Only its title and notices are used.
    pub(super) fn unchanged(title: &str, visit: &Visit) -> Page {
        Page::new(title, Markup::default()).stale(visit.why_no_change().is_some())
    }

    /// Returns whether this is a poll response without content, which leaves the open page as it is.
    pub(super) fn is_unchanged(&self) -> bool {
        self.main.0.is_empty()
    }

    /// Sets the equivalent CLI command.
    pub(super) fn command(mut self, text: impl Into<String>) -> Page {
        self.footer.command = Some(text.into());
        self
    }

    /// Sets the equivalent admin API route.
    pub(super) fn json<E: Endpoint>(mut self, endpoint: &E) -> Page {
        self.footer.json = Some(format!("{} {}", E::METHOD, client::uri(endpoint)));
        self
    }

    /// Marks the page as stale if no quorum confirmed its data.
    pub(super) fn stale(mut self, stale: bool) -> Page {
        self.footer.stale |= stale;
        self
    }

    pub(super) fn status(self, status: StatusCode) -> Page {
        Page { status, ..self }
    }

    /// Adds a final section, which is streamed when it is ready. It is not run for polls.
    pub(super) fn later(self, part: impl Future<Output = Markup> + Send + 'static) -> Page {
        Page { later: Some(Box::pin(part)), ..self }
    }

    /// See [`Kind::Waiting`].
    pub(super) fn waiting(self) -> Page {
        Page { kind: Kind::Waiting, ..self }
    }

    /// See [`Kind::Bare`].
    pub(super) fn bare(self) -> Page {
        Page { kind: Kind::Bare, ..self }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Reply {
        Reply::Page(page)
    }
}

/// Redirects the browser to a relative link.
pub(super) fn see_other(link: &str) -> Response {
    let link = HeaderValue::from_str(link).unwrap_or(HeaderValue::from_static("./"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, link)]).into_response()
}
