//! What a page gives to the shell.

use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use http::{HeaderValue, StatusCode, header};
use maud::Markup;

use super::Visit;
use super::api::ADMIN;

/// The answer to a visit.
pub(super) enum Reply {
    Page(Page),
    /// The browser goes on to this link.
    SeeOther(String),
    /// Something that is no page.
    Raw(Response),
}

/// A page without its shell.
pub(super) struct Page {
    pub(super) title: String,
    pub(super) main: Markup,
    pub(super) status: StatusCode,
    pub(super) kind: Kind,
    pub(super) footer: Box<Footer>,
    pub(super) later: Option<BoxFuture<'static, Markup>>,
}

/// How the shell and the script treat a page.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Usual,
    /// It stands for another page, which is loaded when it can be shown.
    Waiting,
    /// It has no navigation and is not kept up to date.
    Bare,
}

/// Where a page's facts come from.
#[derive(Default)]
pub(super) struct Footer {
    pub(super) command: Option<String>,
    pub(super) json: Option<String>,
    pub(super) stale: bool,
}

impl Page {
    /// `main` begins with the headline.
    pub(super) fn new(title: impl Into<String>, main: Markup) -> Page {
        let (status, kind) = (StatusCode::OK, Kind::Usual);
        Page { title: title.into(), main, status, kind, footer: Box::default(), later: None }
    }

    /// The answer to a poll of a page that has nothing live. Only its title and notices count.
    pub(super) fn unchanged(title: &str, visit: &Visit) -> Page {
        Page::new(title, Markup::default()).stale(visit.why_no_change().is_some())
    }

    /// Whether it answers a poll without content, so that the open page stays as old as it is.
    pub(super) fn is_unchanged(&self) -> bool {
        self.main.0.is_empty()
    }

    /// Names the command that shows the same.
    pub(super) fn command(mut self, text: impl Into<String>) -> Page {
        self.footer.command = Some(text.into());
        self
    }

    /// Names the route of administration that has the same.
    pub(super) fn json(mut self, method: &str, route: &str) -> Page {
        self.footer.json = Some(format!("{method} {ADMIN}{route}"));
        self
    }

    /// Says whether no quorum confirmed what the page shows.
    pub(super) fn stale(mut self, stale: bool) -> Page {
        self.footer.stale |= stale;
        self
    }

    pub(super) fn status(self, status: StatusCode) -> Page {
        Page { status, ..self }
    }

    /// Adds a last part, which is sent when it is there. It is not run for polls.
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

/// Sends the browser on to a relative link.
pub(super) fn see_other(link: &str) -> Response {
    let link = HeaderValue::from_str(link).unwrap_or(HeaderValue::from_static("./"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, link)]).into_response()
}
