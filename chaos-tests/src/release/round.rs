//! One round: faults are injected one after another under load, overlap, and are removed.

mod recovery;
mod storm;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use super::backup::{self, Contents};
use super::fault::Fault;
use super::last_copy::LastCopies;
use super::maintenance::Maintenance;
use super::testbed::{MACHINES, Testbed};
use super::verdict::{self, Finding};
use super::{Class, Progress, WAIT_LIMIT, heal};
use crate::history::{Kind, Op};
use crate::load::{Acked, Shared};
use crate::wait::until_ok;

/// The rule of [`LastCopies`].
const LAST_COPY: &str = "no procedure destroys the last copy";

/// A round in progress.
#[derive(Debug)]
pub(super) struct Round<'a> {
    testbed: &'a mut Testbed,
    progress: &'a mut Progress,
    rng: StdRng,
    struck: Vec<Struck>,
    maintenance: Maintenance,
    /// The clients' history and acknowledged content; empty until they start.
    load: Arc<Shared>,
    copies: LastCopies,
    found: Vec<Finding>,
}

/// A fault of the round.
#[derive(Debug)]
struct Struck {
    fault: Fault,
    /// The earlier faults that were active when it was injected.
    met: Vec<usize>,
    /// The number of acknowledged writes when it was injected.
    writes: usize,
    /// The number of acknowledged writes when it was removed.
    lifted: Option<usize>,
}

impl<'a> Round<'a> {
    pub(super) fn new(testbed: &'a mut Testbed, progress: &'a mut Progress, rng: StdRng) -> Self {
        Round {
            testbed,
            progress,
            rng,
            struck: Vec::new(),
            maintenance: Maintenance::default(),
            load: Arc::default(),
            copies: LastCopies::default(),
            found: Vec::new(),
        }
    }

    /// Runs the round, updates the counts, and writes the history to `file`. After any finding, the cluster must not be
    /// reused.
    pub(super) async fn run(mut self, classes: &[Class], restores: bool, file: &Path) -> Vec<Finding> {
        let mut result = self.steps(classes, restores, file).await;
        // Also after a failure, which is when a copy is most likely lost.
        result = result.and(self.check_files());
        if result.is_ok() && self.found.is_empty() && !classes.contains(&Class::MistakenRecovery) {
            result = self.clean_up().await;
        }
        self.found.extend(result.err().map(|error| ("a round has a verdict", format!("{error:#}"))));
        verdict::count_reclaimed(self.testbed);
        let mut inventory = self.testbed.inventory.lock();
        inventory.done.drain(..).for_each(|(name, kind)| self.progress.operations.count(name, kind));
        self.found.extend(inventory.resurrected.drain(..).map(|what| ("nothing deleted comes back", what)));
        self.found
            .extend(self.testbed.surprises.drain(..).map(|what| ("a node does only what it may", what)));
        for node in &self.testbed.cluster.nodes {
            let log = std::fs::read_to_string(&node.log).unwrap_or_default();
            let panic = log.lines().find(|line| line.contains("panicked"));
            self.found.extend(panic.map(|line| ("no node panics", format!("{}: {line}", node.name))));
        }
        self.found
    }

    async fn steps(&mut self, classes: &[Class], restores: bool, file: &Path) -> Result<()> {
        let (began, asked) = (Instant::now(), *self.testbed.members.keys().next_back().context("a member")?);
        let before =
            until_ok("there is a status", WAIT_LIMIT, async || self.testbed.status(asked).await).await?;
        match classes {
            [Class::Recovery, others @ ..] => self.recovery(others).await?,
            [Class::MistakenRecovery, others @ ..] => self.mistaken_recovery(others).await?,
            _ => self.storm(classes).await?,
        }
        let (load, stormed) = (Arc::clone(&self.load), began.elapsed());
        load.history.write(file)?;
        for event in load.history.events().iter().filter(|event| event.f != Op::Fault) {
            self.progress
                .operations
                .count(serde_json::to_value(event.f)?.as_str().unwrap_or_default(), event.kind);
        }
        self.found.extend(verdict::of_history(&load, self.struck.len()));
        if classes.contains(&Class::MistakenRecovery) {
            // The cluster has lost metadata, as expected, and is not healthy, so the usual checks do not apply.
            self.count(&before, &before);
            return Ok(());
        }

        self.before_procedure("restarting and replacing nodes");
        let after = match heal::settle(self.testbed).await {
            Ok(after) => after,
            Err(error) => {
                self.found.push(("the cluster heals", format!("{error:#}")));
                return Ok(());
            }
        };
        let settled = began.elapsed();

        self.count(&before, &after);
        let (outcomes, backed_up) = std::mem::take(&mut self.maintenance).finish().await;
        outcomes.into_iter().for_each(|(name, kind)| self.progress.operations.count(name, kind));
        self.before_procedure("trow scrub");
        self.found.extend(verdict::of_cluster(self.testbed, &load).await);
        eprintln!(
            "  lifted after {stormed:.0?}, settled after {settled:.0?}, judged after {:.0?}",
            began.elapsed()
        );
        if restores && self.found.is_empty() {
            let restored = self.restore(backed_up, &load).await;
            self.progress.operations.count("restore", if restored.is_ok() { Kind::Ok } else { Kind::Fail });
            self.found.extend(restored.err().map(|error| ("a backup has all", format!("{error:#}"))));
        }
        Ok(())
    }

