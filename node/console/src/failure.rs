//! Console errors and their error pages.

use http::StatusCode;
use maud::html;
use trow_api_policy::access::ClusterPermission;

use super::api::ApiError;
use super::{Page, PageRequest, login, markup};

/// The reason that a page cannot be shown.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The user must log in first.
    LoginRequired,
    /// The user lacks this permission.
    MissingPermission(ClusterPermission),
    /// A form failed a CSRF check, for this reason.
    Forged(&'static str),
    /// Any other error, with its status and message.
    Other(StatusCode, String),
}

impl Failure {
    pub(crate) fn not_found(what: impl Into<String>) -> Failure {
        Failure::Other(StatusCode::NOT_FOUND, what.into())
    }

    pub(crate) fn bad_request(why: impl Into<String>) -> Failure {
        Failure::Other(StatusCode::BAD_REQUEST, why.into())
    }

    pub(crate) fn no_such_page() -> Failure {
        Failure::not_found("Page not found")
    }

    /// Records a form that the console itself denied in the audit log. The API records its own denials.
    pub(crate) fn record(&self, visit: &PageRequest) {
        let why = match self {
            Failure::MissingPermission(right) if visit.is_post() => {
                format!("this requires a rule with `cluster: [{right}]`")
            }
            Failure::Forged(why) => (*why).to_owned(),
            _ => return,
        };
        drop(visit.console().node.auth.deny(visit.permissions(), visit.head(), visit.client(), why));
    }

    /// Renders the error page. If logging in might help, shows the login form at the same URL.
    pub(crate) fn page(self, visit: &PageRequest) -> Page {
        match self {
            Failure::LoginRequired => login::in_place(visit),
            Failure::MissingPermission(_)
            | Failure::Other(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)
                if !visit.is_logged_in() && !visit.is_post() =>
            {
                login::in_place(visit)
            }
            Failure::Forged(why) => error_page(visit, StatusCode::FORBIDDEN, why),
            Failure::MissingPermission(right) => permission_denied_page(visit, right),
            // A 401 would make the browser prompt for a password itself.
            Failure::Other(StatusCode::UNAUTHORIZED, why) => error_page(visit, StatusCode::FORBIDDEN, &why),
            Failure::Other(status, why) => error_page(visit, status, &why),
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

fn permission_denied_page(visit: &PageRequest, right: ClusterPermission) -> Page {
    let what = match right {
        ClusterPermission::View => "view the cluster",
        ClusterPermission::Audit => "read the audit log",
        ClusterPermission::Scan => "submit scan results",
        ClusterPermission::Replicate => "replicate the registry",
        ClusterPermission::Admin => "administer the cluster",
    };
    let main = html! {
        h1 { (visit.permissions().caller().name()) " does not have permission to " (what) "." }
        p.lede { "Ask an administrator for a rule with " code { "cluster: [" (right) "]" } "." }
        p { a href=(visit.link("you", &[])) { "Your permissions" } }
    };
    Page::new("Permission denied", main).status(StatusCode::FORBIDDEN)
}

fn error_page(visit: &PageRequest, status: StatusCode, why: &str) -> Page {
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
