//! The single sign-on users: the list, one user's details, and blocking, expiring or deleting a user after a confirmation.

use maud::{Markup, html};
use trow_api_admin::endpoints::sso::{
    BlockSsoUser, DeleteSsoUser, ExpireSsoUser, GetSsoUser, ListSsoUsers, RevokeUserToken, UnblockSsoUser,
};
use trow_api_admin::types::sso::{SsoUserSummary, TokenSummary};

use crate::markup::{self, State, counted};
use crate::{Failure, Page, PageRequest, Reply, account, sso};

const TITLE: &str = "Single sign-on users";
const PATH: &str = "access/users";
/// The maximum number of users shown.
const ROWS_MAX: usize = 200;

pub(super) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let page = match (visit.field("user"), visit.field("do")) {
        _ if visit.is_poll() => Page::unchanged(TITLE, visit),
        (Some(user), Some("revoke")) if visit.is_post() => revoke(visit, user).await?,
        (Some(user), Some(action)) if visit.is_post() => change(visit, user, action).await?,
        _ if visit.is_post() => return Err(Failure::no_such_page()),
        (Some(user), Some(action)) => confirm(visit, user, action).await?,
        (Some(user), None) => details(visit, user).await?,
        (None, _) => list(visit).await?,
    };
    Ok(page.into())
}

fn trail(visit: &PageRequest) -> Markup {
    html! { p.trail { a href=(visit.link("access/", &[])) { "Access" } " / " a href=(visit.link(PATH, &[])) { "Users" } } }
}

fn state(user: &SsoUserSummary) -> Markup {
    match user.state.as_str() {
        "active" => markup::state(State::Up, "active"),
        "expired" => html! { span.soft { "expired" } },
        other => markup::state(State::Bad, other),
    }
}

async fn list(visit: &PageRequest) -> Result<Page, Failure> {
    let (list, search) = (
        visit.call(ListSsoUsers {}).await?,
        visit.field("name").unwrap_or_default().trim().to_ascii_lowercase(),
    );
    let found: Vec<_> = list.users.iter().filter(|user| user.name.contains(&search)).collect();
    let main = html! {
        (trail(visit))
        h1 { (counted(list.users.len() as u64, "user has", "users have")) " logged in with single sign-on." }
        form.row action=(visit.link(PATH, &[])) {
            label.wide { "Name contains " input name="name" value=(search) spellcheck="false" autocapitalize="off"; }
            button { "Filter" }
        }
        @if !found.is_empty() {
            h2 { "Users" @if found.len() > ROWS_MAX { " " small { "the first " (ROWS_MAX) } } }
            table #users {
                thead { tr { th scope="col" { "Name" } th scope="col" { "State" } th.wide-only scope="col" { "Groups" } th.wide-only scope="col" { "Last login" } } }
                tbody { @for user in found.iter().take(ROWS_MAX) { tr {
                    th.wrap scope="row" { a.name href=(visit.link(PATH, &[("user", &user.name)])) { bdi { (user.name) } } }
                    td { (state(user)) }
                    td.wide-only.wrap { (user.groups.join(", ")) }
                    td.wide-only { (markup::time_of(user.last_login.as_deref().unwrap_or_default())) }
                } } }
            }
        }
    };
    Ok(Page::new(TITLE, main).command("trow sso list").json(&ListSsoUsers {}).stale(list.stale))
}

async fn details(visit: &PageRequest, name: &str) -> Result<Page, Failure> {
    let request = GetSsoUser { user: name.to_owned() };
    let details = visit.call(request.clone()).await?;
    let user = &details.user;
    let action = |action, label: &str| html! { a.button href=(visit.link(PATH, &[("user", &user.name), ("do", action)])) { (label) } };
    let revoke = |token: &TokenSummary| {
        let button = html! { button.plain aria-label={ "Revoke " (token.name) } { "Revoke" } };
        visit.form(
            &visit.link(PATH, &[("user", &user.name), ("do", "revoke"), ("token", &token.name)]),
            "row-acts",
            button,
        )
    };
    let unknown = &details.robots_with_unknown_recipient;
    let main = html! {
        (trail(visit))
        h1.wrap { bdi { (user.name) } }
        dl.facts {
            div { dt { "State" } dd { (state(user)) } }
            div { dt { "Groups" } dd.wrap { @if user.groups.is_empty() { "none" } @else { (user.groups.join(", ")) } } }
            div { dt { "Last login" } dd { (markup::time_of(user.last_login.as_deref().unwrap_or_default())) } }
            @if let Some(end) = &user.valid_until { div { dt { "Valid until" } dd { (markup::time_of(end)) } } }
            div { dt { "Rechecked with the provider" } dd { @if user.rechecked { "yes" } @else { "no" } } }
        }
        p.acts { @if user.state == "blocked" { (action("unblock", "Unblock")) } @else { (action("block", "Block")) (action("expire", "Expire")) } (action("delete", "Delete")) }
        @if !details.tokens.is_empty() { h2 { "Personal access tokens" } (account::tokens::table(&details.tokens, &revoke)) }
        @if !details.robots.is_empty() || !unknown.is_empty() { h2 { "Robot accounts" } }
        @if !details.robots.is_empty() { p.wrap { "This user received the secrets of " code { (details.robots.join(", ")) } "." } }
        @if !unknown.is_empty() { p.wrap { "This user created " code { (unknown.join(", ")) } ", and it is unknown who received the secrets." } }
        h2 { "Claims" }
        (sso::claims_table(&details.claims))
    };
    let command = format!("trow sso show {}", markup::shell_word(&user.name));
    Ok(Page::new(&user.name, main).command(command).json(&request).stale(details.stale))
}

