//! The account page: the session's expiry, and the user's permissions and personal access tokens.

pub(crate) mod tokens;

use maud::{Markup, html};
use trow_api_admin::endpoints::access::GetIdentity;
use trow_api_policy::access::{Caller, CallerRule, ClusterPermission};

use super::{Failure, Page, PageRequest, Reply, markup};

/// A row of the permissions table.
struct PermissionRow {
    what: String,
    place: Markup,
    rule: String,
}

pub(crate) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let ends_at = visit.session().ok_or(Failure::LoginRequired)?.expires_at();
    let caller = visit.permissions().caller();
    let name = caller.name();
    let is_sso = matches!(caller, Caller::Sso(_));
    if visit.is_post() && visit.field("do").is_some() {
        return tokens::change(visit).await;
    }
    let (ends_by, user) = match caller {
        Caller::Sso(_) | Caller::PersonalToken(_) => {
            ("It also ends if your account at the OIDC provider is disabled.", name)
        }
        Caller::Admin => ("Changing the admin token ends it immediately.", name),
        Caller::Robot(_) | Caller::ScopedRobot(_) | Caller::Mirror => {
            ("It also ends when the robot account's secret expires or is revoked.", name)
        }
        Caller::Oidc(_) => ("It also ends if the OIDC provider's configuration changes.", "token"),
        Caller::User(_) | Caller::Anonymous => ("Changing your password ends it immediately.", name),
    };
    let (plain, scheme) =
        if visit.is_plain_http() { (" --tls-verify=false", "--insecure http") } else { ("", "https") };
    let tokens = if is_sso && !visit.is_poll() { Some(tokens::section(visit).await?) } else { None };
    let main = html! {
        h1.wrap { "Logged in as " (name) " until " (markup::time(ends_at.saturating_mul(1000))) "." }
        p.lede { "Your session expires at that time. " (ends_by) }
        h2 { "Permissions" }
        (table(&permission_rows(visit)))
        h2 { "Command-line login" }
        @if is_sso {
            p.soft { "This command logs in with your browser, and also logs Docker in." }
            (markup::copy("Trow", &format!("trow login {scheme}://{}", visit.host())))
            @if let Some(tokens) = &tokens { (tokens) }
        } @else {
            (markup::copy("Docker", &format!("docker login -u {} {}", markup::shell_word(user), visit.host())))
            (markup::copy("Podman", &format!("podman login{plain} -u {} {}", markup::shell_word(user), visit.host())))
            (markup::copy("Trow", &format!("trow login -u {} {scheme}://{}", markup::shell_word(user), visit.host())))
        }
        (visit.form(&visit.link("logout", &[]), "acts", html! { button { "Log out" } }))
        @if caller.is_person() {
            p.soft { "If you have lost a device, end all your console sessions and command-line logins. Personal access tokens stay valid." }
            (visit.form(&visit.link("logout", &[("everywhere", "true")]), "acts", visit.change_button("Log out everywhere", "danger")))
        }
    };
    Ok(Reply::Page(Page::new(name, main).command("trow whoami".to_owned()).json(&GetIdentity {})))
}

fn permission_rows(visit: &PageRequest) -> Vec<PermissionRow> {
    let of_rule = |rule: &CallerRule| {
        let verbs: Vec<String> = rule.can.iter().map(ToString::to_string).collect();
        let place = html! {
            code { (rule.repos.join(", ")) }
            @if !rule.except.is_empty() { ", except " code { (rule.except.join(", ")) } }
        };
        let to_repos = (!rule.repos.is_empty()).then(|| PermissionRow {
            what: markup::list(&verbs),
            place,
            rule: rule.name.clone(),
        });
        to_repos
            .into_iter()
            .chain(rule.cluster.iter().map(|right| of_cluster(*right, &rule.name)))
            .collect::<Vec<_>>()
    };
    visit.permissions().caller_rules().iter().flat_map(of_rule).collect()
}

fn of_cluster(right: ClusterPermission, rule: &str) -> PermissionRow {
    let (what, place) = match right {
        ClusterPermission::View => ("view", "cluster status, cache, storage and policy"),
        ClusterPermission::Audit => ("read", "audit log"),
        ClusterPermission::Scan => ("scan", "all repositories"),
        ClusterPermission::Replicate => ("replicate", "all pushed images, policies and accounts"),
        ClusterPermission::Admin => ("admin", "the cluster and all repositories"),
    };
    PermissionRow { what: what.to_owned(), place: html! { (place) }, rule: rule.to_owned() }
}

fn table(permissions: &[PermissionRow]) -> Markup {
    html! {
        @if permissions.is_empty() {
            p { "You have no repository permissions. Ask an administrator for access." }
        } @else {
            table {
                thead { tr { th scope="col" { "Permission" } th scope="col" { "Scope" } th.wide-only scope="col" { "Granted by" } } }
                tbody {
                    @for PermissionRow { what, place, rule } in permissions {
                        tr {
                            th scope="row" { (what) }
                            td.wrap { (place) span.small { (rule) } }
                            td.wide-only.soft.wrap { (rule) }
                        }
                    }
                }
            }
        }
    }
}
