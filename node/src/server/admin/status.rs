//! `GET status`: the cluster, its members and its blobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_raft::metadata::View;
use trow_raft::{
    Leadership, LevelRise, Member, MemberState, Metadata, NodeId, Partition, PartitionId, StateError,
};

use super::StatefulSet;
use super::distinct::distinct;
use super::document::{
    BlobsDocument, DiskDocument, LevelRiseDocument, MemberDocument, MissingDocument, PartitionsDocument,
    StatefulSetDocument, StatusDocument, UploadsDocument,
};
use super::error::AdminError;
use super::metadata::CONFIRM;
use super::survey::{ASK, BlobsIn, MemberReport, Question, Survey};

/// Asks all members, and puts their answers together with the state.
pub(super) async fn get(
    metadata: &Metadata,
    survey: &Survey,
    blobs_in: &BlobsIn,
    stateful_set: &StatefulSet,
) -> Result<StatusDocument, AdminError> {
    let (confirmed, answers) = tokio::join!(metadata.read(CONFIRM), survey(Question::Counts, ASK));
    // A slow read alone does not mean that the quorum is lost.
    let quorum = confirmed.is_ok() || metadata.leadership().quorum;
    let view = confirmed.unwrap_or_else(|_| metadata.local());
    let cluster = ClusterView {
        quorum,
        view,
        leadership: metadata.leadership(),
        voters: metadata.voters().into_iter().collect(),
        answers: answers.into_iter().map(|answer| (answer.node, answer)).collect(),
        me: metadata.id(),
        grace: metadata.grace(),
        blobs_in: blobs_in.clone(),
        stateful_set: stateful_set(),
    };
    // It reads the rows of all partitions, which takes a while.
    let document = tokio::task::spawn_blocking(move || cluster.document()).await;
    match document {
        Ok(document) => Ok(document?),
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Whether a partition has all its copies where they belong: it has owners, all of them are complete, and no other node is
/// needed as a source.
pub fn is_settled(partition: &Partition) -> bool {
    !partition.owners.is_empty() && partition.is_ready() && partition.sources.is_empty()
}

/// What the state and the members say.
struct ClusterView {
    quorum: bool,
    view: View,
    leadership: Leadership,
    voters: BTreeSet<NodeId>,
    answers: BTreeMap<NodeId, MemberReport>,
    me: NodeId,
    grace: Duration,
    blobs_in: BlobsIn,
    stateful_set: Option<StatefulSetDocument>,
}

impl ClusterView {
    fn document(&self) -> Result<StatusDocument, StateError> {
        let view = &self.view;
        let mut members = view.members()?;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let partitions = view.partitions()?;
        let ready = partitions.iter().filter(|partition| is_settled(partition)).count() as u64;
        let (state_hash, state_hash_at) = view.state_hash()?;
        let name =
            |id: NodeId| members.iter().find(|member| member.id == id).map(|member| member.name.clone());
        let (durable, bytes) = view.blob_totals()?;
        let (under_replicated, counted) = self.under_replicated(&members, &partitions)?;
        Ok(StatusDocument {
            cluster_id: view.cluster()?.map(|id| id.to_string()),
            quorum: self.quorum,
            stale: !self.quorum,
            leader: self.leadership.leader.and_then(name),
            term: self.leadership.term,
            level: view.level()?,
            rf: view.rf()?,
            applied: view.applied()?,
            state_hash: format!("{state_hash:016x}"),
            state_hash_at,
            members: members.iter().map(|member| self.member(member)).collect(),
            partitions: PartitionsDocument {
                total: partitions.len() as u64,
                ready,
                moving: partitions.len() as u64 - ready,
            },
            blobs: BlobsDocument {
                durable,
                bytes,
                under_replicated: under_replicated.min(durable),
                counted,
                away: view.away_count()?,
                lost: view.lost_count()?,
                cached: distinct(self.answers.values().map(MemberReport::cached)),
            },
            policy_revision: view.policy_revision()?,
            level_rise: LevelRise::next(view)?
                .map(|rise| LevelRiseDocument { level: rise.level, in_ms: rise.left.as_millis() as u64 }),
            stateful_set: self.stateful_set.clone(),
            restoring: view.is_restoring()?,
        })
    }

    fn member(&self, member: &Member) -> MemberDocument {
        let answer = self.answers.get(&member.id);
        let report = answer.and_then(MemberReport::known);
        let up = report.is_some() || member.id == self.me;
        let state = match member.state {
            MemberState::Draining => "draining",
            MemberState::Joining => "joining",
            MemberState::Active | MemberState::Retired if up => "up",
            MemberState::Active | MemberState::Retired => "down",
        };
        let address = |reported: Option<&String>, recorded: &String| {
            let known = reported.filter(|text| !text.is_empty()).unwrap_or(recorded);
            (!known.is_empty()).then(|| known.clone())
        };
        let silent_for = answer.and_then(|answer| answer.silent_for);
        let last_seen_ms = if up { Some(0) } else { silent_for.map(|silent| silent.as_millis() as u64) };
        MemberDocument {
            id: member.id.to_string(),
            name: member.name.clone(),
            zone: member.zone.clone(),
            role: if self.voters.contains(&member.id) { "voter" } else { "learner" }.to_owned(),
            state: state.to_owned(),
            client: address(report.map(|report| &report.client), &member.client),
            peer: address(report.map(|report| &report.peer), &member.peer),
            applied: report.map(|report| report.applied),
            last_seen_ms,
            silent_ms: answer.filter(|_| !up).map(|answer| answer.quiet_for.as_millis() as u64),
            repair_in_ms: match member.state {
                _ if up => None,
                MemberState::Retired => Some(0),
                MemberState::Active => {
                    silent_for.map(|silent| self.grace.saturating_sub(silent).as_millis() as u64)
                }
                MemberState::Joining | MemberState::Draining => None,
            },
            disk: report.map(|report| DiskDocument {
                total: report.disk.total,
                free: report.disk.free,
                blobs: report.disk.blobs,
                inodes: report.disk.inodes,
                speed: report.disk.speed,
            }),
            max_level: member.max_level,
            scrub: report.and_then(|report| report.scrub.clone()),
            missing: report.and_then(|report| report.counts).filter(|counts| counts.uncounted == 0).map(
                |counts| MissingDocument {
                    blobs: counts.missing,
                    bytes: counts.missing_bytes,
                    done_in_ms: counts.done_in_ms,
                },
            ),
            uploads: report
                .and_then(|report| report.uploads)
                .map(|uploads| UploadsDocument { sessions: uploads.sessions, bytes: uploads.bytes }),
        }
    }

    /// How many blobs have too few copies, and whether everything is counted. Those are all blobs of partitions with an
    /// owner that is down, and the blobs that the other members lack.
    ///
    /// A blob that two owners lack is counted twice, because owners report numbers and not digests.
    fn under_replicated(
        &self,
        members: &[Member],
        partitions: &[Partition],
    ) -> Result<(u64, bool), StateError> {
        let live = |node: NodeId| {
            node == self.me || self.answers.get(&node).is_some_and(|answer| answer.known().is_some())
        };
        let (mut count, mut is_complete) = (0, true);
        let mut add = |blobs: Option<u64>| {
            count += blobs.unwrap_or_default();
            is_complete &= blobs.is_some();
        };
        let answers = self.answers.values().filter(|answer| live(answer.node));
        answers.for_each(|answer| add(answer.missing()));
        let goal =
            (self.view.rf()? as usize).min(members.iter().filter(|member| member.state.counts()).count());
        for (partition, id) in partitions.iter().zip(PartitionId::all()) {
            let alive = partition.owners.iter().filter(|owner| live(owner.node)).count();
            if alive < goal {
                add((self.blobs_in)(id));
            }
        }
        Ok((count, is_complete))
    }
}
