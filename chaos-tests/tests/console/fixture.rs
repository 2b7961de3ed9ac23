//! A cluster with users, for the tests of login and layout.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::client::{Client, Response};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use reqwest::Method;

/// The password of alice (an administrator), vera (a cluster viewer) and bob.
pub const PASSWORD: &str = "wonderland";
const HASH: &str = "$2y$04$VvDsMnW0.oBqz.3G9rj.cuKX4PVTlKJJUH3EaYgHislgv61kOEmU.";

const ACCESS: &str = "version: 1
rules:
  - { who: [anyone], can: [pull], repos: [public/**] }
  - { who: [users], can: [push, delete], repos: [home/<user>/**] }
  - { who: [bob], can: [push], repos: [shop/**], except: [shop/release/**] }
  - { who: [vera], cluster: [view] }
  - { who: [alice], cluster: [admin] }
";

/// The time limits of a scenario and of one step, on a busy host.
pub const SCENARIO_LIMIT: Duration = Duration::from_secs(600);
pub const STEP: Duration = Duration::from_secs(60);

pub struct ConsoleFixture {
    pub cluster: Cluster,
}

impl ConsoleFixture {
    pub async fn start(nodes: usize, settings: &str) -> Result<ConsoleFixture> {
        ConsoleFixture::prepare(nodes, settings).await?.started().await
    }

    /// Starts the nodes, and grants the users their permissions.
    pub async fn started(mut self) -> Result<ConsoleFixture> {
        self.cluster.start_all().await?;
        let access = self.cluster.root().join("access.yaml");
        std::fs::write(&access, ACCESS)?;
        self.trow(&["access", "set", &access.display().to_string()]).await?;
        Ok(self)
    }

    /// Creates the fixture without starting its nodes.
    pub async fn prepare(nodes: usize, settings: &str) -> Result<ConsoleFixture> {
        let mut cluster = Cluster::prepare(Plan::of(nodes).config(settings).below(roomy_disk()?)).await?;
        let users = cluster.root().join("users");
        std::fs::write(&users, ["alice", "bob", "vera"].map(|name| format!("{name}:{HASH}\n")).concat())?;
        for node in &mut cluster.nodes {
            node.env.push(("TROW_AUTH_HTPASSWD".to_owned(), users.display().to_string()));
        }
        Ok(ConsoleFixture { cluster })
    }

    /// Returns the console's URL on one node.
    pub fn url(&self, node: usize) -> String {
        format!("http://{}/ui/", self.cluster.nodes[node].client)
    }

    pub fn addresses(&self) -> Vec<&str> {
        self.cluster.nodes.iter().map(|node| node.client.as_str()).collect()
    }

    pub fn admin_token(&self) -> Result<String> {
        Ok(std::fs::read_to_string(&self.cluster.admin.token_file)?.trim().to_owned())
    }

    /// Returns an admin client for the first node.
    pub fn admin(&self) -> Result<Client> {
        Ok(self.cluster.nodes[0].client().authorized(&format!("Bearer {}", self.admin_token()?)))
    }

    /// Runs a command against the first node, and returns its output.
    pub async fn trow(&self, words: &[&str]) -> Result<String> {
        let (code, out, err) = self.cluster.admin.run(&self.cluster.nodes[0].client, words).await?;
        ensure!(code == 0, "trow {words:?} ends with {code}: {out}{err}");
        Ok(out)
    }

    pub async fn push(&self, repo: &str, tag: &str, layers: &[u64]) -> Result<()> {
        let pushed = Image::random(layers).push(&self.admin()?, repo, tag).await?;
        ensure!(pushed.status == 201, "the push of {repo}:{tag}: {pushed}");
        Ok(())
    }

    /// Sends a request to the first node, without following redirects.
    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Response> {
        let http =
            reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none()).build()?;
        let client = self.cluster.nodes[0].client();
        let request = http.request(method, format!("http://{}{path}", self.cluster.nodes[0].client));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        Ok(client.send(path, request.body(body.to_owned())).await?)
    }

    /// Logs a user in, and returns the session cookie as `name=value`.
    pub async fn cookie(&self, name: &str) -> Result<String> {
        self.cookie_for(name, PASSWORD).await
    }

    /// Like [`Self::cookie`], with any username and password. Both must be form-encoded.
    pub async fn cookie_for(&self, name: &str, password: &str) -> Result<String> {
        let response =
            self.ask(Method::POST, "/ui/login", &[], &format!("name={name}&password={password}")).await?;
        let cookie =
            response.header("set-cookie").with_context(|| format!("{name} gets no cookie: {response}"))?;
        Ok(cookie.split(';').next().unwrap_or_default().to_owned())
    }
}

/// A directory whose disk is not nearly full, or the headline would be about that.
pub fn roomy_disk() -> Result<PathBuf> {
    let has_room = |dir: &PathBuf| {
        rustix::fs::statvfs(dir)
            .is_ok_and(|disk| disk.f_bavail * 6 > disk.f_blocks && disk.f_bavail * disk.f_frsize > 2 << 30)
    };
    let found = [std::env::temp_dir(), "/dev/shm".into()].into_iter().find(has_room);
    found.context("neither TMPDIR nor /dev/shm has a sixth of its space and 2 GiB free")
}