    /// The data directories of `nodes`, and the backup directory.
    fn dirs(&self, nodes: impl IntoIterator<Item = usize>) -> Vec<PathBuf> {
        let disks = nodes.into_iter().map(|node| self.testbed.cluster.nodes[node].data_dir.clone());
        disks.chain([backup::dir(self.testbed).into()]).collect()
    }

    /// Records which blobs have an intact copy as the operator begins `procedure`.
    fn before_procedure(&mut self, procedure: &'static str) {
        let (needed, dirs) = (Contents::now(self.testbed, &self.load).needed_blobs(), self.dirs(0..MACHINES));
        self.copies.before(procedure, &needed, &dirs);
    }

    /// Checks the invariants that concern only the files on the disks.
    fn check_files(&mut self) -> Result<()> {
        (0..MACHINES).try_for_each(|node| self.testbed.mount(node))?;
        let needed = Contents::now(self.testbed, &self.load).needed_blobs();
        let violation = self.copies.violation(&needed, &self.dirs(0..MACHINES));
        self.found.extend(violation.map(|what| (LAST_COPY, what)));
        self.found.extend(verdict::of_quarantine(self.testbed));
        Ok(())
    }

    /// Counts the faults that have evidence, and their pairs.
    fn count(&mut self, before: &Value, after: &Value) {
        for Struck { fault, .. } in &mut self.struck {
            if let Err(error) = fault.confirm(self.testbed, before, after) {
                self.found.push(("a fault takes effect", format!("{}: {error:#}", fault.class)));
            }
        }
        for Struck { fault, met, writes, lifted } in &self.struck {
            let Some(evidence) = &fault.evidence else { continue };
            let count = self.progress.faults.entry(fault.class).or_default();
            count.effective += 1;
            count.on_leader += u64::from(
                fault.class == Class::PowerAll || before["leader"] == self.testbed.name(fault.node),
            );
            count.acknowledged += lifted.map_or(0, |lifted| lifted - writes) as u64;
            count.evidence.clone_from(evidence);
            for other in met.iter().map(|at| &self.struck[*at].fault).filter(|other| other.evidence.is_some())
            {
                *self.progress.pairs.entry(fault.class.with(other.class)).or_default() += 1;
            }
        }
    }

    /// Restores the backup taken during the faults. If that backup failed, a new one must first resume from it.
    async fn restore(&mut self, backed_up: Option<Contents>, load: &Shared) -> Result<()> {
        let contents = match backed_up {
            Some(contents) => contents,
            None => {
                let contents = Contents::now(self.testbed, load);
                self.before_procedure("trow backup");
                self.command(&["backup", &backup::dir(self.testbed)]).await?;
                self.progress.operations.count("backup", Kind::Ok);
                contents
            }
        };
        self.before_procedure("trow restore");
        backup::restore(self.testbed, contents, &load.history.events(), self.rng.random_range(1..=3)).await
    }

    /// Deletes the repositories of the round, so that their blobs are collected under the faults of the next one.
    async fn clean_up(&mut self) -> Result<()> {
        verdict::read(async || backup::end_holds(self.testbed).await).await?;
        let repositories = self.load.acked().into_iter().filter_map(|acked| match acked {
            Acked::Manifest(repo, _) => Some(repo),
            Acked::Blob(..) => None,
        });
        for repo in repositories.collect::<BTreeSet<_>>() {
            self.command(&["delete", &repo]).await?;
            self.progress.operations.count("delete-repo", Kind::Ok);
        }
        Ok(())
    }

    /// Runs `trow` on the settled cluster, until it succeeds.
    async fn command(&self, arguments: &[&str]) -> Result<()> {
        self.testbed.command(*self.testbed.members.keys().next().context("a member")?, arguments, &[0]).await
    }
}
