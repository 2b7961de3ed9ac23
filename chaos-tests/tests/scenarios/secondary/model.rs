//! Seeded sequences of changes, faults and changes of role, checked against a model of the promises.

mod promises;

use anyhow::{Context as _, Result, ensure};
use chaos_tests::fault_proxy::Fault;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::require::size;
use chaos_tests::test_cluster::{LIMIT, WAIT_LIMIT};
use chaos_tests::wait::until;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::roles::{rejoin, switch_over};
use super::sites::{Network, Site, caught_up_to, done, logged_in};
use promises::Promises;

const STEPS: usize = 45;
const PATHS: [&str; 6] =
    ["inventory?", "inventory/repository?", "shared?", "shared/value?", "/manifests/", "/blobs/"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_sequence_loses_an_image_or_reports_a_lag_that_is_better_than_the_truth() {
    scenario("secondary-model", size(LIMIT, LIMIT * 14), async {
        let only = std::env::var("TROW_SEED").ok().map(|seed| seed.parse()).transpose()?;
        for seed in only.map_or(1..=size(1, 25), |seed| seed..=seed) {
            let (_network, sites) = Network::with_sites([1, 3], "").await?;
            sites[1].follow("").await?;
            let (rng, promises) = (StdRng::seed_from_u64(seed), Promises::default());
            let mut run = Run { sites, rule: "follow".to_owned(), rng, promises, purged: Vec::new() };
            run.run().await.with_context(|| format!("with TROW_SEED={seed}"))?;
            done(run.sites)?;
        }
        Ok(())
    })
    .await;
}

struct Run {
    /// The primary and the secondary.
    sites: [Site; 2],
    /// The secondary's rule.
    rule: String,
    rng: StdRng,
    promises: Promises,
    /// The purged manifests, each before its parts.
    purged: Vec<String>,
}

impl Run {
    async fn run(&mut self) -> Result<()> {
        for _ in 0..4 {
            self.change(0).await?;
        }
        for step in 0..STEPS {
            self.step(step).await.with_context(|| format!("in step {step}"))?;
            self.check().await.with_context(|| format!("after step {step}"))?;
        }
        self.settle().await
    }

    async fn step(&mut self, step: usize) -> Result<()> {
        // Every run has each change of role.
        let choice = match step {
            // It also has the response that is most easily taken for a deletion.
            8 | 23 => return self.corrupt(Fault::Status(404), "inventory?").await,
            15 => 18,
            30 => 19,
            _ => self.rng.random_range(0..20),
        };
        eprintln!("step {step}: {choice}");
        let [primary, secondary] = &mut self.sites;
        match choice {
            0..=8 => self.change(choice).await?,
            9 => ensure!(Image::random(&[100]).push(&secondary.nodes[0], "shop/a", "1").await?.status == 405),
            10 => primary.link.cut(),
            11 => primary.link.heal(),
            12..=15 => self.corrupt_one_response().await?,
            16 => self.sites[self.rng.random_range(0..2)].kill_leader().await?,
            17 => self.settle().await?,
            18 => self.disaster(format!("rule{step}")).await?,
            _ => {
                primary.link.heal();
                let new = format!("rule{step}");
                switch_over(primary, secondary, (&self.rule, &new)).await?;
                self.promises.check_arrived(&secondary.inventory().await?, u64::MAX)?;
                self.swap(new);
            }
        }
        Ok(())
    }

    /// Changes something at the primary.
    async fn change(&mut self, choice: usize) -> Result<()> {
        let (primary, rng, promises) = (&self.sites[0], &mut self.rng, &mut self.promises);
        let (repo, tag) =
            (*["shop/a", "shop/b", "bank/c"].choose(rng).unwrap(), *["1", "2", "3"].choose(rng).unwrap());
        let before = primary.inventory().await?;
        let tagged = before
            .iter()
            .filter(|(name, _)| name.starts_with(&format!("{repo}:")) && !name.ends_with(".sig"))
            .choose(rng);
        match (choice, tagged) {
            (0, _) => drop(primary.push_signed(repo, tag).await?),
            (2, Some((_, digest))) => {
                let response = primary.nodes[0].manifest(repo, &digest.to_string()).await?;
                let media_type = response.header("content-type").unwrap_or(MANIFEST);
                ensure!(
                    primary.nodes[0].put_manifest(repo, tag, media_type, response.body.clone()).await?.ok()
                );
            }
            (3, Some((name, _))) => drop(primary.expect_exit(0, &format!("delete {name}")).await?),
            (4, Some((_, digest))) => drop(primary.expect_exit(0, &format!("delete {repo}@{digest}")).await?),
            (5, Some((_, digest))) => {
                primary.expect_exit(0, &format!("delete {repo}@{digest} --purge")).await?;
                let after = primary.inventory().await?;
                let parts = before.keys().filter(|name| name.contains('@') && !after.contains_key(*name));
                self.purged.extend([format!("{repo}@{digest}")].into_iter().chain(parts.cloned()));
            }
            (6 | 7, _)
                if choice == 7
                    && let Some(name) = promises.valid_robots().choose(rng) =>
            {
                primary
                    .expect_exit(0, &format!("robot {} {name}", ["delete", "disable"].choose(rng).unwrap()))
                    .await?;
                promises.revoked(&name);
            }
            (6 | 7, _) => {
                let name = format!("r{}", rng.random::<u32>());
                let created = primary.json(&format!("robot create {name} --expires 1d")).await?;
                promises.created(name, created["secret"].as_str().context("a secret")?);
            }
            _ => drop(primary.push(repo, tag).await?),
        }
        promises.changed(&before, &primary.inventory().await?);
        Ok(())
    }

    /// Changes the primary, and falsifies one of the responses that the secondary needs for that.
    async fn corrupt_one_response(&mut self) -> Result<()> {
        let faults = [
            Fault::Status(404),
            Fault::Status(404),
            Fault::Status(401),
            Fault::Status(503),
            Fault::Body("{}"),
            Fault::Truncate,
            Fault::Replay,
        ];
        let (fault, path) =
            (faults.choose(&mut self.rng).unwrap().clone(), *PATHS.choose(&mut self.rng).unwrap());
        self.corrupt(fault, path).await
    }

    async fn corrupt(&mut self, fault: Fault, path: &str) -> Result<()> {
        eprintln!("{fault:?} for {path}");
        self.sites[0].link.heal();
        self.sites[0].link.inject(fault, path, 1);
        self.change(if path.contains("value") { 6 } else { 0 }).await?;
        until("the response is falsified", WAIT_LIMIT, async || Ok(self.sites[0].link.is_healed()))
            .await
            .map(drop)
    }

    /// Promotes the secondary while the link is cut, changes both sites, and rejoins the former primary.
    async fn disaster(&mut self, new: String) -> Result<()> {
        self.sites[0].link.cut();
        self.change(1).await?;
        self.sites[1].expect_exit(0, &format!("replication promote {}", self.rule)).await?;
        self.change(0).await?;
        let (old, known_to) = (self.rule.clone(), caught_up_to(&self.sites[1].status(&self.rule).await?));
        self.swap(new);
        self.promises.promoted(known_to.unwrap_or(0));
        // As the guide says. Otherwise the former primary would never copy these.
        for name in std::mem::take(&mut self.purged) {
            let before = self.sites[0].inventory().await?;
            if before.contains_key(&name) {
                self.sites[0].expect_exit(0, &format!("delete {name} --purge")).await?;
                self.promises.changed(&before, &self.sites[0].inventory().await?);
            }
        }
        for _ in 0..3 {
            let choice = self.rng.random_range(0..8);
            self.change(choice).await?;
        }
        let [promoted, former] = &self.sites;
        former.link.heal();
        let losses = rejoin(former, promoted, (&old, &self.rule)).await?;
        self.promises.rejoined(&losses, &promoted.inventory().await?)
    }

    fn swap(&mut self, rule: String) {
        self.sites.reverse();
        self.rule = rule;
        self.promises.forget_secondary();
    }

    async fn settle(&mut self) -> Result<()> {
        self.sites[0].link.heal();
        self.sites[1].catch_up(&self.rule).await?;
        self.check().await?;
        self.sites[1].equals(&self.sites[0]).await?;
        self.sites[1].expect_exit(0, &format!("replication verify {}", self.rule)).await.map(drop)
    }

    async fn check(&mut self) -> Result<()> {
        let [primary, secondary] = &self.sites;
        let claimed = caught_up_to(&secondary.status(&self.rule).await?).unwrap_or(0);
        let (theirs, own) = (primary.inventory().await?, secondary.inventory().await?);
        self.promises.check_arrived(&own, claimed)?;
        self.promises.check_kept(&theirs, &own)?;
        for (name, secret, is_valid) in self.promises.robots_as_of(claimed) {
            let client = logged_in(&secondary.cluster.nodes[0].client(), (&format!("robot+{name}"), secret));
            let response = client.send("GET", client.request(reqwest::Method::GET, "/v2/")).await?;
            ensure!(response.ok() == is_valid, "the lag has advanced, but {name} gets {response}");
        }
        Ok(())
    }
}
