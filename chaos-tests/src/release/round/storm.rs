//! The part of a round in which clients work: faults strike, last, and are lifted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::Rng;
use rand::seq::SliceRandom;
use tokio::task::JoinSet;

use super::{Round, Struck};
use crate::client::Client;
use crate::history::History;
use crate::image::Image;
use crate::load::{Load, Shared};
use crate::release::cast::{Cast, Nodes};
use crate::release::fault::Strike;
use crate::release::{Class, PATIENCE, heal, until};

/// Many, since at times most of them wait for a node that does not answer.
const CLIENTS: usize = 12;
/// Of each client after each operation, so that the nodes have most of a small machine.
const PAUSE: Duration = Duration::from_millis(400);
/// The next step comes when so many writes were acknowledged, or after this time if the faults allow none;
/// after half of it when they are being lifted.
const STEP: (usize, Duration) = (3, Duration::from_millis(2400));
/// All faults are in force together for a time in this range, in ms: longer than an election takes.
const PEAK: std::ops::Range<u64> = 1500..3000;

impl Round<'_> {
    /// What the clients did and saw.
    pub(super) async fn storm(&mut self, classes: &[Class]) -> Result<Arc<Shared>> {
        let members: Vec<usize> = self.site.members.keys().copied().collect();
        let spare = (0..self.site.machines.len()).find(|node| !members.contains(node));
        let cast = Cast::of(classes, Nodes { members: &members, old: self.site.old, spare }, &mut self.rng);
        let mark = Image::random(&[]);
        if classes.contains(&Class::DamagedLog) {
            // The last write of a log that is damaged looks like one that was cut off, so another follows.
            self.site.push(&mark, "mark").await?;
            self.site.push(&Image::random(&[]), "mark").await?;
            heal::settle(self.site).await?;
        }
        if let Some((class, node)) = cast.early {
            self.strike(class, node, &cast, &mark, &Shared::default()).await;
        }

        let asked = members.iter().copied().chain(spare.filter(|_| classes.contains(&Class::Join)));
        let nodes: Vec<Client> = asked.map(|node| self.site.machines[node].client.clone()).collect();
        let load = Load::paced(CLIENTS, &nodes, PAUSE);
        let (shared, mut churn) = (&*load.shared, JoinSet::new());
        let admins = nodes.iter().map(|node| node.clone().authorized(&self.site.authorization));
        for first in [0, 1, 3] {
            churn.spawn(self.site.shelf.clone().churn(admins.clone().collect(), first));
        }
        self.struck.iter().for_each(|early| self.record(&shared.history, early, ""));
        until("clients have done one of everything", PATIENCE, async || {
            ensure!(shared.history.has_each_kind(), "they have not");
            Ok(())
        })
        .await?;

        // Each chore begins before one of the steps, which are as many liftings as strikes and one at the end.
        let steps = cast.later.len() + classes.len();
        let due = [(); 3].map(|()| self.rng.random_range(0..=steps));
        for (step, (class, node)) in cast.later.iter().enumerate() {
            self.begin_chores(due.map(|due| due == step), &cast, shared);
            self.strike(*class, *node, &cast, &mark, shared).await;
            // What goes on by itself is to be met by the next fault while it does.
            if !class.ends_member() && !matches!(class, Class::Join | Class::Upgrade) {
                self.let_clients_work(shared).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(PEAK))).await;

        // Nodes come back first, so that they recover under the other faults.
        let mut order: Vec<usize> = (0..self.struck.len()).collect();
        order.shuffle(&mut self.rng);
        order.sort_by_key(|at| std::cmp::Reverse(self.struck[*at].fault.class.rank().min(3)));
        order.sort_by_key(|at| self.struck[*at].fault.class != Class::PowerAll);
        for (step, at) in (cast.later.len()..).zip(order) {
            self.begin_chores(due.map(|due| due == step), &cast, shared);
            self.record(&shared.history, &self.struck[at], "end of ");
            self.struck[at].lifted = Some(shared.acked().len());
            if self.struck[at].fault.lift(self.site)? {
                self.let_clients_work(shared).await;
            }
        }
        self.begin_chores(due.map(|due| due == steps), &cast, shared);
        Ok(load.stop().await)
    }

    async fn strike(&mut self, class: Class, node: usize, cast: &Cast, mark: &Image, load: &Shared) {
        let mut met = Vec::new();
        for (at, earlier) in self.struck.iter().enumerate() {
            met.extend(earlier.fault.is_in_force(self.site).await.then_some(at));
        }
        let (began, writes) = (Instant::now(), load.acked().len());
        load.history.fault(&self.site.name(node), &format!("{class} begins"));
        let strike = Strike { site: self.site, rng: &mut self.rng, node, doomed: &cast.doomed, mark };
        match strike.with(class).await {
            Ok(fault) => {
                let evidence = fault.evidence.as_deref().unwrap_or("begun");
                eprintln!(
                    "  {class} on {} ({:.1?}): {evidence}",
                    self.site.name(fault.node),
                    began.elapsed()
                );
                let struck = Struck { fault, met, writes, lifted: None };
                self.record(&load.history, &struck, "");
                self.struck.push(struck);
            }
            Err(error) => {
                self.found.push((
                    "a fault takes effect",
                    format!("{class} on {}: {error:#}", self.site.name(node)),
                ));
            }
        }
    }

    fn record(&self, history: &History, struck: &Struck, prefix: &str) {
        history.fault(&self.site.name(struck.fault.node), &format!("{prefix}{}", struck.fault.class));
    }

    fn begin_chores(&mut self, [reclaim, scrub, backup]: [bool; 3], cast: &Cast, load: &Shared) {
        let mut awake = self.site.awake();
        awake.retain(|node| self.site.members.contains_key(node));
        // Through a node that is spared, if there is one.
        awake.shuffle(&mut self.rng);
        awake.sort_by_key(|node| {
            cast.doomed.contains(node)
                || cast.later.iter().any(|(class, hit)| hit == node && class.takes_node())
        });
        let node = awake.first().copied().unwrap_or(0);
        if reclaim {
            self.chores.begin(self.site, node, "gc-run", &["gc", "run"]);
        }
        if scrub {
            self.chores.begin(self.site, node, "scrub", &["scrub"]);
        }
        if backup && self.progress.goal.restores > 0 {
            self.chores.begin_backup(self.site, node, load);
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
        while load.acked().len() < enough && Instant::now() < end && self.site.awake().len() >= 3 {
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }
}
