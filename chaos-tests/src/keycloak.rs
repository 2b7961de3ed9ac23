//! A real Keycloak on loopback, with the realm `corp` configured as the manual describes.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::ports::Ports;
use crate::wait::until;
use crate::{client, report, require};

/// The password of every user, including the administrator.
pub const PASSWORD: &str = "a-test-password";
/// The secret of the client `trow`.
pub const CLIENT_SECRET: &str = "a-test-secret";
/// The first start also builds the server.
const START_TIMEOUT: Duration = Duration::from_secs(420);
const JAVA_OPTIONS: &str = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UseG1GC -Xmx512m";

/// A running Keycloak server. It is killed on drop.
pub struct Keycloak {
    base: String,
    http: reqwest::Client,
    _process: Child,
    _ports: Ports,
}

impl Keycloak {
    /// Returns whether Keycloak and Java are installed. Reports `not run` if not.
    pub fn is_installed() -> bool {
        if !archive().exists() {
            require::not_run("Keycloak is not installed (cargo xtask setup)");
        }
        archive().exists() && require::tools(&["java"])
    }

    /// Starts it below `dir`. Each user has the address `<name>@example.com`, and is in one group.
    pub async fn start(dir: &Path, redirect_uri: &str, users: &[(&str, &str)]) -> Result<Keycloak> {
        let (home, ports) = (dir.join("keycloak"), Ports::take());
        std::fs::create_dir_all(home.join("data/import"))?;
        let mut tar = Command::new("tar");
        ensure!(
            tar.args(["--extract", "--strip-components=1", "--file"])
                .arg(archive())
                .current_dir(&home)
                .status()
                .await?
                .success()
        );
        std::fs::write(home.join("data/import/corp-realm.json"), realm(redirect_uri, users).to_string())?;
        let log = std::fs::File::create(dir.join("keycloak.log"))?;
        let process = Command::new(home.join("bin/kc.sh"))
            .args([
                "start-dev",
                "--import-realm",
                "--http-host=127.0.0.1",
                &format!("--http-port={}", ports.base()),
            ])
            .envs([
                ("KC_BOOTSTRAP_ADMIN_USERNAME", "admin"),
                ("KC_BOOTSTRAP_ADMIN_PASSWORD", PASSWORD),
                ("JAVA_OPTS_APPEND", JAVA_OPTIONS),
            ])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(crate::cleanup::group())
            .kill_on_drop(true)
            .spawn()
            .context("start Keycloak")?;
        let (base, http) =
            (format!("http://127.0.0.1:{}", ports.base()), client::http(Duration::from_secs(60)));
        let keycloak = Keycloak { base, http, _process: process, _ports: ports };
        until("Keycloak starts", START_TIMEOUT, async || {
            keycloak.admin(Method::GET, "", Value::Null).await.map(|_| true)
        })
        .await?;
        Ok(keycloak)
    }

    /// Returns the realm's `iss`.
    pub fn issuer(&self) -> String {
        format!("{}/realms/corp", self.base)
    }

    /// Adds a user to a group, or removes the user from it.
    pub async fn set_member(&self, user: &str, group: &str, is_member: bool) -> Result<()> {
        let method = if is_member { Method::PUT } else { Method::DELETE };
        self.admin(method, &format!("/users/{user}/groups/{group}"), Value::Null).await
    }

    /// Disables a user.
    pub async fn disable(&self, user: &str) -> Result<()> {
        self.admin(Method::PUT, &format!("/users/{user}"), json!({ "enabled": false })).await
    }

    async fn admin(&self, method: Method, path: &str, body: Value) -> Result<()> {
        let login = self.http.post(format!("{}/realms/master/protocol/openid-connect/token", self.base));
        let form = format!("grant_type=password&client_id=admin-cli&username=admin&password={PASSWORD}");
        let login: Value = login
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form)
            .send()
            .await?
            .json()
            .await?;
        let request = self.http.request(method, format!("{}/admin/realms/corp{path}", self.base));
        let request = request.bearer_auth(login["access_token"].as_str().context("no administrator yet")?);
        (if body.is_null() { request } else { request.json(&body) }).send().await?.error_for_status()?;
        Ok(())
    }
}

fn archive() -> std::path::PathBuf {
    report::target_dir().join("keycloak/keycloak.tar.gz")
}

/// Users and groups have their names as IDs. Refresh tokens are rotated, which is the stricter setting.
fn realm(redirect_uri: &str, users: &[(&str, &str)]) -> Value {
    let user = |(name, group): &(&str, &str)| {
        json!({
            "id": name, "username": name, "enabled": true, "email": format!("{name}@example.com"), "emailVerified": true,
            "firstName": name, "lastName": "Example", "realmRoles": ["offline_access"], "groups": [format!("/{group}")],
            "credentials": [{ "type": "password", "value": PASSWORD }],
        })
    };
    let groups: std::collections::BTreeSet<&str> = users.iter().map(|(_, group)| *group).collect();
    let mapper = json!({
        "name": "groups", "protocol": "openid-connect", "protocolMapper": "oidc-group-membership-mapper",
        "config": { "claim.name": "groups", "full.path": "true", "id.token.claim": "true" },
    });
    json!({
        "realm": "corp", "enabled": true, "sslRequired": "none", "revokeRefreshToken": true,
        "groups": Vec::from_iter(groups.iter().map(|name| json!({ "id": name, "name": name }))),
        "users": Vec::from_iter(users.iter().map(user)),
        "clients": [{
            "clientId": "trow", "secret": CLIENT_SECRET, "standardFlowEnabled": true, "redirectUris": [redirect_uri],
            "attributes": { "pkce.code.challenge.method": "S256" }, "protocolMappers": [mapper],
        }],
    })
}
