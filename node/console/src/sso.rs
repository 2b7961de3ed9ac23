//! `sso` and `callback`: the login with the OIDC provider.
//!
//! A login starts at the console's configured URL, because the provider returns to that host, and the browser must
//! send the attempt's cookie there. It starts with a link, because `form-action 'self'` would block the redirect.

use http::StatusCode;
use maud::html;
use trow_api_oci::auth::LoginAttempt;
use trow_api_oci::auth::sso_user::Claims;
use trow_auth::sso::LoginError;

use super::login::{cookie_name, cookies, is_page, set_cookie};
use super::page::see_other;
use super::{Failure, Page, PageRequest, Reply, layout, links, markup};

/// The maximum length of the page that a login returns to. It must fit in a cookie.
const NEXT_MAX: usize = 1024;

/// Returns the link that starts a login and then opens the page `next`, if there is a login provider.
pub(crate) fn link(visit: &PageRequest, next: &str) -> Option<String> {
    let (_, login) = visit.permissions().rules().login_provider()?;
    Some(format!("{}{}", login.console, links::route("sso", &[("next", next)])))
}

/// The cookies of a login.
struct Cookies {
    session: String,
    attempt: String,
    is_https: bool,
}

impl Cookies {
    fn of(visit: &PageRequest) -> Result<Cookies, Failure> {
        let provider =
            visit.permissions().rules().login_provider().zip(visit.cluster()).filter(|_| !visit.is_post());
        let ((_, login), cluster) = provider.ok_or_else(Failure::no_such_page)?;
        let session = cookie_name(cluster);
        Ok(Cookies {
            attempt: format!("{session}_sso"),
            session,
            is_https: login.console.starts_with("https:"),
        })
    }
}

/// Handles `sso`: redirects to the provider.
pub(crate) async fn start(visit: &PageRequest) -> Result<Reply, Failure> {
    let (names, node) = (Cookies::of(visit)?, &visit.console().node);
    let attempt = LoginAttempt::new(
        visit.field("next").filter(|next| is_page(next) && next.len() <= NEXT_MAX).unwrap_or_default(),
    );
    let mut response = match node.sso.authorization_url(&attempt).await {
        Ok(url) => see_other(&url),
        Err(error) => return Ok(error_page(visit, &error, &attempt.next).into()),
    };
    set_cookie(
        &mut response,
        (&names.attempt, &node.auth.sign_attempt(&attempt)?),
        LoginAttempt::TTL,
        names.is_https,
    );
    Ok(Reply::Raw(response))
}

/// Handles `callback`: completes the login that the provider has redirected back.
pub(crate) async fn finish(visit: &PageRequest) -> Result<Reply, Failure> {
    let (names, node) = (Cookies::of(visit)?, &visit.console().node);
    let attempts =
        cookies(visit.head(), &names.attempt).into_iter().filter_map(|text| node.auth.read_attempt(text));
    let attempt = attempts.max_by_key(|attempt| visit.field("state") == Some(&attempt.state));
    let (query, next) =
        (Vec::from_iter(visit.query_fields().pairs()), attempt.as_ref().map_or("", |it| &it.next));
    let mut response = match node.sso.log_in(attempt.as_ref(), &query, visit.client()).await {
        Ok(user) => {
            let ((token, life), mut response) =
                (node.auth.begin_sso_session(&user, visit.client())?, see_other(&format!("./{next}")));
            set_cookie(&mut response, (&names.session, &token), life, names.is_https);
            response
        }
        Err(error) => layout::render(visit, error_page(visit, &error, next)).await,
    };
    set_cookie(&mut response, (&names.attempt, ""), 0, names.is_https);
    Ok(Reply::Raw(response))
}

fn error_page(visit: &PageRequest, error: &LoginError, next: &str) -> Page {
    let none = Claims::new();
    let (status, claims) = match error {
        LoginError::Rejected(_) => (StatusCode::FORBIDDEN, &none),
        LoginError::Claims(_, claims) => (StatusCode::FORBIDDEN, claims),
        LoginError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, &none),
    };
    let main = html! {
        h1 { "Single sign-on failed." }
        p.lede.wrap role="alert" { (markup::sentence(&error.to_string())) }
        p.acts {
            a href=[link(visit, next)] { "Try again" }
            a href=(visit.link("login", &[("next", next)])) { "Log in with a password" }
        }
        @if !claims.is_empty() { h2 { "Your claims" } (claims_table(claims)) }
    };
    Page::new("Login failed", main).status(status).bare()
}

/// Renders a user's claims.
pub(crate) fn claims_table(claims: &Claims) -> maud::Markup {
    html! {
        table #claims {
            thead { tr { th scope="col" { "Claim" } th scope="col" { "Value" } } }
            tbody { @for (name, values) in claims {
                tr { th.wrap scope="row" { bdi { (name) } } td.wrap { @for value in values { div { bdi { (value) } } } } }
            } }
        }
    }
}
