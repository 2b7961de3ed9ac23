//! `GET status`: the cluster, its members and its blobs.

pub(crate) mod divergence;
mod lag;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::Mutex;
use trow_api_admin::endpoints::cluster::GetStatus;
use trow_api_admin::health::Diagnosis;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::node::NodeProblem;
use trow_api_admin::types::status::{
    BlobSummary, ClusterStatus, DiskStatus, Lag, MemberCondition, MemberRole, MemberStatus, MissingReplicas,
    OpenUploads, PartitionSummary, PendingFeatureLevel, StatefulSetInfo,
};
use trow_api_admin::warnings::WarningSource;
use trow_raft_consensus::metadata::View;
use trow_raft_consensus::{Leadership, Metadata};
use trow_raft_state::{LevelRise, StateError};
use trow_raft_types::member::write_quorum;
use trow_raft_types::{Member, MemberState, NodeId, Partition, PartitionId};

use super::blob::rfc3339;
use super::distinct::distinct;
use super::error::AdminError;
use super::metadata::READ_TIMEOUT;
use super::request::Request;
use super::router::Scope;
use super::survey::{MemberReport, Members, SURVEY_TIMEOUT, SurveyKind};

/// The time for which a shared status is cached.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// Returns this node's StatefulSet and its desired replica count.
pub type GetStatefulSet = Arc<dyn Fn() -> Option<StatefulSetInfo> + Send + Sync>;

/// The state of the status route.
pub struct Status {
    members: Arc<dyn Members>,
    stateful_set: GetStatefulSet,
    warning_sources: Vec<Arc<dyn WarningSource>>,
    /// The shared status and the time when it was completed.
    cached: Mutex<Option<(Instant, ClusterStatus)>>,
}