async fn revoke(visit: &PageRequest, user: &str) -> Result<Page, Failure> {
    let token = visit.field("token").ok_or_else(Failure::no_such_page)?;
    let done = visit.call(RevokeUserToken { user: user.to_owned(), token: token.to_owned() }).await?;
    let main = html! {
        (trail(visit))
        h1.wrap { "Revoked the token " (token) "." }
        @for warning in &done.warnings { (markup::remark(State::Warn, warning)) }
        p { a href=(visit.link(PATH, &[("user", user)])) { "Back to the user" } }
    };
    Ok(Page::new(TITLE, main))
}

async fn confirm(visit: &PageRequest, name: &str, action: &str) -> Result<Page, Failure> {
    let (label, effect) = match action {
        "block" => (
            "Block",
            "This ends the user's sessions, deletes their personal access tokens and rejects their logins.",
        ),
        "expire" => (
            "Expire",
            "This ends the user's sessions, and stops their personal access tokens until they log in again.",
        ),
        "unblock" => ("Unblock", "The user can then log in again."),
        "delete" => (
            "Delete",
            "This ends the user's sessions, and deletes their personal access tokens and any block. They can log in again.",
        ),
        _ => return Err(Failure::no_such_page()),
    };
    let name = visit.call(GetSsoUser { user: name.to_owned() }).await?.user.name;
    let disabled = match action {
        "block" => visit.call(BlockSsoUser { user: name.clone(), dry_run: true }).await?.disabled_robots,
        _ => Vec::new(),
    };
    let buttons = html! { (visit.change_button(label, "danger")) a.button href=(visit.link(PATH, &[("user", &name)])) { "Cancel" } };
    let main = html! {
        (trail(visit))
        h1.wrap { (label) " " bdi { (name) } "?" }
        p.lede { (effect) }
        @for robot in &disabled {
            (markup::remark(State::Warn, &format!("This also disables the secret of `{robot}`, which this user received")))
        }
        (visit.form(&visit.link(PATH, &[("user", &name), ("do", action)]), "acts", buttons))
    };
    Ok(Page::new(TITLE, main).command(format!("trow sso {action} {}", markup::shell_word(&name))))
}

async fn change(visit: &PageRequest, name: &str, action: &str) -> Result<Page, Failure> {
    let user = name.to_owned();
    let (done, change) = match action {
        "block" => ("Blocked", visit.call(BlockSsoUser { user, dry_run: false }).await?),
        "expire" => ("Expired", visit.call(ExpireSsoUser { user }).await?),
        "unblock" => ("Unblocked", visit.call(UnblockSsoUser { user }).await?),
        "delete" => ("Deleted", visit.call(DeleteSsoUser { user }).await?),
        _ => return Err(Failure::no_such_page()),
    };
    let main = html! {
        (trail(visit))
        h1.wrap { (done) " " bdi { (change.name) } "." }
        @for warning in &change.warnings { (markup::remark(State::Warn, warning)) }
        @for robot in &change.disabled_robots {
            (markup::remark(State::Warn, &format!("The secret of `{robot}` is disabled, because this user received it: rotate it")))
        }
        @if action != "unblock" { @for robot in &change.robots {
            (markup::remark(State::Warn, &format!("This user received the secret of `{robot}`, which still works: rotate it")))
        } @for robot in &change.robots_with_unknown_recipient {
            (markup::remark(State::Warn, &format!("This user created `{robot}`, and may know its secret: rotate it")))
        } }
    };
    Ok(Page::new(TITLE, main))
}
