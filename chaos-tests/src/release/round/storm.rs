//! The phase of a round in which clients run while faults are injected and removed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::task::JoinSet;

use super::{Round, Struck};
use crate::client::Client;
use crate::load::{Load, Shared};
use crate::release::fault::PlannedFault;
use crate::release::roles::{Nodes, Roles};
use crate::release::{Class, WAIT_LIMIT};
use crate::wait::until_ok;

/// The number of clients. It is high, because at times most of them wait for an unresponsive node.
const CLIENTS: usize = 12;
/// Each client's pause after an operation, which leaves most of a small machine's CPU to the nodes.
const PAUSE: Duration = Duration::from_millis(400);
/// The next step starts after this many acknowledged writes, or after this time if the faults block writes. The time is
/// halved while faults are being removed.
const STEP: (usize, Duration) = (3, Duration::from_millis(2400));
/// How long all faults are active together, in milliseconds. This is longer than an election.
const PEAK: std::ops::Range<u64> = 1500..3000;

impl Round<'_> {
    pub(super) async fn storm(&mut self, classes: &[Class]) -> Result<()> {
        let members: Vec<usize> = self.testbed.members.keys().copied().collect();
        let spare = (0..self.testbed.machines.len()).find(|node| !members.contains(node));
        let roles =
            Roles::of(classes, Nodes { members: &members, old: self.testbed.old, spare }, &mut self.rng);
        for (class, node) in &roles.early {
            self.strike(*class, *node, &roles.doomed).await;
        }
        let asked = members.iter().copied().chain(spare.filter(|_| classes.contains(&Class::Join)));
        let asked: Vec<usize> = asked.collect();
        let (_churn, load) = (self.start_churn(&asked), self.start_load(&asked).await?);
        let shared = &*load.shared;

        // Each maintenance task starts before a random step: an injection, a removal, or the end.
        let steps = roles.later.len() + classes.len();
        let due = [(); 3].map(|()| self.rng.random_range(0..=steps));
        for (step, (class, node)) in roles.later.iter().enumerate() {
            self.start_maintenance(due.map(|due| due == step), &roles, shared);
            self.strike(*class, *node, &roles.doomed).await;
            // Inject the next fault without delay, while an asynchronous change is still in progress.
            if !class.ends_member() && !matches!(class, Class::Join | Class::Upgrade) {
                self.let_clients_work(shared).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(PEAK))).await;

        let mut order: Vec<usize> = (0..self.struck.len()).collect();
        order.shuffle(&mut self.rng);
        order.sort_by_key(|at| std::cmp::Reverse(self.struck[*at].fault.class.lift_rank()));
        for (step, at) in (roles.later.len()..).zip(order) {
            self.start_maintenance(due.map(|due| due == step), &roles, shared);
            if self.lift(at)? {
                self.let_clients_work(shared).await;
            }
        }
        self.start_maintenance(due.map(|due| due == steps), &roles, shared);
        load.stop().await;
        Ok(())
    }

    fn clients(&self, nodes: &[usize]) -> Vec<Client> {
        nodes.iter().map(|node| self.testbed.machines[*node].client.clone()).collect()
    }

    /// Starts the clients whose history is checked, and waits until each kind of operation has succeeded.
    pub(super) async fn start_load(&mut self, nodes: &[usize]) -> Result<Load> {
        let load = Load::paced(CLIENTS, &self.clients(nodes), PAUSE);
        self.load = Arc::clone(&load.shared);
        self.struck.iter().for_each(|early| self.record(early, ""));
        until_ok("clients have done one of everything", WAIT_LIMIT, async || {
            ensure!(load.shared.history.has_each_kind(), "they have not");
            Ok(())
        })
        .await?;
        Ok(load)
    }

    /// Starts the clients that push and delete the inventory's images. They run until the result is dropped.
    pub(super) fn start_churn(&self, nodes: &[usize]) -> JoinSet<()> {
        let admins = self.clients(nodes).into_iter().map(|node| node.authorized(&self.testbed.authorization));
        let admins: Vec<Client> = admins.collect();
        [0, 1, 3]
            .into_iter()
            .map(|first| self.testbed.inventory.clone().churn(admins.clone(), first))
            .collect()
    }

    /// Returns the indices of the round's faults that are still active.
    pub(super) async fn in_force(&mut self) -> Vec<usize> {
        let mut met = Vec::new();
        for (at, earlier) in self.struck.iter().enumerate() {
            met.extend(earlier.fault.is_in_force(self.testbed).await.then_some(at));
        }
        met
    }

    /// Removes a fault, and returns whether the harness had anything to undo.
    pub(super) fn lift(&mut self, at: usize) -> Result<bool> {
        self.record(&self.struck[at], "end of ");
        self.struck[at].lifted = Some(self.load.acked().len());
        self.struck[at].fault.lift(self.testbed)
    }

    pub(super) async fn strike(&mut self, class: Class, node: usize, doomed: &[usize]) {
        if let Some(procedure) = class.procedure() {
            self.before_procedure(procedure);
        }
        let met = self.in_force().await;
        let (began, writes) = (Instant::now(), self.load.acked().len());
        self.load.history.fault(&self.testbed.name(node), &format!("{class} begins"));
        let nth = self.progress.effective(class);
        let strike = PlannedFault { testbed: self.testbed, rng: &mut self.rng, node, doomed, nth };
        match strike.with(class).await {
            Ok(fault) => self.add(Struck { fault, met, writes, lifted: None }, began),
            Err(error) => {
                self.found.push((
                    "a fault takes effect",
                    format!("{class} on {}: {error:#}", self.testbed.name(node)),
                ));
            }
        }
    }

    /// Records a fault whose injection started at `began`.
    pub(super) fn add(&mut self, struck: Struck, began: Instant) {
        let Struck { fault, .. } = &struck;
        let evidence = fault.evidence.as_deref().unwrap_or("begun");
        eprintln!(
            "  {} on {} ({:.1?}): {evidence}",
            fault.class,
            self.testbed.name(fault.node),
            began.elapsed()
        );
        self.record(&struck, "");
        self.struck.push(struck);
    }

    fn record(&self, struck: &Struck, prefix: &str) {
        self.load
            .history
            .fault(&self.testbed.name(struck.fault.node), &format!("{prefix}{}", struck.fault.class));
    }

    fn start_maintenance(&mut self, [reclaim, scrub, backup]: [bool; 3], roles: &Roles, load: &Shared) {
        let mut awake = self.testbed.awake();
        awake.retain(|node| self.testbed.members.contains_key(node));
        // Prefer a node that no fault takes down.
        awake.shuffle(&mut self.rng);
        awake.sort_by_key(|node| {
            roles.doomed.contains(node)
                || roles.later.iter().any(|(class, hit)| hit == node && class.takes_node())
        });
        let node = awake.first().copied().unwrap_or(0);
        if reclaim {
            self.before_procedure("trow gc run");
            self.maintenance.begin(self.testbed, node, "gc-run", &["gc", "run"]);
        }
        if scrub {
            self.before_procedure("trow scrub");
            self.maintenance.begin(self.testbed, node, "scrub", &["scrub"]);
        }
        if backup && self.progress.goal.restores > 0 {
            self.before_procedure("trow backup");
            self.maintenance.begin_backup(self.testbed, node, load);
        }
    }

    async fn let_clients_work(&mut self, load: &Shared) {
        let hinders = |class: Class| class.silences() || class.cuts() || class == Class::Remove;
        let lasting =
            self.struck.iter().filter(|struck| struck.lifted.is_none() && hinders(struck.fault.class));
        // Three such faults seldom leave a quorum.
        let patience = match lasting.count() {
            3.. => STEP.1 / 10,
            _ if self.struck.iter().any(|struck| struck.lifted.is_some()) => STEP.1 / 2,
            _ => STEP.1,
        };
        let (enough, end) = (load.acked().len() + STEP.0, Instant::now() + patience);
        while load.acked().len() < enough && Instant::now() < end && self.testbed.awake().len() >= 3 {
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }
}
