//! Rounds in which `trow recover` replaces the cluster, with or without a good reason.
//!
//! The clients stop before the command runs, so their history covers one cluster and must be linearizable.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::seq::{IndexedRandom, SliceRandom};
use reqwest::Method;
use serde_json::Value;

use super::{LAST_COPY, Round, Struck};
use crate::audit;
use crate::image::Image;
use crate::load::Acked;
use crate::release::backup::{self, Contents};
use crate::release::fault::Fault;
use crate::release::inventory::{self, Item, State};
use crate::release::last_copy::LastCopies;
use crate::release::testbed::{KEPT, MACHINES};
use crate::release::{Class, WAIT_LIMIT};
use crate::wait::until_ok;

/// The exit code of an incomplete backup.
const INCOMPLETE: i32 = 4;
/// How long the status and the files are watched after a mistaken recovery: three times `gc.interval`.
const WATCH: Duration = Duration::from_secs(6);

impl Round<'_> {
    /// While one member is down, a node joins and another is removed. Then all are lost but the stale member and the
    /// new one.
    ///
    /// The new member has every acknowledged change, and the lost nodes come back with their disks when the cluster
    /// heals, so no acknowledged content may be missing in the end.
    pub(super) async fn recovery(&mut self, others: &[Class]) -> Result<()> {
        let mut members: Vec<usize> = self.testbed.members.keys().copied().collect();
        let newcomer = (0..MACHINES).find(|node| !members.contains(node)).context("a spare node")?;
        members.shuffle(&mut self.rng);
        let [stale, removed, ref majority @ ..] = members[..] else { bail!("too few members") };
        let takes_backups = self.progress.goal.restores > 0;
        if takes_backups {
            self.command(&["backup", &backup::dir(self.testbed)]).await?;
        }

        self.testbed.kill(stale);
        let asked = [majority, &[newcomer]].concat();
        let (churn, load) = (self.start_churn(&asked), self.start_load(&asked).await?);
        self.replace_member(removed, newcomer, majority[0]).await?;
        for class in others {
            self.strike(*class, newcomer, &[]).await;
        }
        load.stop().await;
        drop(churn);
        let last = self.push_to_inventory(majority[0]).await?;
        until_ok("the new member has every change", WAIT_LIMIT, async || {
            let response =
                self.testbed.machines[newcomer].client.manifest(inventory::REPO, &last.tag).await?;
            ensure!(response.ok(), "{response}");
            Ok(())
        })
        .await?;

        majority.iter().for_each(|node| self.testbed.kill(*node));
        let through_stale = self.progress.effective(Class::Recovery).is_multiple_of(2);
        if through_stale {
            // As with a DNS name for all nodes. Otherwise the new member has to find the stale one.
            self.add_join_address(stale, newcomer);
        }
        // A lost node finds the new cluster only at its join addresses, and the initial members list no spare node.
        majority.iter().for_each(|node| self.add_join_address(*node, stale));
        self.testbed.start(stale)?;
        until_ok("the stale member responds", WAIT_LIMIT, async || self.cluster_id(stale).await).await?;
        let (node, role) = if through_stale { (stale, "stale") } else { (newcomer, "new") };
        self.recover(Class::Recovery, node, majority, &format!("through the {role} member")).await?;
        self.lift_all()?;

        self.push_to_inventory(node).await?;
        if takes_backups {
            self.prune_backups(&[stale, newcomer]).await?;
        }
        Ok(())
    }

    /// One or two members are cut off and recovered, although the majority still runs and has accepted more pushes.
    ///
    /// The majority loses those images when it comes back, but not their blobs.
    pub(super) async fn mistaken_recovery(&mut self, others: &[Class]) -> Result<()> {
        let mut members: Vec<usize> = self.testbed.members.keys().copied().collect();
        members.shuffle(&mut self.rng);
        let (minority, majority) =
            members.split_at(1 + self.progress.effective(Class::MistakenRecovery) as usize % 2);
        let load = self.start_load(&members).await?;
        for class in others {
            let node = *members.choose(&mut self.rng).context("a member")?;
            self.strike(*class, node, &[]).await;
        }
        let cut: Vec<(usize, usize)> = (self.testbed.links.keys().copied())
            .filter(|(from, to)| minority.contains(from) != minority.contains(to))
            .collect();
        cut.iter().for_each(|link| self.testbed.links[link].hold_at(0));
        let late = self.push_to_inventory(majority[0]).await?;
        load.stop().await;

        let node = minority[0];
        let how = format!("while {} running members were cut off", majority.len());
        let cluster = self.recover(Class::MistakenRecovery, node, majority, &how).await?;
        until_ok("the recovered cluster lacks the majority's last push", WAIT_LIMIT, async || {
            let response = self.testbed.machines[node].client.manifest(inventory::REPO, &late.tag).await?;
            ensure!(response.status == 404, "{response}");
            Ok(())
        })
        .await?;
        cut.iter().for_each(|link| self.testbed.links[link].release());
        self.lift_all()?;

        let rejoined = until_ok("the majority has joined the recovered cluster", WAIT_LIMIT, async || {
            for member in &members {
                let has_joined =
                    self.cluster_id(*member).await? == cluster && self.testbed.is_ready(*member).await;
                ensure!(has_joined, "{} has not", self.testbed.name(*member));
            }
            Ok(())
        });
        if let Err(error) = rejoined.await {
            self.found.push(("the cluster heals", format!("{error:#}")));
            return Ok(());
        }
        self.check_after_mistake(node).await
    }

    /// Checks that content from before the partition is served, garbage collection runs, and the status stays
    /// unhealthy.
    async fn check_after_mistake(&mut self, node: usize) -> Result<()> {
        let blobs = self.testbed.layers.blobs.iter().map(|(digest, _)| Acked::Blob(KEPT.to_owned(), *digest));
        let (blobs, nodes) = (blobs.collect::<Vec<_>>(), self.testbed.clients());
        let served = until_ok("earlier images are served", WAIT_LIMIT, async || {
            audit::everything(&nodes, &blobs).await
        });
        self.found
            .extend(served.await.err().map(|error| ("nothing acknowledged is lost", format!("{error:#}"))));

        self.before_procedure("trow gc run");
        self.testbed.command(node, &["gc", "run"], &[0]).await?;
        let (end, mut was_healthy) = (Instant::now() + WATCH, false);
        while Instant::now() < end {
            let health = until_ok("there is a status", WAIT_LIMIT, async || {
                self.testbed.health(node, "healthy").await
            });
            was_healthy |= health.await?["met"] == true;
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        if was_healthy {
            let what = "the status is healthy although acknowledged changes were dropped";
            self.found.push(("a mistaken recovery is reported", what.to_owned()));
        }
        Ok(())
    }

    /// Adds `peer` to the join addresses of `node`, from its next start.
    fn add_join_address(&mut self, node: usize, peer: usize) {
        let address = self.testbed.links[&(node, peer)].address.clone();
        let command = &mut self.testbed.node(node).command;
        if !command.contains(&address) {
            command.extend(["--join".to_owned(), address]);
        }
    }

    /// Adds `newcomer`, and removes `removed`, whose disk is lost. `asked` stays up.
    async fn replace_member(&mut self, removed: usize, newcomer: usize, asked: usize) -> Result<()> {
        self.before_procedure("trow cluster remove");
        let testbed = &mut *self.testbed;
        testbed.wipe(newcomer)?;
        testbed.start(newcomer)?;
        until_ok("the new member is ready", WAIT_LIMIT, async || {
            ensure!(testbed.is_ready(newcomer).await, "it is not");
            Ok(())
        })
        .await?;
        testbed.wipe(removed)?;
        testbed.change_member(removed, Method::DELETE, "", 0).await?;
        testbed.members = until_ok("the membership has changed", WAIT_LIMIT, async || {
            let members = testbed.members_of(&testbed.status(asked).await?)?;
            ensure!(members.contains_key(&newcomer) && !members.contains_key(&removed), "it is {members:?}");
            Ok(members)
        })
        .await?;
        Ok(())
    }

    /// Runs `trow recover` through `node`, records it as a fault of `class`, and returns the id of the new cluster.
    async fn recover(&mut self, class: Class, node: usize, lost: &[usize], how: &str) -> Result<Value> {
        self.before_procedure("trow recover");
        let (began, met) = (Instant::now(), self.in_force().await);
        let old = until_ok("the node responds", WAIT_LIMIT, async || self.cluster_id(node).await).await?;
        let mut lost: BTreeSet<String> = lost.iter().map(|node| self.testbed.name(*node)).collect();
        let dead: Vec<usize> = (0..MACHINES).filter(|node| !self.testbed.runs(*node)).collect();
        until_ok("trow recover succeeds", WAIT_LIMIT, async || {
            let flags = lost.iter().flat_map(|name| ["--lost", name]);
            let arguments: Vec<&str> = ["recover"].into_iter().chain(flags).collect();
            let (code, output) = self.testbed.try_command(node, &arguments).await?;
            // A stale member may ask for one that was removed meanwhile. The operator names it if it really is down.
            let dead = dead.iter().map(|node| self.testbed.name(*node));
            lost.extend(dead.filter(|name| output.contains(&format!("--lost {name}"))));
            ensure!(code == 0, "it exited with {code}: {output}");
            Ok(())
        })
        .await?;
        let new = until_ok("the node responds", WAIT_LIMIT, async || self.cluster_id(node).await).await?;
        ensure!(new != old, "the cluster is still {old} after trow recover");
        let fault = Fault::completed(class, node, format!("a new cluster id, {how}"));
        self.add(Struck { fault, met, writes: self.load.acked().len(), lifted: None }, began);
        Ok(new)
    }

    /// Takes a backup that may prune all earlier ones, while those have the only available copy of some blobs.
    async fn prune_backups(&mut self, survivors: &[usize]) -> Result<()> {
        let (needed, dirs) =
            (Contents::now(self.testbed, &self.load).needed_blobs(), self.dirs(survivors.to_vec()));
        let mut copies = LastCopies::default();
        copies.before("trow backup --keep 1", &needed, &dirs);
        let backup = ["backup", &backup::dir(self.testbed), "--keep", "1"];
        self.testbed.command(survivors[0], &backup, &[0, INCOMPLETE]).await?;
        self.found.extend(copies.violation(&needed, &dirs).map(|what| (LAST_COPY, what)));
        Ok(())
    }

    async fn cluster_id(&self, node: usize) -> Result<Value> {
        // Without a quorum the status takes longer than a client waits.
        let status = self.testbed.cluster.admin.status(&self.testbed.cluster.nodes[node].client()).await?;
        ensure!(status["cluster_id"].is_string(), "{} is in no cluster", self.testbed.name(node));
        Ok(status["cluster_id"].clone())
    }

    /// Pushes an image and adds it to the inventory, so that it is expected from then on.
    async fn push_to_inventory(&self, node: usize) -> Result<Item> {
        let image = Image::random(&[30_000]);
        let item = Item { tag: image.digest.hex()[..16].to_owned(), image, state: State::Present };
        self.testbed.push(node, inventory::REPO, &item.tag, &item.image).await?;
        self.testbed.inventory.lock().items.push(item.clone());
        Ok(item)
    }

    fn lift_all(&mut self) -> Result<()> {
        (0..self.struck.len()).try_for_each(|at| self.lift(at).map(drop))
    }
}
