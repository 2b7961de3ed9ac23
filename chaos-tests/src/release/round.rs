//! One round: faults strike one after the other while clients work, are all in force together, and are lifted.

mod storm;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;

use super::backup::{self, Contents};
use super::chores::Chores;
use super::fault::Fault;
use super::site::Site;
use super::verdict::{self, Finding};
use super::{Class, PATIENCE, Progress, heal, until};
use crate::history::{Kind, Op};
use crate::load::{Acked, Shared};

/// A round that is under way.
#[derive(Debug)]
pub(super) struct Round<'a> {
    site: &'a mut Site,
    progress: &'a mut Progress,
    rng: StdRng,
    struck: Vec<Struck>,
    chores: Chores,
    found: Vec<Finding>,
}

/// A fault of the round.
#[derive(Debug)]
struct Struck {
    fault: Fault,
    /// The earlier ones that were in force when it struck.
    met: Vec<usize>,
    /// How many writes had been acknowledged when it struck.
    writes: usize,
    /// And when it was lifted.
    lifted: Option<usize>,
}

impl<'a> Round<'a> {
    pub(super) fn new(site: &'a mut Site, progress: &'a mut Progress, rng: StdRng) -> Self {
        Round { site, progress, rng, struck: Vec::new(), chores: Chores::default(), found: Vec::new() }
    }

    /// Does it, adds it to the counts, and writes its history to `file`. With any finding, the cluster is of no more use.
    pub(super) async fn run(mut self, classes: &[Class], restores: bool, file: &Path) -> Vec<Finding> {
        if let Err(error) = self.steps(classes, restores, file).await {
            self.found.push(("a round has a verdict", format!("{error:#}")));
        }
        verdict::count_reclaimed(self.site);
        let mut shelf = self.site.shelf.lock();
        shelf.done.drain(..).for_each(|(name, kind)| self.progress.operations.count(name, kind));
        self.found.extend(shelf.resurrected.drain(..).map(|what| ("nothing deleted comes back", what)));
        self.found.extend(self.site.surprises.drain(..).map(|what| ("a node does only what it may", what)));
        for node in &self.site.cluster.nodes {
            let log = std::fs::read_to_string(&node.log).unwrap_or_default();
            let panic = log.lines().find(|line| line.contains("panicked"));
            self.found.extend(panic.map(|line| ("no node panics", format!("{}: {line}", node.name))));
        }
        self.found
    }

    async fn steps(&mut self, classes: &[Class], restores: bool, file: &Path) -> Result<()> {
        let (began, asked) = (Instant::now(), *self.site.members.keys().next_back().context("a member")?);
        let before = until("there is a status", PATIENCE, async || self.site.status(asked).await).await?;
        let load = self.storm(classes).await?;
        let stormed = began.elapsed();
        load.history.write(file)?;
        for event in load.history.events().iter().filter(|event| event.f != Op::Fault) {
            self.progress
                .operations
                .count(serde_json::to_value(event.f)?.as_str().unwrap_or_default(), event.kind);
        }
        self.found.extend(verdict::of_history(&load, self.struck.len()));

        let after = match heal::settle(self.site).await {
            Ok(after) => after,
            Err(error) => {
                self.found.push(("the cluster heals", format!("{error:#}")));
                return Ok(());
            }
        };
        let settled = began.elapsed();

        self.count(&before, &after);
        let (outcomes, backed_up) = std::mem::take(&mut self.chores).finish().await;
        outcomes.into_iter().for_each(|(name, kind)| self.progress.operations.count(name, kind));
        self.found.extend(verdict::of_cluster(self.site, &load).await);
        eprintln!(
            "  lifted after {stormed:.0?}, settled after {settled:.0?}, judged after {:.0?}",
            began.elapsed()
        );
        if restores && self.found.is_empty() {
            let restored = self.restore(backed_up, &load).await;
            self.progress.operations.count("restore", if restored.is_ok() { Kind::Ok } else { Kind::Fail });
            self.found.extend(restored.err().map(|error| ("a backup has all", format!("{error:#}"))));
        }
        verdict::read(async || backup::end_holds(self.site).await).await?;
        self.delete_repositories(&load).await
    }

    /// Counts the faults that have evidence, and their pairs.
    fn count(&mut self, before: &Value, after: &Value) {
        for Struck { fault, .. } in &mut self.struck {
            if let Err(error) = fault.confirm(self.site, before, after) {
                self.found.push(("a fault takes effect", format!("{}: {error:#}", fault.class)));
            }
        }
        for Struck { fault, met, writes, lifted } in &self.struck {
            let Some(evidence) = &fault.evidence else { continue };
            let count = self.progress.faults.entry(fault.class).or_default();
            count.effective += 1;
            count.on_leader +=
                u64::from(fault.class == Class::PowerAll || before["leader"] == self.site.name(fault.node));
            count.acknowledged += lifted.map_or(0, |lifted| lifted - writes) as u64;
            count.evidence.clone_from(evidence);
            for other in met.iter().map(|at| &self.struck[*at].fault).filter(|other| other.evidence.is_some())
            {
                *self.progress.pairs.entry(fault.class.with(other.class)).or_default() += 1;
            }
        }
    }

    /// Restores the backup that was taken under the faults. If that failed, the next one must go on from it.
    async fn restore(&mut self, backed_up: Option<Contents>, load: &Shared) -> Result<()> {
        let contents = match backed_up {
            Some(contents) => contents,
            None => {
                let contents = Contents::now(self.site, load);
                self.command(&["backup", &backup::dir(self.site)]).await?;
                self.progress.operations.count("backup", Kind::Ok);
                contents
            }
        };
        backup::restore(self.site, contents, &load.history.events(), self.rng.random_range(1..=3)).await
    }

    /// So that their blobs are reclaimed under the faults of the next round.
    async fn delete_repositories(&mut self, load: &Shared) -> Result<()> {
        let repositories = load.acked().into_iter().filter_map(|acked| match acked {
            Acked::Manifest(repo, _) => Some(repo),
            Acked::Blob(..) => None,
        });
        for repo in repositories.collect::<BTreeSet<_>>().iter().filter(|_| self.found.is_empty()) {
            self.command(&["delete", repo]).await?;
            self.progress.operations.count("delete-repo", Kind::Ok);
        }
        Ok(())
    }

    /// Runs `trow` on the settled cluster, until it succeeds.
    async fn command(&self, arguments: &[&str]) -> Result<()> {
        let cluster = &self.site.cluster;
        let server = &cluster.nodes[*self.site.members.keys().next().context("a member")?].client;
        until(&format!("trow {} succeeds", arguments[0]), PATIENCE, async || {
            let (code, out, err) =
                tokio::time::timeout(PATIENCE, cluster.admin.run(server, arguments)).await??;
            ensure!(code == 0, "it ends with {code}: {out}{err}");
            Ok(())
        })
        .await
    }
}
