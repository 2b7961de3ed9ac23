//! Every kind of caller against every route of the admin API, every console page and the distribution API.

use anyhow::{Context, Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::image::Image;
use chaos_tests::issuer::{AUDIENCE, Algorithm, Issuer, UserAgent};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::LIMIT;
use reqwest::Method;
use serde_json::{Value, json};

use super::fixture::{REPOS, Registry, request, run, text};

/// Each caller with its permissions on the admin API, and its actions on `public`, `team-a` and `team-b`.
/// A `w` means pushing and deleting, and an `r` only pulling.
const CALLERS: [(&str, &str, &str); 14] = [
    ("anonymous", "", "r--"),
    ("admin token", "authenticated view audit scan replicate admin manage", "www"),
    ("local manager", "authenticated manage person", "rw-"),
    ("robot in a managing group", "authenticated", "rw-"),
    ("workload in a managing group", "authenticated", "rw-"),
    ("scoped robot", "authenticated", "rw-"),
    ("scoped robot with a rule for its scope", "authenticated", "rr-"),
    ("sso manager", "authenticated manage sso person", "rw-"),
    ("sso manager's token", "authenticated", "rw-"),
    ("sso auditor", "authenticated view audit sso person", "r--"),
    ("sso auditor's token", "authenticated", "r--"),
    ("sso administrator", "authenticated view audit scan replicate admin manage sso person", "www"),
    ("sso administrator's token", "authenticated", "www"),
    ("sso administrator's narrow token", "authenticated", "rr-"),
];
/// No caller has an account of the scope `team-b`.
const SHARED_RULES: &str = "  - { who: [group:team-b], can: [manage], repos: [team-c/**] }
  - { who: [robot+team-c+*], can: [pull], repos: [team-a/**] }
  - { who: [robot+team-b+*], can: [pull], repos: [team-b/**] }
";
/// Each console page with the permission that it needs.
const PAGES: [(&str, &str); 23] = [
    ("nodes", "admin"),
    ("you", "authenticated"),
    ("cli?challenge=aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "authenticated"),
    ("login", "none"),
    ("images/", "none"),
    ("images/public/base", "none"),
    ("images/public/base:v1", "none"),
    ("images/team-b/secret", "view"),
    ("vulnerabilities/", "authenticated"),
    ("vulnerabilities/image?name=team-b/secret:v1", "admin"),
    ("teams/team-a", "manage"),
    ("teams/team-a?do=delete&account=robot%2Bteam-a%2Bci", "manage"),
    ("teams/team-b", "admin"),
    ("cache/", "view"),
    ("admission/", "authenticated"),
    ("access/", "admin"),
    ("access/edit", "admin"),
    ("access/users", "admin"),
    ("access/users?user=alice@example.com", "admin"),
    ("access/users?user=alice@example.com&do=block", "admin"),
    ("audit/", "audit"),
    ("storage/", "view"),
    ("replication/", "view"),
];
/// The permissions of the routes for accounts, independently of their declarations.
const ACCOUNT_ROUTES: [(&str, &str); 7] = [
    ("post /login", "none"),
    ("delete /logins", "person"),
    ("/robots", "manage"),
    ("/tokens", "sso"),
    ("get /sso/", "audit"),
    ("post /sso/", "admin"),
    ("delete /sso/", "admin"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_caller_gets_exactly_its_routes_pages_and_repositories() {
    scenario("sso-callers", LIMIT, table()).await;
}

async fn table() -> Result<()> {
    let (registry, ci) = (
        Registry::start(1, "[upstream]\noffline = true\n[scan]\nenabled = true").await?,
        Issuer::with(Algorithm::Es256).await?,
    );
    let issuers = format!("issuers:\n  ci: {{ url: '{}', audience: {AUDIENCE} }}\n", ci.url);
    let policy = registry.policy().replace("issuers:\n", &issuers).replace(", lu]", ", lu, 'ci:*']");
    registry.set(&(policy + SHARED_RULES)).await?;
    let document: Value = serde_json::from_slice(
        &request(&registry.admin()?, Method::GET, "/-/trow/v1/openapi.json", "").await?.body,
    )?;
    let mut checks = 0;
    for (credentials, (caller, permissions, actions)) in
        credentials(&registry, &ci).await?.iter().zip(CALLERS)
    {
        let client = match credentials {
            Some((user, password)) => registry.client(0, (user, password)),
            None => registry.fixture.nodes[0].clone(),
        };
        let has =
            |permission: &str| permission == "none" || permissions.split(' ').any(|it| it == permission);
        checks += routes(&client, &document, &has, actions).await.context(caller)?;
        checks += repositories(&registry, &client, actions).await.context(caller)?;
        checks += pages(
            &registry,
            credentials.as_ref(),
            &has,
            caller.ends_with("'s token") || caller.contains("narrow"),
        )
        .await
        .context(caller)?;
    }
    eprintln!("{checks} checks of {} kinds of callers", CALLERS.len());
    ensure!(checks > 100 * CALLERS.len());
    registry.fixture.done()
}

/// Returns the username and the password of each of the [`CALLERS`].
async fn credentials(registry: &Registry, ci: &Issuer) -> Result<Vec<Option<(&'static str, String)>>> {
    let robot = registry.fixture.json("robot create ci --expires 1d --group team-a").await?["secret"]
        .as_str()
        .context("a secret")?
        .to_owned();
    let ((alice, manager), (vera, auditor), (root, administrator)) =
        (registry.cli("alice").await?, registry.cli("vera").await?, registry.cli("root").await?);
    let all = [
        ("admin", std::fs::read_to_string(&registry.fixture.cluster.admin.token_file)?.trim().to_owned()),
        ("lu", "wonderland".to_owned()),
        ("robot+ci", robot),
        ("x", ci.token(json!({}))),
        ("robot+team-a+ci", run(&alice, "robot create ci --can push,delete --repos team-a/app").await?),
        (
            "robot+team-c+ci",
            run(&registry.cli("bob").await?.0, "robot create ci --can push,delete --repos team-c/**").await?,
        ),
        ("x", manager),
        ("x", run(&alice, "token create all").await?),
        ("x", auditor),
        ("x", run(&vera, "token create all").await?),
        ("x", administrator),
        ("x", run(&root, "token create all").await?),
        ("x", run(&root, "token create narrow --can pull --repos team-a/**").await?),
    ];
    Ok([None].into_iter().chain(all.map(Some)).collect())
}

/// Requests have an invalid body or name something that does not exist, so that the allowed ones change nothing.
async fn routes(
    client: &Client,
    document: &Value,
    has: &impl Fn(&str) -> bool,
    actions: &str,
) -> Result<usize> {
    let mut checks = 0;
    for (path, item) in document["paths"].as_object().context("paths")? {
        for (method, operation) in item.as_object().context("operations")? {
            let (route, permission) = (
                format!("{method} {path}"),
                operation["x-trow-permission"].as_str().context("a permission")?,
            );
            ensure!(
                ACCOUNT_ROUTES
                    .iter()
                    .all(|(part, expected)| !route.contains(part) || permission == *expected),
                "{route}"
            );
            // These act without any parameter, or send a stream.
            if has(permission)
                && (permission == "person" || permission == "admin" && !path.starts_with("/sso/"))
            {
                continue;
            }
            let required = operation["parameters"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|it| it["required"] == true && it["in"] == "query");
            let query: Vec<String> =
                required.filter_map(|it| Some(parameter(it["name"].as_str()?, method))).collect();
            let segments: Vec<&str> =
                path.split('/').map(|it| if it.starts_with('{') { "absent" } else { it }).collect();
            let url = format!("/-/trow/v1{}?{}", segments.join("/"), query.join("&"));
            let response =
                request(client, method.to_uppercase().parse()?, &url, if method == "get" { "" } else { "{" })
                    .await?;
            let is_denied = matches!(response.status, 401 | 403);
            let is_right = match permission {
                "authenticated" if query.iter().any(|it| it.contains("team-b")) => {
                    is_denied != actions.ends_with('w')
                }
                "authenticated" if text(&response).contains("team-b/secret") => actions.ends_with('w'),
                "pull" if actions.ends_with('w') => !is_denied,
                "pull" if has("view") && method == "get" => true,
                // A list omits the repository. Any other request for it is denied.
                "pull" if query.iter().any(|it| it.contains("team-b")) && path != "/image/name" => is_denied,
                "pull" => !text(&response).contains("team-b/secret") || path == "/image/name",
                other => is_denied != has(other),
            };
            ensure!(is_right, "{method} {url} needs {permission}: {response}");
            checks += 1;
        }
    }
    Ok(checks)
}

fn parameter(name: &str, method: &str) -> String {
    let value = match name {
        "repo" => "team-b/secret",
        "name" | "image" if method == "get" => "team-b/secret:v1",
        "name" | "image" => "team-b/secret:absent",
        "q" => "secret",
        _ => "absent",
    };
    format!("{name}={value}")
}

async fn repositories(registry: &Registry, client: &Client, actions: &str) -> Result<usize> {
    let catalog = text(&request(client, Method::GET, "/v2/_catalog", "").await?);
    for (repo, action) in REPOS.iter().zip(actions.chars()) {
        ensure!(Image::random(&[]).push(&registry.admin()?, repo, "old").await?.ok());
        let found = [
            client.manifest(repo, "v1").await?.ok(),
            catalog.contains(repo),
            Image::random(&[]).push(client, repo, "new").await?.ok(),
            request(client, Method::DELETE, &format!("/v2/{repo}/manifests/old"), "").await?.ok(),
        ];
        ensure!(found == [action != '-', action != '-', action == 'w', action == 'w'], "{repo}: {found:?}");
    }
    Ok(4 * REPOS.len())
}

async fn pages(
    registry: &Registry,
    credentials: Option<&(&str, String)>,
    has: &impl Fn(&str) -> bool,
    is_personal_token: bool,
) -> Result<usize> {
    let mut agent = UserAgent::new(&registry.console)?;
    if let Some((user, password)) = credentials {
        agent.post("login", &format!("name={}&password={password}", user.replace('+', "%2B"))).await?;
    }
    let has_session = agent.has_session().await?;
    ensure!(has_session == (credentials.is_some() && !is_personal_token));
    for (page, permission) in PAGES {
        let status = agent.get(page).await?.status;
        let is_open = permission == "none" || has_session && has(permission);
        ensure!(
            if is_open { status == 200 } else { matches!(status, 403 | 404) },
            "{page} needs {permission}: {status}"
        );
    }
    let forms = [
        ("you?do=create", "name=t&can=pull&repos=**", "sso"),
        ("teams/team-a?do=create", "name=t&can=pull&repos=team-b/secret", "admin"),
        ("access/users?user=vera@example.com&do=unblock", "", "admin"),
    ];
    for (page, fields, permission) in forms {
        let status = agent.post(page, fields).await?.status;
        ensure!(
            (status == 403) != (has_session && has(permission)),
            "the form {page} needs {permission}: {status}"
        );
    }
    Ok(PAGES.len() + forms.len())
}
