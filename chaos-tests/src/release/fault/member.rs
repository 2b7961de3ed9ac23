//! Membership changes: joining, draining, removal, replacement with an empty disk, and upgrades.
//!
//! They finish asynchronously, so their evidence is the member list of the settled cluster.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::Value;

use super::{Hold, PlannedFault, Struck};
use crate::release::testbed::Testbed;
use crate::release::{Class, WAIT_LIMIT};
use crate::{binary, metrics};

impl PlannedFault<'_> {
    pub(super) fn start_empty(&mut self) -> Result<Struck> {
        self.testbed.wipe(self.node)?;
        self.testbed.start(self.node)?;
        Ok((Hold::Starting, None))
    }

    pub(super) async fn drain(&mut self) -> Result<Struck> {
        self.testbed.machines[self.node].is_leaving = true;
        self.testbed.change_member(self.node, Method::POST, "/drain", self.rng.random_range(0..5)).await?;
        Ok((Hold::Draining, None))
    }

    /// Removes the member, either after killing it or while it runs.
    pub(super) async fn remove(&mut self) -> Result<Struck> {
        self.testbed.machines[self.node].is_leaving = true;
        if self.rng.random() {
            self.testbed.kill(self.node);
        }
        self.testbed
            .change_member(self.node, Method::DELETE, "?force=true", self.rng.random_range(0..5))
            .await?;
        Ok((Hold::Removed { comes_back: self.rng.random() }, None))
    }

    pub(super) fn upgrade(&mut self) -> Result<Struck> {
        ensure!(self.testbed.runs(self.node), "the node does not run");
        stop_soon(self.testbed, self.node);
        let command = &mut self.testbed.node(self.node).command;
        let serve = command.iter().position(|word| word == "serve").context("the node's command")?;
        command[serve - 1] = binary::trow().display().to_string();
        self.testbed.old = None;
        self.testbed.start(self.node)?;
        Ok((Hold::Starting, None))
    }
}

/// Starts a removed node, and tells it to rejoin. The previous version does that unasked.
pub(super) fn rejoin(testbed: &mut Testbed, node: usize) -> Result<()> {
    let (command, is_old) = (testbed.node(node).command.clone(), testbed.old == Some(node));
    testbed.node(node).command.extend((!is_old).then(|| "--rejoin".to_owned()));
    let started = testbed.start(node);
    testbed.node(node).command = command;
    started
}

/// Sends SIGTERM, then SIGKILL after 2 s. Without a quorum, a node would try to hand over for 10 s.
pub(super) fn stop_soon(testbed: &mut Testbed, node: usize) {
    testbed.node(node).signal(Signal::TERM);
    if testbed.node(node).wait(Duration::from_secs(2)).is_err() {
        testbed.kill(node);
    }
}

/// Sends SIGTERM and waits for a clean exit.
pub(super) fn stop(testbed: &mut Testbed, node: usize) -> Result<()> {
    ensure!(testbed.runs(node), "the node does not run");
    testbed.node(node).signal(Signal::TERM);
    let ended = testbed.node(node).wait(WAIT_LIMIT)?;
    ensure!(ended.is_some_and(|status| status.success()), "on SIGTERM the node ends with {ended:?}");
    Ok(())
}

pub(super) async fn partitions_move(testbed: &mut Testbed) -> bool {
    for node in testbed.awake() {
        let moving = metrics::read(testbed.node(node), "trow_partitions", &[r#"state="moving""#]).await;
        if moving.is_ok_and(|moving| moving > 0.0) {
            return true;
        }
    }
    false
}

/// Derives the evidence of a membership change from the status `before` and `after` the round.
pub(super) fn evidence(
    class: Class,
    node: usize,
    testbed: &Testbed,
    before: &Value,
    after: &Value,
) -> Result<String> {
    let (was, is) = (testbed.members_of(before)?.remove(&node), testbed.members_of(after)?.remove(&node));
    let blobs = testbed.cluster.nodes[node].stored_blobs().len();
    let (from, to) = (before["level"].as_u64(), after["level"].as_u64());
    Ok(match (class, was, is) {
        (Class::Join, None, Some(id)) if blobs > 0 => format!("{id} is a member, with {blobs} blobs"),
        (Class::EmptiedDisk, Some(old), Some(id)) if old != id && blobs > 0 => {
            format!("{id} has the place of {old}, and {blobs} blobs")
        }
        (Class::Drain | Class::Remove, Some(old), is) if is.as_ref() != Some(&old) => {
            format!("{old} is no member")
        }
        (Class::Upgrade, was, is) if was == is && from < to => {
            format!("the level rose from {} to {}", before["level"], after["level"])
        }
        (_, was, is) => {
            bail!("the member was {was:?} and is {is:?} with {blobs} blobs; level {from:?}, then {to:?}")
        }
    })
}
