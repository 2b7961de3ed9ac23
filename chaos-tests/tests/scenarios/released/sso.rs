//! A single sign-on user, a personal access token and a scoped robot account, from feature level 16 on.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::Cluster;
use chaos_tests::issuer::{AUDIENCE, Algorithm, CLIENT_SECRET, Issuer, UserAgent};
use chaos_tests::tool::Tool;
use reqwest::Method;
use serde_json::{Value, json};
use trow_raft_types::command::{CREDENTIALS_LEVEL, RECORDS_LEVEL};

use super::writer::Writer;

/// Returns the settings under which credentials last for decades, or none if `program` is too old to know them.
pub fn settings(program: &Path, dir: &Path) -> Result<String> {
    if !Command::new(program).args(["sso", "--help"]).output()?.status.success() {
        return Ok(String::new());
    }
    let file = dir.join("client.secret");
    std::fs::write(&file, CLIENT_SECRET)?;
    Ok(format!(
        "[auth]\nanonymous_push = true\nsession_ttl = '90y'\n\
         [auth.sso]\nclient_secret_file = {file:?}\nmax_token_ttl = '90y'\nrecheck_interval = '1s'\n"
    ))
}

/// Returns the name and the permissions that `credentials`, a username and a password, have.
pub async fn identity(client: &Client, credentials: &str) -> Result<Value> {
    let (path, (user, password)) = ("/-/trow/v1/whoami", credentials.split_once(':').unwrap_or_default());
    let response =
        client.send(path, client.request(Method::GET, path).basic_auth(user, Some(password))).await?;
    let found: Value = serde_json::from_slice(&response.body)?;
    Ok(json!([
        response.status,
        found["name"],
        found["groups"],
        found["limited_to"],
        found["rules"][0]["repos"]
    ]))
}

impl Writer {
    /// With static keys and without refresh tokens, a node that opens this data never contacts the provider.
    pub async fn sso(&mut self, cluster: &Cluster) -> Result<()> {
        let level = cluster.admin.status(&self.next()).await?["level"].as_u64();
        if level < Some(RECORDS_LEVEL.into()) {
            return Ok(());
        }
        let has_seed = level >= Some(CREDENTIALS_LEVEL.into());
        let shared = if has_seed { ", { who: [robot+team+*], can: [pull], repos: [base/**] }" } else { "" };
        let (issuer, server) = (Issuer::with(Algorithm::Es256).await?, &cluster.nodes[0].client);
        let (console, file) = (format!("http://{server}/ui/"), cluster.root().join("access.log"));
        let policy = format!(
            "version: 1
issuers: {{ corp: {{ url: '{}', audience: {AUDIENCE}, keys: {}, login: {{ console: '{console}' }} }} }}
groups: {{ team: [{{ issuer: corp, claims: {{ groups: a }} }}] }}
rules: [{{ who: [group:team], can: [manage], repos: [team/**] }}, {{ who: [anyone], can: [push], repos: ['**'] }}{shared}]",
            issuer.url,
            issuer.key_set()
        );
        std::fs::write(&file, policy)?;
        let trow = async |arguments: &[&str]| {
            let (code, _, error) = cluster.admin.run(server, arguments).await?;
            ensure!(code == 0, "{arguments:?}: {error}");
            Ok(())
        };
        trow(&["access", "set", &file.display().to_string()]).await?;
        issuer.people(|people| people.without_refresh_tokens = true);
        let mut secrets = Vec::new();
        for name in ["alice", "bob"] {
            issuer.people(|people| people.put(name, &["a"]));
            let (mut agent, fields) = (
                UserAgent::logged_in(&console, name).await?,
                format!("name={name}&can=pull&repos=team/app&expires=90y"),
            );
            secrets.push(format!("x:{}", agent.post_for("you?do=create", &fields, "trow_pat_").await?));
            secrets.push(format!(
                "robot+team+{name}:{}",
                agent.post_for("teams/team?do=create", &fields, "trow_robot_").await?
            ));
        }
        trow(&["sso", "block", "bob@example.com"]).await?;
        if has_seed {
            // The robot account has a recipient, and its login depends on the seed.
            let (_, secret, _) =
                cluster.admin.run(server, &["robot", "create", "ci", "--expires", "never"]).await?;
            let home = tempfile::tempdir()?;
            let cli = Tool::new("robot", home.path())?.program(&cluster.admin.program);
            let arguments = ["login", &format!("http://{server}"), "--user", "robot+ci", "--print"];
            secrets.push(format!("x:{}", cli.run_with(&arguments, secret.trim()).await?.trim()));
        }
        for credentials in secrets {
            let found = identity(&self.next(), &credentials).await?;
            self.record.identities.insert(credentials, found);
        }
        Ok(())
    }
}
