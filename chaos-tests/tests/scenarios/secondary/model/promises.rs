//! What the two sites have promised so far. The model knows nothing of passes or queues.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use trow_raft_types::{Digest, clock};

use crate::secondary::sites::Inventory;

#[derive(Default)]
pub struct Promises {
    /// The primary's last change of each reference, and the time by which it was acknowledged.
    references: BTreeMap<String, (Option<Digest>, u64)>,
    /// Each account's secret, whether it is valid, and the time by which that was acknowledged.
    robots: BTreeMap<String, (String, bool, u64)>,
    /// The acknowledged manifests that nobody has deleted or given up.
    manifests: BTreeSet<String>,
    ever_deleted: BTreeSet<String>,
    /// What the secondary had at the last check, at the same time as the primary.
    copied: BTreeSet<String>,
}

impl Promises {
    pub fn changed(&mut self, before: &Inventory, after: &Inventory) {
        for name in before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name)) {
            self.references.insert(name.clone(), (after.get(name).copied(), clock::now()));
            if !after.contains_key(name) {
                self.manifests.remove(name);
                self.ever_deleted.insert(name.clone());
            } else if name.contains('@') {
                self.manifests.insert(name.clone());
            }
        }
    }

    pub fn created(&mut self, name: String, secret: &str) {
        self.robots.insert(name, (secret.to_owned(), true, clock::now()));
    }

    pub fn revoked(&mut self, name: &str) {
        self.robots.entry(name.to_owned()).and_modify(|robot| (robot.1, robot.2) = (false, clock::now()));
    }

    pub fn valid_robots(&self) -> impl Iterator<Item = String> {
        self.robots.iter().filter(|(_, robot)| robot.1).map(|(name, _)| name.clone())
    }

    pub fn robots_as_of(&self, time: u64) -> impl Iterator<Item = (&str, &str, bool)> {
        let settled = self.robots.iter().filter(move |(_, robot)| robot.2 < time);
        settled.map(|(name, (secret, is_valid, _))| (name.as_str(), secret.as_str(), *is_valid))
    }

    /// A promotion may lose the changes since `known_to`.
    pub fn promoted(&mut self, known_to: u64) {
        self.references.retain(|_, (_, at)| *at < known_to);
        self.robots.retain(|_, robot| robot.2 < known_to);
    }

    /// The former primary's pushes have added to the `promoted` site, but have undone none of its changes.
    pub fn rejoined(&mut self, losses: &BTreeSet<String>, promoted: &Inventory) -> Result<()> {
        for (name, (expected, _)) in &self.references {
            let found = promoted.get(name);
            // A tag that the former primary has moved since brings its image along.
            let is_rescued = expected.is_none() && found.is_some() && !name.contains('@');
            ensure!(is_rescued || found == expected.as_ref(), "rejoining has changed {name} to {found:?}");
        }
        self.references =
            promoted.iter().map(|(name, digest)| (name.clone(), (Some(*digest), clock::now()))).collect();
        self.manifests.retain(|name| !losses.contains(name));
        Ok(())
    }

    pub fn forget_secondary(&mut self) {
        self.copied.clear();
    }

    /// Checks that the secondary has every change that was acknowledged before `time`.
    pub fn check_arrived(&self, secondary: &Inventory, time: u64) -> Result<()> {
        for (name, (expected, _)) in self.references.iter().filter(|(_, (_, at))| *at < time) {
            let found = secondary.get(name);
            ensure!(
                found == expected.as_ref(),
                "the lag has advanced, but {name} is {found:?} and not {expected:?}"
            );
        }
        Ok(())
    }

    /// Checks that the secondary has deleted nothing that the primary always had, and that no manifest is lost.
    pub fn check_kept(&mut self, primary: &Inventory, secondary: &Inventory) -> Result<()> {
        for name in self.copied.difference(&self.ever_deleted) {
            ensure!(secondary.contains_key(name), "the secondary has deleted {name}");
        }
        for name in &self.manifests {
            ensure!(
                primary.contains_key(name) || secondary.contains_key(name),
                "both sites have lost {name}"
            );
        }
        self.copied = secondary.keys().filter(|name| primary.contains_key(*name)).cloned().collect();
        Ok(())
    }
}
