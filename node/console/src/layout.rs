//! The layout around every page: head, navigation, notices and footer.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use http::header;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use tracing::Instrument as _;
use trow_api_admin::endpoints::cluster::GetPartitions;
use trow_api_admin::text::is_deceptive;
use trow_api_admin::types::cluster::PartitionPlacement;
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::clock::millis;
use trow_raft_types::{Member, clock};

use super::cluster::charts;
use super::page::{Footer, Kind};
use super::{Page, PageRequest, Section, assets, markup};

/// Renders the full page. The ready part is sent immediately, and the deferred part when it completes.
pub(crate) async fn render(visit: &PageRequest, page: Page) -> Response {
    let placement: Option<PartitionPlacement> = match visit.may_cluster(ClusterPermission::View) {
        true => visit.call(GetPartitions {}).await.ok(),
        false => None,
    };
    let others = other_nodes(visit);
    let policy =
        assets::content_security_policy(&others.iter().map(|node| node.client.as_str()).collect::<Vec<_>>());
    let (begin, end) = (beginning(visit, &page, placement.as_ref(), &others), ending(visit, &page));
    let body = match page.deferred.filter(|_| !visit.is_poll()) {
        None => Body::from(begin + &end),
        Some(later) => {
            let rest = async move { escape_deceptive(later.await.into_string()) + &end }.in_current_span();
            Body::from_stream(stream::iter([begin]).chain(stream::once(rest)).map(Ok::<_, Infallible>))
        }
    };
    let headers =
        [(header::CONTENT_TYPE, "text/html; charset=utf-8"), (header::CONTENT_SECURITY_POLICY, &policy)];
    (page.status, headers, body).into_response()
}

/// Returns the nodes that the script may fail over to. None are needed behind a Service or a proxy.
fn other_nodes(visit: &PageRequest) -> Vec<Member> {
    let node = &visit.console().node;
    if !visit.permissions().is_authenticated() || visit.client().host() != Some(&node.me.client) {
        return Vec::new();
    }
    // A Content Security Policy cannot name an IPv6 address.
    let can_be_named = |address: &str| {
        !address.is_empty()
            && address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:".contains(&byte))
    };
    let members = node.metadata().local().members().unwrap_or_default().into_iter();
    members.filter(|member| member.id != node.me.id && can_be_named(&member.client)).collect()
}

/// Renders everything before the deferred part. `main` stays open, so the outer tags are written by hand.
fn beginning(
    visit: &PageRequest,
    page: &Page,
    placement: Option<&PartitionPlacement>,
    others: &[Member],
) -> String {
    let html = html! {
        (DOCTYPE)
        (PreEscaped("<html lang=\"en\">"))
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            title { (page.title) " · " (visit.host()) }
            (script_config(visit, page, others))
            link rel="icon" href=(visit.link("icon.svg", &[]));
            style { (PreEscaped(assets::STYLE)) }
        }
        (PreEscaped("<body>"))
        (charts::replica_lines(placement))
        @if page.kind != Kind::Bare && visit.cluster().is_some() { (top(visit)) }
        div role="status" {
            div #said {}
            @if page.footer.stale || !page.is_unchanged() {
                div #stale data-live { @if page.footer.stale { (stale_notice(visit)) } }
            }
        }
        (PreEscaped("<main id=\"main\">"))
        (page.main)
    };
    escape_deceptive(html.into_string())
}

/// Makes characters visible that would reorder the text around them. Attributes and text areas are left as they
/// are, because forms submit them. In rendered markup, `<` and `>` occur only in tags and in our own style sheet.
fn escape_deceptive(html: String) -> String {
    if !html.contains(is_deceptive) {
        return html;
    }
    let mut escaped = String::with_capacity(html.len());
    for part in html.split_inclusive('<') {
        let (tag, text) = part.split_at(part.find('>').unwrap_or(0));
        escaped += tag;
        for c in text.chars() {
            if is_deceptive(c) && !tag.starts_with("textarea") {
                escaped.extend(c.escape_unicode())
            } else {
                escaped.push(c)
            }
        }
    }
    escaped
}

