//! Two sites with the same settings, each behind a proxy through which the other reaches it.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chaos_tests::client::Client;
use chaos_tests::cluster::Plan;
use chaos_tests::fault_proxy::FaultProxy;
use chaos_tests::image::Image;
use chaos_tests::layout::INDEX;
use chaos_tests::test_cluster::{TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until_ok;
use reqwest::Method;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use crate::replication::rules::{index, referrer, signature_tag};

pub const NAMES: [&str; 2] = ["paris", "berlin"];
/// The rule that lets the sites follow each other.
pub const REPLICATE: &str = "{ who: [robot+replica], cluster: [replicate] }";

/// The digest of each `REPO:TAG` and `REPO@DIGEST`.
pub type Inventory = BTreeMap<String, Digest>;

pub struct Site {
    pub name: &'static str,
    /// Its clients are administrators.
    pub fixture: TestCluster,
    /// The other site's way to this one.
    pub link: FaultProxy,
}

/// What both sites are started from.
pub struct Network {
    pub dir: tempfile::TempDir,
    /// The remotes.
    pub settings: String,
}

pub fn secret(seed: &str) -> String {
    format!("trow_robot_{}", Digest::sha256(seed.as_bytes()).hex())
}

pub fn logged_in(node: &Client, (user, password): (&str, &str)) -> Client {
    node.clone().authorized(&format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
}

impl Network {
    pub async fn start() -> Result<(Network, [FaultProxy; 2])> {
        let (dir, links) = (tempfile::tempdir()?, [FaultProxy::start().await?, FaultProxy::start().await?]);
        let login = json!({ "username": "robot+replica", "password": secret("replica") });
        let (file, mut settings) = (dir.path().join("sites.json"), String::new());
        std::fs::write(&file, json!({ "auths": { "paris.test": login, "berlin.test": login } }).to_string())?;
        for (name, link) in NAMES.iter().zip(&links) {
            settings += &format!(
                "[remote.{name}]\nendpoint = 'http://{name}.test'\nconnect_to = '{}'\ninsecure = true\n\
                 allow_private = true\nmin_free = '0%'\nauth_file = {file:?}\n",
                link.address
            );
        }
        Ok((Network { dir, settings }, links))
    }

    /// Starts paris with the account for replication, and berlin with an empty access policy. `more` precedes the
    /// other settings.
    pub async fn with_sites(nodes: [usize; 2], more: &str) -> Result<(Network, [Site; 2])> {
        let (network, [first, second]) = Network::start().await?;
        let plan = |nodes| Plan::of(nodes).config(&format!("{more}\n{}", network.settings));
        let (paris, berlin) =
            tokio::try_join!(TestCluster::start(plan(nodes[0])), TestCluster::start(plan(nodes[1])))?;
        let sites = [Site::new(NAMES[0], paris, first)?, Site::new(NAMES[1], berlin, second)?];
        sites[0].allow_replication(network.dir.path()).await?;
        sites[1].set_policy(0, "access", "").await?;
        Ok((network, sites))
    }
}

impl Site {
    pub fn new(name: &'static str, mut fixture: TestCluster, link: FaultProxy) -> Result<Site> {
        let token = std::fs::read_to_string(&fixture.cluster.admin.token_file)?;
        fixture.nodes = fixture.nodes.iter().map(|node| logged_in(node, ("admin", token.trim()))).collect();
        link.forward_to(fixture.cluster.nodes.iter().map(|node| node.client.clone()));
        Ok(Site { name, fixture, link })
    }

    /// Returns the command that declares the account for replication, with its files in `dir`.
    pub fn declaration(dir: &Path) -> Result<String> {
        let file = dir.join("declaration.yaml");
        std::fs::write(dir.join("replica.secret"), secret("replica"))?;
        let robots = "robots: [{ name: replica, expires: never, secretFile: replica.secret }]";
        std::fs::write(&file, format!("version: 1\nsource: platform\n{robots}\n"))?;
        Ok(format!("apply {}", file.display()))
    }

    pub async fn allow_replication(&self, dir: &Path) -> Result<()> {
        self.expect_exit(0, &Site::declaration(dir)?).await?;
        self.set_policy(0, "access", &format!("rules: [{REPLICATE}]")).await.map(drop)
    }

    pub fn peer(&self) -> &'static str {
        NAMES[usize::from(self.name == NAMES[0])]
    }

    /// Returns the line of a `secondary` rule that follows the other site. `more` has further fields.
    pub fn rule_line(&self, rule: &str, more: &str) -> String {
        let every = if more.contains("every") { "" } else { "every: 1s," };
        format!("\n  {rule}: {{ mode: secondary, from: {}, {every} {more} }}", self.peer())
    }

    /// Sets a `secondary` rule as the only one.
    pub async fn set_secondary(&self, rule: &str, more: &str) -> Result<String> {
        self.set_policy(0, "replication", &format!("rules:{}", self.rule_line(rule, more))).await
    }

    /// Sets and approves the rule `follow`, and waits until it has caught up.
    pub async fn follow(&self, more: &str) -> Result<()> {
        self.set_secondary("follow", more).await?;
        self.expect_exit(0, "replication approve follow").await?;
        self.catch_up("follow").await.map(drop)
    }

    pub async fn status(&self, rule: &str) -> Result<Value> {
        Ok(self.json(&format!("replication status {rule}")).await?["rules"][0].take())
    }

    /// Waits until the status of a rule meets a condition, and returns it.
    pub async fn until_status(&self, rule: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        let check = async || {
            let status = self.status(rule).await?;
            ensure!(condition(&status), "the status at {} is {status}", self.name);
            Ok(status)
        };
        until_ok("the rule has the expected status", WAIT_LIMIT * 2, check).await
    }

    /// Waits until the lag shows that everything before this call has arrived.
    pub async fn catch_up(&self, rule: &str) -> Result<Value> {
        let now = trow_raft_types::clock::now();
        self.expect_exit(0, &format!("replication run {rule}")).await?;
        self.until_status(rule, |status| caught_up_to(status) > Some(now)).await
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        let node = &self.nodes[0];
        let response = node.send("GET", node.request(Method::GET, &format!("/-/trow/v1/{path}"))).await?;
        ensure!(response.ok(), "{path}: {response}");
        Ok(serde_json::from_slice(&response.body)?)
    }

    pub async fn inventory(&self) -> Result<Inventory> {
        let mut all = Inventory::new();
        for repo in self.get("replication/inventory").await?["items"].as_array().context("items")? {
            let repo = repo["repo"].as_str().context("a name")?;
            let page = self.get(&format!("replication/inventory/repository?repo={repo}")).await?;
            ensure!(page["next"].is_null(), "{repo} has several pages");
            for entry in page["items"].as_array().context("items")? {
                let digest: Digest = entry["digest"].as_str().context("a digest")?.parse()?;
                all.insert(
                    entry["tag"].as_str().map_or(format!("{repo}@{digest}"), |tag| format!("{repo}:{tag}")),
                    digest,
                );
            }
        }
        Ok(all)
    }

    /// Checks that both sites have the same tags and manifests.
    pub async fn equals(&self, other: &Site) -> Result<()> {
        let (own, theirs) = (self.inventory().await?, other.inventory().await?);
        let differing: Vec<_> =
            own.keys().chain(theirs.keys()).filter(|name| own.get(*name) != theirs.get(*name)).collect();
        ensure!(differing.is_empty(), "the sites differ in {differing:?}");
        Ok(())
    }

    /// Pushes an index of two platforms with a referrer and a cosign tag. Returns the index, and those four images.
    pub async fn push_signed(&self, repo: &str, tag: &str) -> Result<(Digest, [Image; 4])> {
        let [first, second, signature] = [(); 3].map(|()| Image::random(&[100]));
        let (list, sbom) = (index(&[&first, &second]), referrer(&first)?);
        let (node, digest) = (&self.nodes[0], Digest::sha256(&list));
        for image in [&first, &second, &sbom] {
            ensure!(image.push(node, repo, &image.digest.to_string()).await?.status == 201);
        }
        ensure!(signature.push(node, repo, &signature_tag(&digest)).await?.status == 201);
        ensure!(node.put_manifest(repo, tag, INDEX, list).await?.status == 201);
        Ok((digest, [first, second, sbom, signature]))
    }

    /// Returns the status warnings of one kind, as text.
    pub async fn warnings(&self, kind: &str) -> Result<String> {
        let status = self.json("cluster status").await?;
        Ok(status["warnings"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|it| it["kind"] == kind)
            .map(Value::to_string)
            .collect())
    }

    /// Kills the leader, and starts it again.
    pub async fn kill_leader(&mut self) -> Result<()> {
        let leader = self.cluster.leader(WAIT_LIMIT).await?;
        self.cluster.nodes[leader].kill();
        self.cluster.start_all().await
    }
}

/// Returns the time up to which a rule claims that everything has arrived, in Unix milliseconds.
pub fn caught_up_to(status: &Value) -> Option<u64> {
    let time = humantime::parse_rfc3339(status["caught_up_at"].as_str()?).ok()?;
    Some(time.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis() as u64)
}

pub fn done(sites: [Site; 2]) -> Result<()> {
    sites.into_iter().try_for_each(|site| site.fixture.done())
}

impl Deref for Site {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.fixture
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut TestCluster {
        &mut self.fixture
    }
}
