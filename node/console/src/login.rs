//! Login, logout and the session cookie.
//!
//! The cookie has no `Path`. The browser then uses the directory of the login page as it sees it, including any
//! proxy prefix, and sends the cookie only to the console.

use axum::response::Response;
use http::request::Parts;
use http::{StatusCode, header};
use maud::{Markup, html};
use trow_api_admin::endpoints::access::EndOwnLogins;
use trow_api_spec::Problem;
use trow_raft_types::ClusterId;

use super::page::see_other;
use super::{Failure, Page, PageRequest, Reply, Section, form, markup, sso};

/// The maximum number of session cookies tried. A browser has several if one host serves the console under
/// several paths.
const COOKIES_MAX: usize = 4;

/// Returns the cookie name. It includes the cluster ID, so that clusters on one host keep separate sessions.
pub(crate) fn cookie_name(cluster: ClusterId) -> String {
    format!("trow_{:.8}", cluster.to_string())
}

/// Returns the session tokens in a request's cookies.
pub(crate) fn tokens(head: &Parts, cluster: ClusterId) -> Vec<&str> {
    cookies(head, &cookie_name(cluster))
}

/// Returns the values of a request's cookies with this name.
pub(crate) fn cookies<'h>(head: &'h Parts, name: &str) -> Vec<&'h str> {
    // Other cookies for the host may contain any bytes.
    let cookies =
        head.headers.get_all(header::COOKIE).iter().flat_map(|all| all.as_bytes().split(|b| *b == b';'));
    let ours = cookies
        .filter_map(|cookie| std::str::from_utf8(cookie).ok()?.trim().strip_prefix(name)?.strip_prefix('='));
    ours.take(COOKIES_MAX).collect()
}

/// Handles `login`: shows the form, or processes it.
pub(crate) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let next = visit.field("next").filter(|next| is_page(next)).unwrap_or_default();
    if !visit.is_post() {
        return Ok(page(visit, next, html! {}).into());
    }
    let field = |name| visit.form_fields().get(name).unwrap_or_default();
    let auth = &visit.console().node.auth;
    match auth.begin_session(field("name").trim(), field("password"), visit.client()).await {
        Ok((token, life)) => Ok(Reply::Raw(with_cookie(visit, &format!("./{next}"), &token, life))),
        Err(error) => {
            let status = match error.problem() {
                Problem::Unauthorized => StatusCode::FORBIDDEN,
                other => other.status(),
            };
            let why = markup::sentence(&format!("Login failed: {}", error.message()));
            let said = html! { p role="alert" { (markup::state(markup::State::Bad, why)) } };
            Ok(page(visit, next, said).status(status).into())
        }
    }
}

/// Handles `logout`. Without `everywhere`, a copy of the cookie remains valid until it expires.
pub(crate) async fn log_out(visit: &PageRequest) -> Result<Reply, Failure> {
    if !visit.is_post() {
        return Ok(Reply::SeeOther(visit.link("you", &[])));
    }
    if visit.field("everywhere").is_some() {
        let warnings = visit.call(EndOwnLogins {}).await?.warnings;
        if !warnings.is_empty() {
            let said = html! { @for warning in &warnings { (markup::remark(markup::State::Warn, warning)) } };
            return Ok(page(visit, "", said).into());
        }
    }
    Ok(Reply::Raw(with_cookie(visit, "./login", "", 0)))
}

/// Renders the login form in place of a page that requires a login, and redirects back to it afterwards.
pub(crate) fn in_place(visit: &PageRequest) -> Page {
    let typed =
        visit.form_fields().pairs().filter(|(name, value)| *name != form::CSRF_FIELD && value.contains('\n'));
    let said = html! {
        @if visit.is_post() {
            p role="alert" { (markup::state(markup::State::Warn, "Your session has ended, so nothing was changed.")) }
            @for (_, text) in typed { label { "Your unsaved input" textarea readonly rows="6" { (text) } } }
        }
    };
    page(visit, visit.address(), said).status(StatusCode::FORBIDDEN)
}

pub(crate) fn page(visit: &PageRequest, next: &str, said: Markup) -> Page {
    let sso_link = sso::link(visit, next);
    let main = html! {
        div.login {
            h1.wrap { "Log in to " (visit.host()) }
            @if let Some(link) = &sso_link { p { a.button.main href=(link) { "Log in with single sign-on" } } }
            p.lede {
                @if sso_link.is_some() { "Or use the password of a local user" } @else { "Use the same credentials as for " code { "docker login" } }
                ", or log in as " code { "admin" } " with the admin token."
            }
            (said)
            form method="post" action=(visit.link("login", &[])) {
                input type="hidden" name="next" value=(next);
                label {
                    "Username"
                    input name="name" value=[visit.form_fields().get("name")] autocomplete="username" autocapitalize="none"
                        required;
                }
                label { "Password" input name="password" type="password" autocomplete="current-password" required; }
                button.main[sso_link.is_none()] { "Log in" }
            }
            @if !visit.is_logged_in() && Section::Images.is_open_to(visit) {
                p { a href=(visit.link("images/", &[])) { "Browse public images without logging in" } }
            }
        }
    };
    Page::new("Log in", main).bare()
}

/// Returns whether `./` followed by `address` stays within the console.
pub(crate) fn is_page(address: &str) -> bool {
    let path = address.split(['?', '#']).next().unwrap_or_default();
    let climbs = |segment: &str| segment.to_ascii_lowercase().replace("%2e", ".") == "..";
    address.bytes().all(|byte| byte.is_ascii_graphic()) && !path.split(['/', '\\']).any(climbs)
}

pub(crate) fn with_cookie(visit: &PageRequest, to: &str, token: &str, life: u64) -> Response {
    // Over HTTP, a secure cookie can be neither set nor cleared. Behind a proxy, only the browser knows the scheme.
    let is_https = match visit.head().headers.get(header::ORIGIN).map(|origin| origin.as_bytes()) {
        Some(origin) if origin.starts_with(b"http") => origin.starts_with(b"https:"),
        _ => visit.client().is_https(),
    };
    let mut response = see_other(to);
    visit
        .cluster()
        .iter()
        .for_each(|cluster| set_cookie(&mut response, (&cookie_name(*cluster), token), life, is_https));
    response
}

/// Sets a cookie for `life` seconds, or clears it if that is 0.
pub(crate) fn set_cookie(response: &mut Response, (name, value): (&str, &str), life: u64, is_https: bool) {
    let secure = if is_https { "; Secure" } else { "" };
    // With `Strict`, following a link from another site, such as a chat or the OIDC provider, would appear logged out.
    if let Ok(cookie) = format!("{name}={value}; Max-Age={life}; HttpOnly; SameSite=Lax{secure}").parse() {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_back_only_to_pages_of_the_console() {
        for address in ["", "images/a/b:1?q=../x", "policy/try", "images/a..b"] {
            assert!(is_page(address), "{address}");
        }
        for address in ["../v2/", "..#x", "a/%2E%2e/b", "..\\x", "a b", "a\r\nb"] {
            assert!(!is_page(address), "{address}");
        }
    }
}
