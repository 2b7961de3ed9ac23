//! Seeded sequences of changes and faults on both sides of a rule, checked against a model of the promises.

mod promises;
mod source;

use anyhow::{Context as _, Result, bail, ensure};
use chaos_tests::image::Image;
use chaos_tests::report::scenario;
use chaos_tests::require::size;
use chaos_tests::test_cluster::replication::is_idle;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Effect, Kind, Rule, Upstream};
use chaos_tests::wait::until;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use reqwest::Method;
use rustix::process::Signal;
use serde_json::Value;
use trow_raft_types::Digest;

use super::rules::{ANYONE_DELETES, with_mock};
use promises::{Name, Promises};
use source::SourceImage;

const REPOS: [&str; 3] = ["shop/a", "shop/b", "bank/c"];
const TAGS: [&str; 3] = ["1", "2", "3"];
const STEPS: usize = 50;

/// The names, modes and patterns of rules. The last rule of each policy covers everything, and is never finished.
const POLICIES: [&[(&str, &str, &str)]; 4] = [
    &[("all", "migrate", "**")],
    &[("shop", "migrate", "shop/**"), ("all", "migrate", "**")],
    &[("one", "copy", "shop/a"), ("shop", "migrate", "shop/**"), ("rest", "copy", "**")],
    &[("bank", "copy", "bank/**"), ("rest", "copy", "**")],
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_sequence_undoes_a_deletion_overwrites_a_push_or_passes_verification_too_early() {
    scenario("replication-model", size(LIMIT, LIMIT * 10), async {
        let (old, mut fixture) = with_mock(3).await?;
        fixture.set_policy(0, "access", ANYONE_DELETES).await?;
        let only = std::env::var("TROW_SEED").ok().map(|seed| seed.parse()).transpose()?;
        for seed in only.map_or(1..=size(2, 40), |seed| seed..=seed) {
            let rng = StdRng::seed_from_u64(seed);
            let mut run = Run {
                old: &old,
                fixture: &mut fixture,
                seed,
                rng,
                promises: Promises::default(),
                rules: &[],
                omitted: None,
            };
            run.run().await.with_context(|| format!("with TROW_SEED={seed}"))?;
        }
        fixture.done()
    })
    .await;
}

struct Run<'a> {
    old: &'a Upstream,
    fixture: &'a mut TestCluster,
    /// It also names the run's repositories and rules.
    seed: u64,
    rng: StdRng,
    promises: Promises,
    rules: &'static [(&'static str, &'static str, &'static str)],
    /// The entry that the source currently omits from its lists.
    omitted: Option<String>,
}

