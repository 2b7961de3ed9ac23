//! Reconciles membership and placement, and advances cluster time.
//!
//! The controller runs on every node but acts only on the leader, one step at a time. A leader makes decisions
//! only after a linearizable read in its own term. Each step is a log entry, which is rejected if the metadata
//! that it was based on has changed.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};
use trow_raft_state::controller::{Observed, Step, decide};
use trow_raft_state::level_rise::{self, StoredWindow};
use trow_raft_state::{StateError, View, drain_release};
use trow_raft_types::command::{SAFE_DEFAULTS_LEVEL, SYSTEM, max_level};
use trow_raft_types::{Command, MemberState, NodeId};

use crate::metadata::{Liveness, Metadata};

/// The interval between reconciliation rounds.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the controller.
pub(crate) async fn run(metadata: Metadata) {
    let mut tick = interval(RECONCILE_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leader_term: Option<LeaderTerm> = None;
    loop {
        tick.tick().await;
        let Some(liveness) = metadata.liveness() else {
            leader_term = None;
            continue;
        };
        if leader_term.as_ref().is_none_or(|leader_term| leader_term.term != liveness.term) {
            // Entries committed by earlier leaders must be applied before any decision is made.
            if metadata.read(Duration::from_secs(2)).await.is_err() {
                continue;
            }
            leader_term = Some(LeaderTerm { term: liveness.term, last_tick: Instant::now() });
        }
        let Some(leader_term) = &mut leader_term else { continue };
        if let Err(error) = leader_term.reconcile(&metadata, &liveness).await {
            tracing::error!(cause = %error, "leader failed to read the metadata store");
        }
    }
}

/// The controller's state during one term as leader.
struct LeaderTerm {
    term: u64,
    last_tick: Instant,
}

impl LeaderTerm {
    async fn reconcile(&mut self, metadata: &Metadata, liveness: &Liveness) -> Result<(), StateError> {
        let view = metadata.local();
        if view.cluster()?.is_none() {
            return Ok(());
        }
        let members = view.members()?;
        let me = metadata.id();
        if let Some(gone) = find_removed_node(&view, liveness)? {
            if gone != me {
                remove_from_raft(metadata, gone).await;
            } else {
                metadata.transfer_leadership().await;
            }
            return Ok(());
        }
        let leaves = members.iter().any(|row| row.id == me && row.state == MemberState::Draining);
        // The successor removes this node once no blob depends on it. If all possible successors are also
        // draining, this node remains the leader. They would transfer leadership back, and joining nodes would
        // never be admitted.
        if leaves && metadata.has_non_draining_successor() {
            metadata.transfer_leadership().await;
            return Ok(());
        }
        let partitions = view.partitions()?;
        let mut away = BTreeSet::new();
        for row in members.iter().filter(|row| row.state == MemberState::Draining) {
            if !view.away_on(row.id, None, 1)?.is_empty() {
                away.insert(row.id);
            }
        }
        let noted = StoredWindow::read(&view)?;
        let since_tick = cluster_time_elapsed(self.last_tick.elapsed(), metadata.tick());
        let seen = Observed {
            me,
            members: &members,
            voters: &liveness.voters,
            partitions: &partitions,
            base: view.partitions_base()?,
            away: &away,
            released: &drain_release::released(&view)?,
            since_last_contact: &liveness.since_contact,
            lag: &liveness.lag,
            grace: metadata.repair_grace(),
            rf: view.rf()?,
            level: view.level()?,
            supported: max_level(),
            rollback_window: &noted,
            level_delay: metadata.level_delay().as_millis() as u64,
            time: view.time()?.saturating_add(since_tick),
        };
        let mut step = decide(&seen);
        if let Some(Step { command: Some(Command::SetLevel { level, kept }), .. }) = &mut step
            && (seen.level + 1..=*level).contains(&SAFE_DEFAULTS_LEVEL)
        {
            *kept = metadata.kept_access().map(|describe| describe(&view)).transpose()?;
        }
        drop(view);
        if let Some(step) = step {
            propose(metadata, step).await;
        }
        if self.last_tick.elapsed() >= metadata.tick() {
            let elapsed = cluster_time_elapsed(self.last_tick.elapsed(), metadata.tick());
            self.last_tick = Instant::now();
            // A failed tick is not retried, so grace periods can get longer but never shorter.
            let _ = metadata.propose(SYSTEM, Command::Tick { elapsed }).await;
        }
        Ok(())
    }
}

/// Returns the milliseconds of `elapsed` that count as cluster time, when a tick is due every `period`.
///
/// A tick that is more than a period late means that this process was paused or had no quorum. That delay must
/// not consume grace periods, so only one period counts.
fn cluster_time_elapsed(elapsed: Duration, period: Duration) -> u64 {
    let period = period.max(RECONCILE_INTERVAL);
    let counted = if elapsed > 2 * period { period } else { elapsed };
    counted.as_millis() as u64
}

/// Returns a node that is removed in the metadata but is still in the Raft membership.
fn find_removed_node(view: &View, liveness: &Liveness) -> Result<Option<NodeId>, StateError> {
    for node in liveness.voters.iter().chain(&liveness.learners) {
        if view.removed(*node)? {
            return Ok(Some(*node));
        }
    }
    Ok(None)
}

async fn remove_from_raft(metadata: &Metadata, node: NodeId) {
    let change = |voters: &mut BTreeSet<NodeId>, learners: &mut BTreeSet<NodeId>| {
        voters.remove(&node);
        learners.remove(&node);
    };
    match metadata.change_members(None, change).await {
        Ok(()) => tracing::info!(%node, "removed node from the Raft membership"),
        Err(why) => tracing::debug!(%node, why, "failed to remove node from the Raft membership, will retry"),
    }
}

/// Proposes one step. If it fails, the next round decides again.
async fn propose(metadata: &Metadata, step: Step) {
    tracing::debug!(?step, "controller");
    let description = describe(&step);
    let done = match (step.command, step.voters) {
        (Some(command), None) => match metadata.propose(SYSTEM, command).await {
            Ok(applied) => match applied.outcome {
                trow_raft_types::Outcome::Done => Ok(()),
                trow_raft_types::Outcome::Rejected(rejection) => Err(rejection.to_string()),
            },
            Err(error) => Err(error.to_string()),
        },
        (command, Some(wanted)) => {
            let leaver = match &command {
                Some(Command::RemoveMember { node }) => Some(*node),
                _ => None,
            };
            let change = |voters: &mut BTreeSet<NodeId>, learners: &mut BTreeSet<NodeId>| {
                // A demoted voter remains as a learner.
                learners.extend(voters.iter().copied());
                learners.retain(|node| !wanted.contains(node) && Some(*node) != leaver);
                *voters = wanted;
            };
            metadata.change_members(command, change).await
        }
        (None, None) => Ok(()),
    };
    match done {
        Ok(()) => tracing::info!(step = description, "controller step done"),
        Err(why) => {
            tracing::info!(step = description, why, "controller step failed, will retry")
        }
    }
}

fn describe(step: &Step) -> String {
    let command = match &step.command {
        Some(Command::SetPartitions { owners, .. }) => format!("move {} partitions", owners.len()),
        Some(Command::SetLevel { level, .. }) => {
            format!("raise the feature level to {level}")
        }
        Some(command) => level_rise::describe(command).unwrap_or_else(|| format!("{command:?}")),
        None => "no command".into(),
    };
    match &step.voters {
        Some(voters) => format!("{command}, voters {voters:?}"),
        None => command,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_leader_counts_as_one_tick() {
        let period = Duration::from_secs(2);
        assert_eq!(cluster_time_elapsed(Duration::from_millis(2200), period), 2200);
        assert_eq!(cluster_time_elapsed(Duration::from_secs(3600), period), 2000);
    }
}