impl Status {
    /// Creates the state. The status lists the warnings in the order of their sources.
    pub fn new(
        members: Arc<dyn Members>,
        stateful_set: GetStatefulSet,
        warning_sources: Vec<Arc<dyn WarningSource>>,
    ) -> Status {
        Status { members, stateful_set, warning_sources, cached: Mutex::default() }
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, Status>) {
    routes.add(get);
}

/// Returns the status. Shared requests query the members at most once per [`CACHE_TTL`].
async fn get(r: Request<GetStatus, Status>) -> Result<ClusterStatus, AdminError> {
    if !r.parameters()?.shared {
        return collect(&r.metadata, &r.state).await;
    }
    // Concurrent requests wait on the lock and reuse this result.
    let mut last = r.state.cached.lock().await;
    if let Some((_, status)) = last.as_ref().filter(|(made, _)| made.elapsed() < CACHE_TTL) {
        return Ok(status.clone());
    }
    let status = collect(&r.metadata, &r.state).await?;
    *last = Some((Instant::now(), status.clone()));
    Ok(status)
}

/// Queries all members and combines their reports with the metadata.
async fn collect(metadata: &Metadata, state: &Status) -> Result<ClusterStatus, AdminError> {
    let Status { members: cluster, stateful_set, warning_sources, .. } = state;
    let asked_at = SystemTime::now();
    let (confirmed, answers) =
        tokio::join!(metadata.read(READ_TIMEOUT), cluster.survey(SurveyKind::Counts, SURVEY_TIMEOUT));
    // A slow read alone does not mean that the quorum is lost.
    let quorum = confirmed.is_ok() || metadata.leadership().quorum;
    let confirmed_index = confirmed.as_ref().ok().map(View::applied).transpose()?;
    let view = confirmed.unwrap_or_else(|_| metadata.local());
    let lagging = lag::find(&**cluster, &answers, confirmed_index).await;
    let cluster = ClusterView {
        lagging,
        diverged: divergence::find(metadata.id(), metadata.state_hashes(0), &answers),
        quorum,
        view,
        leadership: metadata.leadership(),
        voters: metadata.voters().into_iter().collect(),
        reports: answers.into_iter().map(|answer| (answer.node, answer)).collect(),
        me: metadata.id(),
        grace: metadata.repair_grace(),
        cluster: cluster.clone(),
        stateful_set: stateful_set(),
        asked_at,
        warning_sources: warning_sources.clone(),
    };
    // Reading the rows of all partitions is slow, so it runs in a blocking thread.
    let document = tokio::task::spawn_blocking(move || cluster.document()).await;
    match document {
        Ok(document) => Ok(document?),
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Returns whether a partition is fully replicated: it has owners, all are ready, and no sources remain.
pub fn is_settled(partition: &Partition) -> bool {
    !partition.owners.is_empty() && partition.is_ready() && partition.sources.is_empty()
}

/// The metadata and member reports from which the status is built.
struct ClusterView {
    quorum: bool,
    view: View,
    leadership: Leadership,
    voters: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, MemberReport>,
    lagging: BTreeMap<NodeId, Lag>,
    diverged: BTreeSet<NodeId>,
    me: NodeId,
    grace: Duration,
    cluster: Arc<dyn Members>,
    stateful_set: Option<StatefulSetInfo>,
    asked_at: SystemTime,
    warning_sources: Vec<Arc<dyn WarningSource>>,
}

impl ClusterView {
    fn document(&self) -> Result<ClusterStatus, StateError> {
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
        let mut status = ClusterStatus {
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
            partitions: PartitionSummary {
                total: partitions.len() as u64,
                ready,
                moving: partitions.len() as u64 - ready,
            },
            blobs: BlobSummary {
                durable,
                bytes,
                under_replicated: under_replicated.min(durable),
                counted,
                away: view.away_count()?,
                lost: view.lost_count()?,
                cached: distinct(self.reports.values().map(MemberReport::cached)),
            },
            policy_revision: view.policy_revision()?,
            level_rise: LevelRise::next(view)?.map(|rise| PendingFeatureLevel {
                level: rise.level,
                in_ms: rise.remaining.as_millis() as u64,
            }),
            stateful_set: self.stateful_set.clone(),
            restoring: view.is_restoring()?,
            last_backup_at: view.last_backup_at()?.and_then(rfc3339),
            asked_at: Some(humantime::format_rfc3339_millis(self.asked_at).to_string()),
            verdict: None,
            warnings: None,
        };
        let spare = self.fault_tolerance(write_quorum(status.rf, members.len()), &partitions);
        status.verdict = Some(Diagnosis::of(&status).document(&status, spare));
        let mut warnings: Vec<_> = members.iter().flat_map(|member| self.warnings_of(member)).collect();
        for source in &self.warning_sources {
            warnings.extend(source.warnings(view, &status)?);
        }
        status.warnings = Some(warnings);
        Ok(status)
    }

    /// Returns the warnings that a member reports about itself.
    fn warnings_of(&self, member: &Member) -> Vec<Finding> {
        let status = self.reports.get(&member.id).and_then(MemberReport::latest_status);
        let Some(health) = status.and_then(|status| status.health.as_ref()) else { return Vec::new() };
        let finding =
            |it: &NodeProblem| Finding::warning(&it.kind, format!("{} {}", member.name, it.text), &it.remedy);
        health.warnings.iter().map(finding).collect()
    }

    /// Returns whether a member is reachable.
    fn is_live(&self, node: NodeId) -> bool {
        node == self.me || self.reports.get(&node).is_some_and(|answer| answer.latest_status().is_some())
    }

    /// Returns how many arbitrary further node failures would leave a quorum and a replica of every blob. Each
    /// blob is on at least `durable` nodes.
    fn fault_tolerance(&self, durable: usize, partitions: &[Partition]) -> u64 {
        let lacks_nothing = |node: NodeId| self.reports.get(&node).and_then(MemberReport::missing) == Some(0);
        let copies = |partition: &Partition| {
            let owners = partition.owners.iter();
            let whole = owners.clone().filter(|owner| owner.ready && lacks_nothing(owner.node)).count();
            let sources = partition.sources.iter().filter(|source| self.is_live(**source)).count();
            let unsure = owners.filter(|owner| !owner.ready || !self.is_live(owner.node)).count();
            (whole + sources).max(durable.saturating_sub(unsure))
        };
        let by_copies = partitions.iter().map(copies).min().unwrap_or_default().saturating_sub(1);
        let can_vote =
            |voter: &&NodeId| self.is_live(**voter) && self.lagging.get(voter) != Some(&Lag::Stalled);
        let voters = self.voters.iter().filter(can_vote).count();
        let by_votes = voters.saturating_sub(self.voters.len() / 2 + 1);
        if self.quorum { by_copies.min(by_votes) as u64 } else { 0 }
    }

    fn member(&self, member: &Member) -> MemberStatus {
        let answer = self.reports.get(&member.id);
        let report = answer.and_then(MemberReport::latest_status);
        let up = report.is_some() || member.id == self.me;
        let state = match member.state {
            MemberState::Draining => MemberCondition::Draining,
            MemberState::Joining => MemberCondition::Joining,
            MemberState::Active | MemberState::Retired if up => MemberCondition::Up,
            MemberState::Active | MemberState::Retired => MemberCondition::Down,
        };
        let address = |reported: Option<&String>, recorded: &String| {
            let known = reported.filter(|text| !text.is_empty()).unwrap_or(recorded);
            (!known.is_empty()).then(|| known.clone())
        };
        let mut health = report.and_then(|report| report.health.clone()).unwrap_or_default();
        health.problems.extend(self.diverged.contains(&member.id).then(divergence::problem));
        let silent_for = answer.and_then(|answer| answer.since_last_contact);
        let last_seen_ms = if up { Some(0) } else { silent_for.map(|silent| silent.as_millis() as u64) };
        MemberStatus {
            id: member.id.to_string(),
            name: member.name.clone(),
            zone: member.zone.clone(),
            role: if self.voters.contains(&member.id) { MemberRole::Voter } else { MemberRole::Learner },
            state,
            client: address(report.map(|report| &report.client), &member.client),
            peer: address(report.map(|report| &report.peer), &member.peer),
            applied: report.map(|report| report.applied),
            last_seen_ms,
            silent_ms: answer.filter(|_| !up).map(|answer| answer.unreachable_for.as_millis() as u64),
            repair_in_ms: match member.state {
                _ if up => None,
                MemberState::Retired => Some(0),
                MemberState::Active => {
                    silent_for.map(|silent| self.grace.saturating_sub(silent).as_millis() as u64)
                }
                MemberState::Joining | MemberState::Draining => None,
            },
            disk: report.map(|report| DiskStatus {
                total: report.disk.total,
                free: report.disk.free,
                blobs: report.disk.blobs,
                inodes: report.disk.inodes,
                speed: report.disk.speed,
            }),
            max_level: member.max_level,
            version: report.map(|report| report.version.clone()).filter(|version| !version.is_empty()),
            scrub: report.and_then(|report| report.scrub.clone()),
            not_ready: health.not_ready,
            lag: self.lagging.get(&member.id).copied(),
            problems: health.problems,
            missing: report.and_then(|report| report.counts).filter(|counts| counts.uncounted == 0).map(
                |counts| MissingReplicas {
                    blobs: counts.missing,
                    bytes: counts.missing_bytes,
                    done_in_ms: counts.done_in_ms,
                },
            ),
            uploads: report
                .and_then(|report| report.uploads)
                .map(|uploads| OpenUploads { sessions: uploads.sessions, bytes: uploads.bytes }),
        }
    }

    /// Returns the number of under-replicated blobs, and whether the count is complete. It includes all blobs of
    /// partitions with an unreachable owner, and the blobs that the other members lack.
    ///
    /// A blob that two owners lack is counted twice, because owners report counts rather than digests.
    fn under_replicated(
        &self,
        members: &[Member],
        partitions: &[Partition],
    ) -> Result<(u64, bool), StateError> {
        let (mut count, mut is_complete) = (0, true);
        let mut add = |blobs: Option<u64>| {
            count += blobs.unwrap_or_default();
            is_complete &= blobs.is_some();
        };
        let answers = self.reports.values().filter(|answer| self.is_live(answer.node));
        answers.for_each(|answer| add(answer.missing()));
        let goal =
            (self.view.rf()? as usize).min(members.iter().filter(|member| member.state.has_joined()).count());
        for (partition, id) in partitions.iter().zip(PartitionId::all()) {
            let alive = partition.owners.iter().filter(|owner| self.is_live(owner.node)).count();
            if alive < goal {
                add(self.cluster.count_blobs(id));
            }
        }
        Ok((count, is_complete))
    }
}
