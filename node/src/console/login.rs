//! Logging in and out, and the cookie.
//!
//! The cookie has no `Path`. The browser then takes the directory of the login page as it sees it, with the prefix of any
//! proxy, and sends the cookie to the console alone.

use axum::response::Response;
use http::request::Parts;
use http::{StatusCode, header};
use maud::{Markup, html};
use trow_api_spec::Problem;
use trow_raft_types::ClusterId;

use super::page::see_other;
use super::{Failure, Page, Reply, Section, Visit, form, markup};

/// So many cookies of our name are tried. A browser has several if one host has the console under several paths.
const COOKIES_MAX: usize = 4;

/// Two clusters on one host must not throw each other out.
fn cookie_name(cluster: ClusterId) -> String {
    format!("trow_{:.8}", cluster.to_string())
}

/// The tokens in the cookies of a request.
pub(super) fn tokens(head: &Parts, cluster: ClusterId) -> Vec<&str> {
    let name = cookie_name(cluster);
    // Other cookies of the host may have any bytes.
    let cookies =
        head.headers.get_all(header::COOKIE).iter().flat_map(|all| all.as_bytes().split(|b| *b == b';'));
    let ours = cookies
        .filter_map(|cookie| std::str::from_utf8(cookie).ok()?.trim().strip_prefix(&name)?.strip_prefix('='));
    ours.take(COOKIES_MAX).collect()
}

/// `login`: the form, and what it sends.
pub(super) async fn answer(visit: &Visit) -> Result<Reply, Failure> {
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

/// `logout`. A copy of the cookie counts until it ends, or until `trow access log-out`.
pub(super) fn log_out(visit: &Visit) -> Reply {
    match visit.is_post() {
        true => Reply::Raw(with_cookie(visit, "./login", "", 0)),
        false => Reply::SeeOther(visit.link("you", &[])),
    }
}

/// The form in place of a page that needs a login. It leads back to that page.
pub(super) fn in_place(visit: &Visit) -> Page {
    let typed =
        visit.form_fields().pairs().filter(|(name, value)| *name != form::KEY && value.contains('\n'));
    let said = html! {
        @if visit.is_post() {
            p role="alert" { (markup::state(markup::State::Warn, "Your session has ended, so nothing was changed.")) }
            @for (_, text) in typed { label { "Your unsaved input" textarea readonly rows="6" { (text) } } }
        }
    };
    page(visit, visit.address(), said).status(StatusCode::FORBIDDEN)
}

fn page(visit: &Visit, next: &str, said: Markup) -> Page {
    let main = html! {
        div.login {
            h1.wrap { "Log in to " (visit.host()) }
            p.lede {
                "Use the same credentials as for " code { "docker login" } ", or log in as " code { "admin" }
                " with the admin token."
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
                button.main { "Log in" }
            }
            @if !visit.is_logged_in() && Section::Images.is_open_to(visit) {
                p { a href=(visit.link("images/", &[])) { "Browse public images without logging in" } }
            }
        }
    };
    Page::new("Log in", main).bare()
}

/// Whether `./` and this lead to a page of the console.
fn is_page(address: &str) -> bool {
    let path = address.split(['?', '#']).next().unwrap_or_default();
    let climbs = |segment: &str| segment.to_ascii_lowercase().replace("%2e", ".") == "..";
    address.bytes().all(|byte| byte.is_ascii_graphic()) && !path.split(['/', '\\']).any(climbs)
}

fn with_cookie(visit: &Visit, to: &str, token: &str, life: u64) -> Response {
    // Over HTTP a secure cookie is neither kept nor cleared. Behind a proxy only the browser knows how it came.
    let is_https = match visit.head().headers.get(header::ORIGIN).map(|origin| origin.as_bytes()) {
        Some(origin) if origin.starts_with(b"http") => origin.starts_with(b"https:"),
        _ => visit.client().is_https(),
    };
    let secure = if is_https { "; Secure" } else { "" };
    let cookie = visit.cluster().and_then(|cluster| {
        // With `Strict` a link from a chat would find nobody logged in.
        format!("{}={token}; Max-Age={life}; HttpOnly; SameSite=Lax{secure}", cookie_name(cluster))
            .parse()
            .ok()
    });
    let mut response = see_other(to);
    response.headers_mut().extend(cookie.map(|cookie: http::HeaderValue| (header::SET_COOKIE, cookie)));
    response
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
