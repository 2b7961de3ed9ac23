//! `trow dev --demo`: adds the demo's settings and content to an empty cluster, and creates a login link.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use tokio::net::TcpListener;
use trow_api_oci::AdminToken;
use trow_cli::output::note;
use trow_console::demo_login::{self, VALID_MINUTES};
use trow_demo::{MAIN_REPOSITORY, upstream};

use super::control::command_line;
use super::plan::{Plan, PlannedNode};
use super::supervisor::Supervisor;

/// The file that exists while the content is being added.
const INCOMPLETE: &str = "demo.incomplete";
/// The distance of the stand-in upstream registry from the base port. The first node uses the ports before it.
const UPSTREAM_OFFSET: u16 = 4;

/// The demo of a planned cluster.
pub(super) struct Demo<'p> {
    plan: &'p Plan,
    first: &'p PlannedNode,
    upstream: SocketAddr,
}

/// A started demo.
pub(super) struct Started {
    pub(super) login_url: String,
    /// Whether this run added the content.
    pub(super) is_filled: bool,
    /// Whether this run or an earlier one added all of it.
    has_samples: bool,
}

/// Returns the `trow serve` flags that enable the login link.
pub(super) fn serve_flags(data_dir: &Path) -> std::io::Result<[String; 2]> {
    Ok(["--demo-login".to_owned(), login_file(&std::path::absolute(data_dir)?).display().to_string()])
}

fn login_file(data_dir: &Path) -> PathBuf {
    data_dir.join("demo.login")
}

impl<'p> Demo<'p> {
    /// Checks the configuration before the nodes start. A cluster that `is_new` gets the settings now, which saves a
    /// restart.
    pub(super) fn prepare(plan: &'p Plan, is_new: bool) -> Result<Demo<'p>> {
        let first = plan.nodes.first().context("there are no nodes")?;
        let port = first.client.port().checked_add(UPSTREAM_OFFSET).context("choose a lower --base-port")?;
        let demo = Demo { plan, first, upstream: SocketAddr::new(first.client.ip(), port) };
        let server = plan.load_config(first, Some(&plan.config)).map_err(|why| anyhow!("{why}"))?.server;
        ensure!(
            server.tls.is_none() && server.console,
            "it needs the console without TLS: change server.tls and server.console, or omit --demo"
        );
        if is_new {
            demo.add_settings()?;
        }
        Ok(demo)
    }

    /// Adds the content if the running cluster is empty.
    pub(super) async fn start(&self, supervisor: &mut Supervisor<'_>) -> Result<Started> {
        let tokens = std::fs::read_to_string(self.plan.cluster_dir.join("admin.token"))?;
        let token = AdminToken::parse(&tokens).map_err(|why| anyhow!("read the admin token: {why}"))?[0];
        let client = trow_demo::Demo::new(self.first.client, self.first.webhook, token)?;
        let (is_empty, incomplete) = (client.is_empty().await?, self.plan.data_dir.join(INCOMPLETE));
        if is_empty && self.add_settings()? {
            supervisor.restart_all().await.map_err(|why| anyhow!("{why}"))?;
        }
        let has_settings = has_settings(&self.read_config()?);
        if has_settings {
            let listener = TcpListener::bind(self.upstream).await;
            tokio::spawn(upstream::serve(listener.with_context(|| format!("listen on {}", self.upstream))?));
        }
        let start_over = format!("delete {} to start over", self.plan.data_dir.display());
        if is_empty {
            std::fs::write(&incomplete, "")?;
            client.fill().await.map_err(|why| anyhow!("add the content: {why:#}; {start_over}"))?;
            std::fs::remove_file(&incomplete)?;
        } else if incomplete.exists() {
            note(&format_args!("an earlier run added only part of the demo: {start_over}"));
        } else if !has_settings {
            note(
                &"the cluster already has content, so the demo adds nothing: choose a new --data-dir to see it",
            );
        }
        let path = demo_login::create(&login_file(&self.plan.data_dir)).context("create the login link")?;
        Ok(Started {
            login_url: format!("http://{}{path}", self.first.client),
            is_filled: is_empty,
            has_samples: has_settings && !incomplete.exists(),
        })
    }

    fn read_config(&self) -> Result<String> {
        std::fs::read_to_string(&self.plan.config)
            .with_context(|| format!("read {}", self.plan.config.display()))
    }

    /// Appends the settings to the configuration file. Returns false if it has them already.
    fn add_settings(&self) -> Result<bool> {
        let (before, file) = (self.read_config()?, self.plan.config.display());
        if has_settings(&before) {
            return Ok(false);
        }
        let after = before + &trow_demo::settings(self.first.client, self.upstream);
        ensure!(
            after.parse::<toml::Table>().is_ok(),
            "it adds the sections [server] and [scan] to {file}: remove yours, or choose a new --data-dir"
        );
        std::fs::write(&self.plan.config, after).with_context(|| format!("write {file}"))?;
        Ok(true)
    }

    /// Returns the login link and the things to try. `data_dir` is as the user typed it.
    pub(super) fn instructions(&self, started: &Started, data_dir: &Path) -> String {
        let link = format!(
            "Open this link to log in. It works once, for {VALID_MINUTES} minutes:\n\n  {}",
            started.login_url
        );
        if !started.has_samples {
            return link;
        }
        let console = format!("http://{}/ui", self.first.client);
        let outage = match &self.plan.nodes[..] {
            [_, _, .., last] => format!(
                "Run `{}` in another terminal, and watch the overview. Pulls and pushes keep working.",
                command_line(&["stop", &last.name], data_dir)
            ),
            _ => {
                "Start a demo with `--nodes 3` to stop a node while pulls and pushes keep working.".to_owned()
            }
        };
        format!(
            "{link}\n\nThen try these:\n\n  \
             1. See what an upgrade downloads, and roll the tag back from its history:\n     \
             {console}/images/{MAIN_REPOSITORY}:stable\n  \
             2. Find out why two Pods were denied:\n     {console}/admission/\n  \
             3. {outage}"
        )
    }
}

fn has_settings(config: &str) -> bool {
    let table = config.parse::<toml::Table>().unwrap_or_default();
    table.get("upstream").and_then(|upstreams| upstreams.get(upstream::HOST)).is_some()
}
