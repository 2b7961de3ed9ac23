//! A cluster with a login provider and two teams, behind a round-robin proxy with a path prefix.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::browser::proxy::Proxy;
use chaos_tests::client::{Client, Response};
use chaos_tests::cluster::Plan;
use chaos_tests::image::Image;
use chaos_tests::issuer::{AUDIENCE, Algorithm, CLIENT_SECRET, Issuer, UserAgent};
use chaos_tests::test_cluster::{TestCluster, WAIT_LIMIT};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use chaos_tests::{binary, metrics};
use reqwest::Method;

use crate::pull_through::private::WONDERLAND;

/// The repositories that have the tag `v1`.
pub const REPOS: [&str; 3] = ["public/base", "team-a/app", "team-b/secret"];

/// Returns the `[auth.sso]` section with the lines `more`. The client secret is saved in `dir`.
pub fn settings(dir: &Path, more: &str) -> Result<String> {
    let file = dir.join("client.secret");
    std::fs::write(&file, format!("{CLIENT_SECRET}\r\n"))?;
    Ok(format!("[auth.sso]\nclient_secret_file = {file:?}\n{more}\n"))
}

/// Returns the access policy. `login` has further fields for the provider's `login`.
pub fn policy(issuer: &Issuer, console: &str, login: &str) -> String {
    format!(
        "version: 1
issuers:
  corp: {{ url: '{}', audience: {AUDIENCE}, login: {{ console: '{console}', {login} }} }}
groups:
  team-a: [{{ issuer: corp, claims: {{ groups: a }} }}, lu]
  team-b: [{{ issuer: corp, claims: {{ groups: b }} }}]
  staff: [{{ issuer: corp, claims: {{ groups: staff }} }}]
rules:
  - {{ who: [anyone], can: [pull], repos: [public/**, f/**] }}
  - {{ who: [group:team-a], can: [manage], repos: [team-a/**], except: [team-a/release/**] }}
  - {{ who: [group:team-b], can: [manage], repos: [team-b/**] }}
  - {{ who: [group:staff], can: [pull], repos: [team-a/**] }}
  - {{ who: ['corp:root@example.com'], cluster: [admin] }}
  - {{ who: ['corp:vera@example.com'], cluster: [view, audit] }}
",
        issuer.url
    )
}

pub struct Registry {
    pub fixture: TestCluster,
    pub issuer: Issuer,
    /// The console's URL at the proxy.
    pub console: String,
    pub dir: tempfile::TempDir,
    pub proxy: Proxy,
}

impl Registry {
    /// Starts the nodes with a recheck interval of 2 s, and the local user lu. `more` precedes the other settings.
    pub async fn start(nodes: usize, more: &str) -> Result<Registry> {
        Registry::start_with(nodes, more, "recheck_interval = '2s'").await
    }

    /// Like [`Registry::start`], with these settings in `[auth.sso]`.
    pub async fn start_with(nodes: usize, more: &str, sso: &str) -> Result<Registry> {
        let (dir, issuer) = (tempfile::tempdir()?, Issuer::with(Algorithm::Es256).await?);
        let users = dir.path().join("users");
        std::fs::write(&users, WONDERLAND.replace("alice", "lu"))?;
        let plan = Plan::of(nodes).config(&format!("{more}\n{}", settings(dir.path(), sso)?));
        let fixture =
            TestCluster::start(plan.env("TROW_AUTH_HTPASSWD", &users.display().to_string()).env(
                "TROW_LOG",
                "info,trow_auth=trace,trow_api_oci=debug,trow_admin=debug,trow_console=debug",
            ))
            .await?;
        let proxy = Proxy::start(
            "/registry",
            &Vec::from_iter(fixture.cluster.nodes.iter().map(|node| &*node.client)),
        )
        .await?;
        let console = format!("http://127.0.0.1:{}/registry/ui/", proxy.port);
        issuer.people(|people| {
            for (name, groups) in [
                ("alice", &["a", "staff"][..]),
                ("ann", &["a"]),
                ("bob", &["b"]),
                ("root", &[]),
                ("vera", &[]),
            ] {
                people.put(name, groups);
            }
        });
        let registry = Registry { fixture, issuer, console, dir, proxy };
        registry.set(&registry.policy()).await?;
        for repo in REPOS {
            ensure!(Image::random(&[100]).push(&registry.admin()?, repo, "v1").await?.status == 201);
        }
        Ok(registry)
    }

    pub fn policy(&self) -> String {
        policy(&self.issuer, &self.console, "")
    }

    /// Sets the access policy, and returns the command's output.
    pub async fn set(&self, policy: &str) -> Result<String> {
        let file = self.dir.path().join("access.yaml");
        std::fs::write(&file, policy)?;
        self.fixture.expect_exit(0, &format!("access set {}", file.display())).await
    }

    pub fn admin(&self) -> Result<Client> {
        Ok(self.client(0, ("admin", std::fs::read_to_string(&self.fixture.cluster.admin.token_file)?.trim())))
    }

    /// Returns a client of one node with a username and a password.
    pub fn client(&self, node: usize, (user, password): (&str, &str)) -> Client {
        self.fixture.nodes[node]
            .clone()
            .authorized(&format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
    }

    pub async fn session(&self, account: &str) -> Result<UserAgent> {
        UserAgent::logged_in(&self.console, account).await
    }

    /// Returns the CLI with a home directory of its own.
    pub fn trow(&self, home: &str) -> Result<Tool> {
        let tool = Tool::new(home, self.dir.path())?.program(&binary::trow());
        Ok(tool.env("TROW_SERVER", &format!("http://{}", self.fixture.cluster.nodes[0].client)))
    }

    /// Runs `trow login` as `account`. Returns the CLI that is logged in, and the login token.
    pub async fn cli(&self, account: &str) -> Result<(Tool, String)> {
        let (trow, mut agent) = (self.trow(account)?, self.session(account).await?);
        let confirm = async |address: String| agent.post_for(&address, "", "trow_code_").await;
        let output = trow.converse(&["login", "--print", "--no-docker"], confirm).await?;
        ensure!(output.status.success(), "trow login: {}", String::from_utf8_lossy(&output.stderr));
        Ok((trow, String::from_utf8(output.stdout)?.trim().to_owned()))
    }

    /// Checks the status of a pull of `repo:v1` through every node.
    pub async fn pull(&self, credentials: (&str, &str), repo: &str, status: u16) -> Result<Response> {
        let mut last = None;
        for node in 0..self.fixture.nodes.len() {
            let response = self.client(node, credentials).manifest(repo, "v1").await?;
            ensure!(response.status == status, "{} pulls {repo}: {response}, not {status}", credentials.0);
            last = Some(response);
        }
        last.context("a node")
    }

    /// Waits until [`Registry::pull`] passes, and returns how long that took.
    pub async fn until_pull(&self, credentials: (&str, &str), repo: &str, status: u16) -> Result<Duration> {
        until("the pull's status changes", WAIT_LIMIT, async || {
            self.pull(credentials, repo, status).await.map(|_| true)
        })
        .await
    }

    /// Returns the state of `<account>@example.com`.
    pub async fn state(&self, account: &str) -> Result<String> {
        Ok(self.fixture.json(&format!("sso show {account}@example.com")).await?["state"]
            .as_str()
            .context("a state")?
            .to_owned())
    }

    /// Returns the text of the status warning of this kind.
    pub async fn warning(&self, kind: &str) -> Result<Option<String>> {
        let status = self.fixture.json("cluster status").await?;
        let found = status["warnings"].as_array().into_iter().flatten().find(|it| it["kind"] == kind);
        Ok(found.map(ToString::to_string))
    }

    /// Waits until the status has a warning of this kind that contains `text`, or with `None`, until it has none.
    pub async fn until_warning(&self, kind: &str, text: Option<&str>) -> Result<()> {
        let is_reached = async || {
            let found = self.warning(kind).await?;
            ensure!(found.is_some() == text.is_some(), "{found:?}");
            ensure!(found.iter().zip(text).all(|(found, text)| found.contains(text)), "{found:?}");
            Ok(true)
        };
        until(&format!("the warning {kind} is {text:?}"), WAIT_LIMIT, is_reached).await.map(drop)
    }

    /// Waits until the first node reports this value for a metric without labels.
    pub async fn until_metric(&self, name: &str, value: u64) -> Result<()> {
        let (ops, line) = (&self.fixture.cluster.nodes[0].ops, format!("{name} {value}"));
        let is_reported = async || Ok(metrics::scrape(ops).await?.lines().any(|it| it == line));
        until(&line, WAIT_LIMIT, is_reported).await.map(drop)
    }

    /// Waits until the provider has accepted `count` more refreshes.
    pub async fn until_rechecks(&self, count: usize) -> Result<()> {
        let done = || self.issuer.people(|people| people.refreshed_at.len());
        let enough = done() + count;
        until("further rechecks", WAIT_LIMIT, async || Ok(done() >= enough)).await.map(drop)
    }

    /// Returns the subject and the action of each audit record of this type.
    pub async fn audit(&self, kind: &str) -> Result<Vec<String>> {
        let lines = self.fixture.expect_exit(0, &format!("audit --type {kind} --output json")).await?;
        let records = lines.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        Ok(records
            .filter_map(|it| Some(format!("{} {}", it["subject"].as_str()?, it["data"]["action"].as_str()?)))
            .collect())
    }
}

pub async fn request(client: &Client, method: Method, path: &str, body: &str) -> Result<Response> {
    Ok(client.send(path, client.request(method, path).body(body.to_owned())).await?)
}

/// Returns a client of the same node with the bearer token that `client` gets for `scope`.
pub async fn with_bearer_token(client: &Client, scope: &str) -> Result<Client> {
    let response = request(client, Method::GET, &format!("/v2/token?scope={scope}"), "").await?;
    let json: serde_json::Value = serde_json::from_slice(&response.body)?;
    Ok(client
        .clone()
        .authorized(&format!("Bearer {}", json["token"].as_str().with_context(|| response.to_string())?)))
}

/// Runs the CLI with arguments that contain no spaces, and returns its output without the final newline.
pub async fn run(trow: &Tool, arguments: &str) -> Result<String> {
    Ok(trow.run(&Vec::from_iter(arguments.split(' '))).await?.trim().to_owned())
}

/// Checks that the CLI fails with a message that contains `cause`.
pub async fn fails(trow: &Tool, arguments: &str, cause: &str) -> Result<()> {
    let message = trow.expect_failure(&Vec::from_iter(arguments.split(' '))).await?;
    ensure!(message.contains(cause), "trow {arguments}: {message}");
    Ok(())
}

pub fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}
