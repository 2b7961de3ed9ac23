//! Why a page cannot be shown, and the page that says so.

use http::StatusCode;
use maud::html;
use trow_api_policy::access::ClusterPermission;

use super::api::ApiError;
use super::{Page, Visit, login, markup};

/// Why a page cannot be shown.
#[derive(Debug)]
pub(super) enum Failure {
    /// The visitor must log in first.
    LogIn,
    /// The visitor lacks this right.
    Lacks(ClusterPermission),
    /// A form may have come from another site, for this reason.
    Forged(&'static str),
    /// Anything else, with a sentence that says why.
    Other(StatusCode, String),
}

impl Failure {
    pub(super) fn not_found(what: impl Into<String>) -> Failure {
        Failure::Other(StatusCode::NOT_FOUND, what.into())
    }

    pub(super) fn bad_request(why: impl Into<String>) -> Failure {
        Failure::Other(StatusCode::BAD_REQUEST, why.into())
    }

    pub(super) fn no_such_page() -> Failure {
        Failure::not_found("Page not found")
    }

    /// Adds a form that the console itself has refused to the audit trail. The API records its own refusals.
    pub(super) fn record(&self, visit: &Visit) {
        let why = match self {
            Failure::Lacks(right) if visit.is_post() => {
                format!("this requires a rule with `cluster: [{right}]`")
            }
            Failure::Forged(why) => (*why).to_owned(),
            _ => return,
        };
        drop(visit.console().node.auth.deny(visit.rights(), visit.head(), visit.client(), why));
    }

    /// The page for it. Whoever might be let in by a login gets the form, at the same address.
    pub(super) fn page(self, visit: &Visit) -> Page {
        match self {
            Failure::LogIn => login::in_place(visit),
            Failure::Lacks(_) | Failure::Other(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)
                if !visit.is_logged_in() && !visit.is_post() =>
            {
                login::in_place(visit)
            }
            Failure::Forged(why) => other(visit, StatusCode::FORBIDDEN, why),
            Failure::Lacks(right) => lacks(visit, right),
            // With 401 a browser would ask for a password itself.
            Failure::Other(StatusCode::UNAUTHORIZED, why) => other(visit, StatusCode::FORBIDDEN, &why),
            Failure::Other(status, why) => other(visit, status, &why),
        }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Failure {
        Failure::Other(error.status, error.message)
    }
}

impl From<trow_api_spec::Error> for Failure {
    fn from(error: trow_api_spec::Error) -> Failure {
        Failure::Other(error.problem().status(), error.message().to_owned())
    }
}

fn lacks(visit: &Visit, right: ClusterPermission) -> Page {
    let what = match right {
        ClusterPermission::View => "view the cluster",
        ClusterPermission::Audit => "read the audit log",
        ClusterPermission::Admin => "administer the cluster",
    };
    let main = html! {
        h1 { (visit.rights().caller().name()) " does not have permission to " (what) "." }
        p.lede { "Ask an administrator for a rule with " code { "cluster: [" (right) "]" } "." }
        p { a href=(visit.link("you", &[])) { "Your permissions" } }
    };
    Page::new("Permission denied", main).status(StatusCode::FORBIDDEN)
}

fn other(visit: &Visit, status: StatusCode, why: &str) -> Page {
    let (title, headline) = match status {
        StatusCode::NOT_FOUND => ("Not found", "Not found."),
        StatusCode::FORBIDDEN => ("Permission denied", "Permission denied."),
        StatusCode::SERVICE_UNAVAILABLE => ("Unavailable", "Temporarily unavailable."),
        _ if status.is_server_error() => ("Internal error", "An internal error occurred."),
        _ if visit.is_post() => ("Action failed", "The action failed."),
        _ => ("Invalid request", "The request is invalid."),
    };
    let main = html! {
        h1 { (headline) }
        p.lede.wrap { (markup::sentence(why)) }
        p { a href=(visit.link("", &[])) { "Go to the home page" } }
    };
    let page = Page::new(title, main).status(status);
    if status == StatusCode::SERVICE_UNAVAILABLE { page.waiting() } else { page }
}