fn script_config(visit: &PageRequest, page: &Page, others: &[Member]) -> Markup {
    let mode = match page.kind {
        Kind::Bare => "login",
        _ if visit.is_post() => "still",
        Kind::Waiting => "waiting",
        Kind::Normal if page.status.is_success() => "live",
        Kind::Normal => "still",
    };
    let others: Vec<[&str; 2]> = others.iter().map(|node| [node.name.as_str(), &node.client]).collect();
    html! {
        meta #facts name="trow" content=(assets::fingerprint()) data-mode=(mode) data-root=(visit.root())
            data-login=(visit.link("login", &[("next", visit.address())]))
            data-who=(visit.permissions().caller().name()) data-node=(visit.console().node.me.name)
            data-others=(serde_json::to_string(&others).unwrap_or_default());
    }
}

fn top(visit: &PageRequest) -> Markup {
    html! {
        header.top {
            a.skip href="#main" { "Skip to content" }
            a.home href=(visit.link("", &[])) {
                svg viewBox="0 0 22 18" aria-hidden="true" {
                    path d="M0 10h22l-3.4 6.5H3.4zM4 3.5h4v4.5H4zM9 3.5h4v4.5H9zM14 3.5h4v4.5h-4z" {}
                }
                span { (visit.host()) }
            }
            @if Section::Images.is_open_to(visit) {
                form.find role="search" action=(visit.link("images/", &[])) {
                    input type="search" name="q" value=[visit.query_fields().get("q")] placeholder="Name, tag or digest"
                        aria-label="Search by name, tag or digest";
                }
            }
            @if visit.is_logged_in() {
                a.who href=(visit.link("you", &[])) { (visit.permissions().caller().name()) }
            } @else {
                a.who href=(visit.link("login", &[("next", visit.address())])) { "Log in" }
            }
        }
        (navigation(visit))
    }
}

fn navigation(visit: &PageRequest) -> Markup {
    let current = Section::of(visit.path()).map(|(section, _)| section);
    html! {
        nav.sections aria-label="Pages" {
            @for (group, entries) in Section::GROUPS {
                @let listed = Vec::from_iter(entries.iter().filter(|(section, ..)| section.is_listed_for(visit)));
                @if !listed.is_empty() {
                    div role="group" aria-label=(group) {
                        @for (section, name, path) in listed {
                            a href=(visit.link(path, &[])) aria-current=[(current == Some(*section)).then_some("page")] { (name) }
                        }
                    }
                }
            }
        }
    }
}

fn stale_notice(visit: &PageRequest) -> Markup {
    let leadership = visit.console().node.metadata().leadership();
    html! {
        p.notice {
            @if leadership.quorum {
                "This data was not confirmed by a quorum and may be out of date."
            } @else {
                "There has been no quorum since " (markup::exact_time(millis(leadership.since)))
                ". This page shows the last known state and may be out of date."
            }
        }
    }
}

fn ending(visit: &PageRequest, page: &Page) -> String {
    let Footer { command, json, stale } = &*page.footer;
    let html = html! {
        (PreEscaped("</main>"))
        @if page.kind != Kind::Bare && !page.is_unchanged() {
            footer {
                @if let Some(command) = command { span { "CLI: " code { (command) } } }
                @if let Some(json) = json {
                    span { "API: " code { (json) } }
                }
                span #answered data-live {
                    "served by " (visit.console().node.me.name) " at " (markup::exact_time(clock::now()))
                    @if *stale { ", possibly stale" }
                }
            }
        }
        script { (PreEscaped(assets::SCRIPT)) }
        (PreEscaped("</body></html>"))
    };
    escape_deceptive(html.into_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direction_controls_are_escaped_in_text_but_kept_in_form_values() {
        let odd = "a\u{202e}<b>";
        let page = html! { p { (odd) } input value=(odd); textarea { (odd) } (odd) };
        let (kept, escaped) = ("a\u{202e}&lt;b&gt;", "a\\u{202e}&lt;b&gt;");
        let expected =
            format!("<p>{escaped}</p><input value=\"{kept}\"><textarea>{kept}</textarea>{escaped}");
        assert_eq!(escape_deceptive(page.into_string()), expected);
    }
}
