//! Lists, creates and revokes the user's personal access tokens.

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::sso::{CreateToken, ListTokens, RevokeToken};
use trow_api_admin::types::sso::{TokenRequest, TokenSummary};

use crate::markup::{self, State};
use crate::restriction::{self, Submitted};
use crate::{Failure, Page, PageRequest, Reply};

pub(super) async fn section(visit: &PageRequest) -> Result<Markup, Failure> {
    let tokens = visit.call(ListTokens {}).await?.tokens;
    let revoke = |token: &TokenSummary| {
        let button = html! { button.plain aria-label={ "Revoke " (token.name) } { "Revoke" } };
        visit.form(&visit.link("you", &[("do", "revoke"), ("name", &token.name)]), "row-acts", button)
    };
    let fields =
        html! { (restriction::fields("laptop", "**")) (visit.change_button("Create token", "main")) };
    Ok(html! {
        h2 { "Personal access tokens" }
        p.soft { "A token is a password for registry clients. It never has more than your own permissions on repositories." }
        (table(&tokens, &revoke))
        (visit.form(&visit.link("you", &[("do", "create")]), "row", fields))
    })
}

/// Renders the tokens, if there are any. `action` renders the last cell of a row.
pub(crate) fn table(tokens: &[TokenSummary], action: &dyn Fn(&TokenSummary) -> Markup) -> Markup {
    html! { @if !tokens.is_empty() {
        table #tokens {
            thead { tr {
                th scope="col" { "Name" } th.wide-only scope="col" { "Limited to" } th scope="col" { "Expires" } th scope="col" { "Last used" }
                th scope="col" { span.off { "Actions" } }
            } }
            tbody { @for token in tokens {
                @let (limit, end) = (restriction::describe(&token.can, &token.repos), markup::time_of(token.expires_at.as_deref().unwrap_or_default()));
                tr {
                    th.wrap scope="row" { span.name { (token.name) } span.small { (limit) } }
                    td.wide-only.wrap { (limit) }
                    td { @if token.expired { (markup::state(State::Bad, html! { "expired " (end) })) } @else { (end) } }
                    td { @match &token.last_used { Some(day) => (day), None => span.soft { "none recorded" } } }
                    td { (action(token)) }
                }
            } }
        }
    } }
}

/// Handles the forms of the [`section`].
pub(super) async fn change(visit: &PageRequest) -> Result<Reply, Failure> {
    let back = html! { p { a href=(visit.link("you", &[])) { "Back to your account" } } };
    let (title, main) = match visit.field("do") {
        Some("create") => {
            let Submitted { name, can, repos, expires } = restriction::submitted(visit)?;
            let new = visit
                .call(Call::json(
                    CreateToken { name },
                    &TokenRequest { expires, can: Some(can), repos: Some(repos) },
                ))
                .await?;
            let secret = restriction::new_secret(
                visit,
                ("token", &new.secret),
                new.token.expires_at.as_deref(),
                &new.warnings,
            );
            ("Token created", html! { h1.wrap { "Created the token " (new.token.name) "." } (secret) (back) })
        }
        Some("revoke") => {
            let name = visit.field("name").ok_or_else(Failure::no_such_page)?;
            let done = visit.call(RevokeToken { name: name.to_owned() }).await?;
            let warnings =
                html! { @for warning in &done.warnings { (markup::remark(State::Warn, warning)) } };
            ("Token revoked", html! { h1.wrap { "Revoked the token " (name) "." } (warnings) (back) })
        }
        _ => return Err(Failure::no_such_page()),
    };
    Ok(Page::new(title, main).into())
}
