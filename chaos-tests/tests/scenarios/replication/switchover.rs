//! The host name of a busy registry moves to an empty Trow.
//!
//! Each run of crane gets the current address of the host name as its HTTP proxy, which stands in for DNS.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::content::Content;
use chaos_tests::layout::Layout;
use chaos_tests::metrics;
use chaos_tests::registry::{Registry, TokenProxy};
use chaos_tests::report::scenario;
use chaos_tests::require::{self, size};
use chaos_tests::test_cluster::{LIMIT, TestCluster};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until;
use futures::future::{try_join, try_join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::seq::IndexedRandom as _;
use trow_raft_types::Digest;

use super::rules::{HOST, remote_with_login};
use crate::pull_through::private::WONDERLAND;

const USER: (&str, &str) = ("alice", "wonderland");
const ACCESS: &str =
    "rules: [{who: [alice], can: [push], repos: ['**']}]\nimmutable: [{repos: ['**'], tags: ['v*']}]";
const OPERATIONS_MAX: usize = 10_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_pull_or_push_fails_when_the_host_name_moves_to_an_empty_cluster() {
    if require::tools(&["docker-registry", "crane"]) {
        scenario("replication-switchover", size(LIMIT * 2, LIMIT * 5), run()).await;
    }
}

struct Clients<'a> {
    crane: Tool,
    dir: &'a Path,
    addresses: Mutex<Vec<String>>,
    /// The images that were pushed, as `REPO:TAG`.
    images: Mutex<Vec<(String, Digest)>>,
    pulls: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Clients<'_> {
    fn crane(&self) -> Tool {
        let address = self.addresses.lock().unwrap().choose(&mut rand::rng()).unwrap().clone();
        self.crane.clone().env("HTTP_PROXY", &format!("http://{address}"))
    }

    async fn push(&self, name: String) -> Result<()> {
        let dir = tempfile::tempdir_in(self.dir)?;
        let layout = Layout::create(dir.path())?;
        let image = |platform| layout.image(platform, &[layout.layer(Content::random(200_000))?]);
        let index = layout.index(&[image("amd64")?, image("arm64")?])?;
        layout.tag("pushed", &index)?;
        self.crane().run(&["push", &dir.path().display().to_string(), &format!("{HOST}/{name}")]).await?;
        self.images.lock().unwrap().push((name, index.digest));
        Ok(())
    }

    /// Pulls all platforms of an image. crane verifies their digests.
    async fn pull(&self, (name, digest): (String, Digest)) -> Result<()> {
        let dir = tempfile::tempdir_in(self.dir)?;
        let target = dir.path().display().to_string();
        self.crane().run(&["pull", "--format=oci", &format!("{HOST}/{name}"), &target]).await?;
        ensure!(dir.path().join("blobs/sha256").join(digest.hex()).exists(), "{name} is not {digest}");
        self.pulls.fetch_add(1, SeqCst);
        Ok(())
    }

    /// Pulls, and pushes to old and new repositories, until stopped or an operation fails.
    async fn work(&self) -> Result<()> {
        let rounds = || (0..OPERATIONS_MAX).take_while(|_| !self.is_stopped.load(SeqCst));
        let puller = async |_| {
            for _ in rounds() {
                let image = self.images.lock().unwrap().choose(&mut rand::rng()).unwrap().clone();
                self.pull(image).await?;
            }
            anyhow::Ok(())
        };
        let pusher = async |client| {
            for round in rounds() {
                self.push(format!("shop/app{}:v{client}-{round}", round * 3)).await?;
            }
            anyhow::Ok(())
        };
        try_join(try_join_all((0..size(6, 20)).map(puller)), try_join_all((0..size(2, 4)).map(pusher)))
            .await
            .map(drop)
    }

    async fn until_more(&self, pulls: usize, pushes: usize) -> Result<()> {
        let counts = || (self.pulls.load(SeqCst), self.images.lock().unwrap().len());
        let before = counts();
        let is_reached = async || Ok(counts().0 >= before.0 + pulls && counts().1 >= before.1 + pushes);
        until("the clients make progress", LIMIT, is_reached).await.map(drop)
    }
}

async fn run() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let old = Registry::start(&dir.path().join("old")).await?;
    let proxy = TokenProxy::start(&old.address, HOST, USER).await?;
    let clients = Clients {
        crane: Tool::new("crane", dir.path())?.with(&["--insecure"]),
        dir: dir.path(),
        addresses: Mutex::new(vec![proxy.address.clone()]),
        images: Mutex::default(),
        pulls: AtomicUsize::new(0),
        is_stopped: AtomicBool::new(false),
    };
    clients.crane().run(&["auth", "login", HOST, "-u", USER.0, "-p", USER.1]).await?;
    let names = (0..size(20, 200)).map(|number| format!("shop/app{}:v{}", number / 4, number % 4));
    stream::iter(names).map(|name| clients.push(name)).buffer_unordered(4).try_collect::<()>().await?;
    // No rule lists this repository, so it is certainly not copied when it is first used.
    for name in ["unlisted/retagged:v1", "unlisted/immutable:v1"] {
        clients.push(name.to_owned()).await?;
    }
    let unlisted: Vec<_> =
        clients.images.lock().unwrap().extract_if(.., |image| image.0.starts_with("unlisted")).collect();

    let users = dir.path().join("users");
    std::fs::write(&users, WONDERLAND)?;
    let settings =
        format!("auth.htpasswd = {users:?}\n{}", remote_with_login(&proxy.address, dir.path(), USER)?);
    let fixture = TestCluster::start(Plan::of(3).config(&settings)).await?;
    fixture.set_policy(0, "access", ACCESS).await?;
    let operator = async {
        clients.until_more(size(10, 100), size(2, 10)).await?;
        fixture.set_rule("mode: migrate, catalog: false").await?;
        *clients.addresses.lock().unwrap() =
            fixture.cluster.nodes.iter().map(|node| node.client.clone()).collect();
        clients.crane().run(&["tag", &format!("{HOST}/unlisted/retagged:v1"), "stable"]).await?;
        let overwritten =
            clients.push("unlisted/immutable:v1".to_owned()).await.map_err(|error| error.to_string());
        ensure!(overwritten.as_ref().is_err_and(|why| why.contains("is immutable")), "{overwritten:?}");
        fixture.set_rule("mode: migrate").await?;
        clients.until_more(size(30, 500), size(6, 40)).await?;
        fixture.expect_output(0, "replication finish move", "The rule move is finished").await?;
        drop((proxy, old));
        clients.until_more(size(10, 100), size(2, 10)).await?;
        clients.is_stopped.store(true, SeqCst);
        Ok(())
    };
    try_join(clients.work(), operator).await?;

    let mut relayed = 0.0;
    for node in &fixture.cluster.nodes {
        relayed += metrics::read(node, "trow_replication_relayed_total", &["result=\"served\""]).await?;
    }
    let (pulls, mut images) = (clients.pulls.load(SeqCst), clients.images.lock().unwrap().clone());
    eprintln!("{pulls} pulls, {} pushes with the initial ones, {relayed} relayed requests", images.len());
    ensure!(relayed > 0.0);
    images.push(("unlisted/retagged:stable".to_owned(), unlisted[0].1));
    let all = stream::iter(images.into_iter().chain(unlisted));
    all.map(|image| clients.pull(image)).buffer_unordered(4).try_collect::<()>().await?;
    fixture.done()
}