impl Run<'_> {
    async fn run(&mut self) -> Result<()> {
        for repo in REPOS {
            for tag in TAGS {
                self.push_to_source((self.repo(repo), tag.to_owned()), None)?;
            }
        }
        self.set_rules(POLICIES[1]).await?;
        self.pass().await?;
        for step in 0..STEPS {
            self.step().await.with_context(|| format!("in step {step}"))?;
            self.check().await.with_context(|| format!("after step {step}"))?;
        }
        self.heal();
        self.pass().await?;
        self.verify().await?;
        // A new rule has an empty queue, so nothing that the source has deleted can keep it from passing.
        self.set_rules(&[("last", "migrate", "**")]).await?;
        self.pass().await?;
        // The rule may still be waiting out a 429.
        until("the rule is idle", WAIT_LIMIT, async || Ok(self.active_rules().await?.iter().all(is_idle)))
            .await?;
        ensure!(self.verify().await?, "the verification fails although the source works");
        self.check().await
    }

    async fn step(&mut self) -> Result<()> {
        let (repo, tag) = (*REPOS.choose(&mut self.rng).unwrap(), *TAGS.choose(&mut self.rng).unwrap());
        let (name, choice) = ((self.repo(repo), tag.to_owned()), self.rng.random_range(0..29));
        let other = self.promises.source.iter().filter(|(other, _)| other.0 == name.0).choose(&mut self.rng);
        let other = other.map(|(_, image)| image.clone());
        eprintln!("step {choice} on {name:?}");
        match choice {
            0 | 1 => drop(self.push_to_source(name, None)?),
            2 => drop(self.push_to_source(name, other)?),
            3 => {
                self.old.remove_tag(&name.0, &name.1);
                self.promises.source.remove(&name);
            }
            4 | 5 => self.push(name).await?,
            6..=8 => self.delete(name).await?,
            9 | 10 => self.purge(name).await?,
            11 => self.approve(name).await?,
            12 | 13 => self.queue_untagged(name.0).await?,
            14 | 15 => {
                let rules = *POLICIES.choose(&mut self.rng).unwrap();
                self.set_rules(rules).await?;
            }
            16 => self.finish().await?,
            17..=19 => self.fail_for_a_moment(name).await?,
            20 => self.change_leader().await?,
            21 => self.pass().await?,
            22..=25 => self.fail_one_request(name).await?,
            26 => self.hide_referrers(name).await?,
            _ => drop(self.verify().await?),
        }
        Ok(())
    }

    fn repo(&self, name: &str) -> String {
        format!("s{}/{name}", self.seed)
    }

    /// Runs a command that may be rejected. Returns whether it succeeded.
    async fn trow(&self, line: &str) -> Result<bool> {
        let (cluster, words): (_, Vec<_>) = (&self.fixture.cluster, line.split(' ').collect());
        match cluster.admin.run(&cluster.nodes[0].client, &words).await? {
            (code @ (0 | 1), ..) => Ok(code == 0),
            (code, _, why) => bail!("trow {line} exits with {code}: {why}"),
        }
    }

    /// Returns the digest that a client gets, or with `is_local`, the one that is stored.
    async fn resolve(&self, repo: &str, reference: &str, is_local: bool) -> Result<Option<Digest>> {
        let node = &self.fixture.nodes[0];
        let request = node.request(Method::HEAD, &format!("/v2/{repo}/manifests/{reference}"));
        let request = if is_local { request.header("trow-replication", "1") } else { request };
        let response = node.send("HEAD", request).await?;
        Ok(response.header("docker-content-digest").filter(|_| response.ok()).map(str::parse).transpose()?)
    }

    /// Points a tag of the source to `image`, or to a new one.
    fn push_to_source(&mut self, name: Name, image: Option<SourceImage>) -> Result<SourceImage> {
        let image = image.map_or_else(|| SourceImage::add(self.old, &name.0, &mut self.rng), Ok)?;
        self.old.add_manifest(&name.0, Some(&name.1), image.manifest.clone());
        self.promises.changed_at_source(name, image.clone());
        Ok(image)
    }

    async fn push(&mut self, name: Name) -> Result<()> {
        let image = Image::random(&[100]);
        match image.push(&self.fixture.nodes[0], &name.0, &name.1).await? {
            response if response.status == 201 => self.promises.pushed(name, image.digest),
            response => ensure!(response.to_string().contains("being migrated"), "{response}"),
        }
        Ok(())
    }

    async fn delete(&mut self, name: Name) -> Result<()> {
        let Some(digest) = self.resolve(&name.0, &name.1, true).await? else { return Ok(()) };
        let node = &self.fixture.nodes[0];
        let request = node.request(Method::DELETE, &format!("/v2/{}/manifests/{}", name.0, name.1));
        match node.send("DELETE", request.header("if-match", format!("\"{digest}\""))).await? {
            response if response.status == 202 => self.promises.deleted(name, digest),
            response => ensure!([409, 412].contains(&response.status), "{response}"),
        }
        Ok(())
    }

    async fn purge(&mut self, name: Name) -> Result<()> {
        let Some(digest) = self.resolve(&name.0, &name.1, true).await? else { return Ok(()) };
        self.fixture.expect_exit(0, &format!("delete {}@{digest} --purge", name.0)).await?;
        self.promises.purged(name.0, digest);
        Ok(())
    }

    /// Runs `trow replication COMMAND RULE ARGUMENT` for the rule that owns the repository.
    async fn on_owner(&self, command: &str, argument: &str) -> Result<bool> {
        for (rule, ..) in self.rules {
            if self.trow(&format!("replication {command} {rule}{} {argument}", self.seed)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn approve(&mut self, name: Name) -> Result<()> {
        if self.on_owner("approve", &format!("{}:{}", name.0, name.1)).await? {
            self.promises.approved(&name);
        }
        Ok(())
    }

    /// Queues an untagged image whose download fails, so that it is still queued during the next steps.
    async fn queue_untagged(&mut self, repo: String) -> Result<()> {
        let image = Image::random(&[100]);
        self.old.add(&repo, "untagged", &image);
        self.old.remove_tag(&repo, "untagged");
        self.old.rule(Rule::new(Effect::Response(403)).path(image.blobs[1].0.hex()));
        if self.on_owner("run", &format!("{repo}@{}", image.digest)).await? {
            self.promises.queued.insert((repo, image.digest));
        }
        Ok(())
    }

    async fn set_rules(&mut self, rules: &'static [(&str, &str, &str)]) -> Result<()> {
        let line = |(name, mode, repos): &(&str, &str, &str)| {
            format!("\n  {name}{}: {{from: old, mode: {mode}, repos: ['{}']}}", self.seed, self.repo(repos))
        };
        let text = format!("rules:{}", rules.iter().map(line).collect::<String>());
        if self.fixture.set_policy(0, "replication", &text).await?.contains("was removed or replaced") {
            self.promises.queued.clear();
        }
        self.rules = rules;
        Ok(())
    }

    async fn finish(&mut self) -> Result<()> {
        if let [(rule, ..), _, ..] = self.rules
            && self.trow(&format!("replication finish {rule}{} --force", self.seed)).await?
        {
            self.promises.queued.clear();
        }
        Ok(())
    }

    /// Makes the source misbehave during a pass, and perhaps during a verification and some later steps.
    async fn fail_for_a_moment(&mut self, (repo, tag): Name) -> Result<()> {
        self.heal();
        let status = *[404, 404, 404, 403, 429, 503, 200].choose(&mut self.rng).unwrap();
        let effect = match status {
            200 => {
                Effect::Omit(self.omitted.insert(if self.rng.random() { tag } else { repo.clone() }).clone())
            }
            status => Effect::Response(status),
        };
        let fault = match self.rng.random_range(0..3) {
            _ if self.omitted.is_some() => Rule::new(effect),
            0 => Rule::new(effect).kind(Kind::Manifest),
            _ => Rule::new(effect).path(repo),
        };
        // A pass would wait for minutes at a rate limit that does not end.
        let fault = if status == 429 { fault.times(2) } else { fault };
        eprintln!("{fault:?}");
        self.old.rule(fault);
        self.old.rule(Rule::new(Effect::Header("retry-after", "1".to_owned())));
        self.pass().await?;
        if self.rng.random_ratio(1, 3) {
            self.verify().await?;
        }
        if self.rng.random_ratio(2, 3) {
            self.heal();
        }
        Ok(())
    }

    /// Moves a tag at the source, and fails one request for the new image. It must arrive without another pass.
    async fn fail_one_request(&mut self, name: Name) -> Result<()> {
        self.heal();
        self.pass().await?;
        if self.rng.random_ratio(1, 3) {
            self.push(name.clone()).await?;
        }
        let image = self.push_to_source(name.clone(), None)?;
        let manifests = image.parts().map(|digest| digest.to_string()).chain([name.1.clone()]);
        let paths = manifests.map(|reference| format!("{}/manifests/{reference}", name.0));
        let lists = image.parts().map(|digest| format!("{}/referrers/{digest}", name.0));
        let paths =
            paths.chain(lists).chain(["blobs/", "tags/list"].map(|path| format!("{}/{path}", name.0)));
        let path = paths.choose(&mut self.rng).unwrap();
        let status = *[404, 404, 404, 500].choose(&mut self.rng).unwrap();
        eprintln!("one {status} for {path}");
        self.old.rule(Rule::new(Effect::Response(status)).path(path).times(1));
        self.pass().await?;
        self.check().await?;
        for digest in image.parts() {
            let is_stored = async || Ok(self.resolve(&name.0, &digest.to_string(), true).await?.is_some());
            until(&format!("{digest} of {name:?} is stored"), WAIT_LIMIT, is_stored).await?;
        }
        Ok(())
    }

    /// Makes a proxy hide the referrers API, after the current rules have used it for this repository.
    async fn hide_referrers(&mut self, name: Name) -> Result<()> {
        self.heal();
        self.push_to_source(name.clone(), None)?;
        self.pass().await?;
        self.old.rule(Rule::new(Effect::Response(404)).path(format!("{}/referrers/", name.0)));
        self.push_to_source(name, None)?;
        self.pass().await?;
        self.verify().await?;
        self.heal();
        Ok(())
    }

    fn heal(&mut self) {
        self.old.clear_rules();
        self.omitted = None;
    }

    async fn change_leader(&mut self) -> Result<()> {
        let cluster = &mut self.fixture.cluster;
        let leader = cluster.leader(WAIT_LIMIT).await?;
        cluster.nodes[leader].signal(Signal::TERM);
        cluster.nodes[leader].wait(WAIT_LIMIT)?;
        cluster.nodes[leader].start()?;
        cluster.healthy(WAIT_LIMIT).await
    }

    async fn active_rules(&self) -> Result<Vec<Value>> {
        let rules = self.fixture.json("replication status").await?["rules"].take();
        Ok(rules.as_array().into_iter().flatten().filter(|rule| rule["phase"] == "active").cloned().collect())
    }

    /// Runs a pass of each rule, until it ends or stalls.
    async fn pass(&self) -> Result<()> {
        for rule in self.active_rules().await? {
            self.fixture
                .expect_exit(0, &format!("replication run {}", rule["name"].as_str().unwrap_or_default()))
                .await?;
        }
        let has_ended = |rule: &Value| is_idle(rule) || rule["problem"].is_string();
        until("the passes end", WAIT_LIMIT, async || Ok(self.active_rules().await?.iter().all(has_ended)))
            .await
            .map(drop)
    }

    /// Returns whether all rules pass the verification. If so, everything must have arrived.
    async fn verify(&self) -> Result<bool> {
        for rule in self.active_rules().await? {
            if !self
                .trow(&format!("replication verify {}", rule["name"].as_str().unwrap_or_default()))
                .await?
            {
                return Ok(false);
            }
        }
        for (repo, reference, digest) in self.promises.arrivals(self.omitted.as_deref()) {
            let found = self.resolve(&repo, &reference, true).await?;
            ensure!(
                found == Some(digest),
                "the verification passes, but {repo} {reference} is {found:?}, not {digest}"
            );
        }
        Ok(true)
    }

    async fn check(&self) -> Result<()> {
        for (repo, reference, digest) in self.promises.removals() {
            let found = self.resolve(&repo, &reference, false).await?;
            ensure!(found != Some(digest), "{repo} {reference} was deleted or purged, and has returned");
        }
        for ((repo, tag), digest) in &self.promises.pushes {
            let found = self.resolve(repo, tag, true).await?;
            ensure!(found == Some(*digest), "the push of {digest} to {repo}:{tag} was replaced by {found:?}");
        }
        for (repo, tag) in self.promises.source.keys() {
            let Some(digest) = self.resolve(repo, tag, true).await? else { continue };
            for platform in self.promises.platforms.get(&digest).into_iter().flatten() {
                let found = self.resolve(repo, &platform.to_string(), true).await?;
                ensure!(found.is_some(), "{repo}:{tag} points to an index without its platform {platform}");
            }
        }
        Ok(())
    }
}
