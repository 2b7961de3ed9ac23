//! `GET health`: whether the cluster is currently healthy or settled.
//!
//! Healthy means that every member has applied the log, has the same metadata and reports no problem, every voter is ready, no
//! restore is running and no blob is lost. Settled adds that every blob has its replicas.
//!
//! The response covers all writes acknowledged before the request: it starts from a confirmed read and checks
//! every member at that log index or later. "Settled" covers writes up to a given index only, because a
//! registry with continuous pushes always has replicas in flight.

use std::collections::BTreeSet;

use tokio::time::{Duration, Instant, sleep};
use trow_api_admin::endpoints::cluster::CheckHealth;
use trow_api_admin::types::status::HealthResponse;
use trow_cluster::peers::PeerStatus;
use trow_cluster::problems::member_name;
use trow_raft_consensus::metadata::View;
use trow_raft_state::{StateError, placement};
use trow_raft_types::{Member, MemberState, NodeId};

use super::error::AdminError;
use super::metadata::{PROPAGATION_TIMEOUT, READ_TIMEOUT};
use super::request::Request;
use super::router::Scope;
use super::status::{divergence, is_settled};
use super::survey::{MemberReport, Members, SURVEY_TIMEOUT, SurveyKind};

/// How long to wait for in-flight replicas before reporting failure.
const WAIT: Duration = Duration::from_secs(1);
/// The interval at which members are polled during that wait.
const POLL: Duration = Duration::from_millis(100);

/// The query of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HealthQuery {
    settled: bool,
    /// The log index up to which writes must be settled. Defaults to the current index.
    since: Option<u64>,
}

/// The reason that a condition is not met.
#[derive(Debug, PartialEq, Eq)]
struct Problem {
    why: String,
    /// Whether the problem is likely to resolve shortly, as with in-flight replicas.
    is_transient: bool,
}

impl Problem {
    fn persistent(why: impl Into<String>) -> Problem {
        Problem { why: why.into(), is_transient: false }
    }

    fn transient(why: String) -> Problem {
        Problem { why, is_transient: true }
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, dyn Members>) {
    routes.add(get);
}

/// Checks the condition in the query.
async fn get(r: Request<CheckHealth, dyn Members>) -> Result<HealthResponse, AdminError> {
    let metadata = &r.metadata;
    let cluster = &*r.state;
    let query = r.query();
    let HealthQuery { settled, since } = parse(query).ok_or_else(|| {
        AdminError::BadRequest(format!("expected for=healthy or for=settled, not {query:?}"))
    })?;
    let index = metadata.read(READ_TIMEOUT).await?.applied()?;
    let since = since.map_or(index, |since| since.min(index));
    // A member that lags only slightly is healthy, so let it catch up.
    metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
    let question = if settled { SurveyKind::Counts } else { SurveyKind::Alive };
    let end = Instant::now() + WAIT;
    let problem = loop {
        let answers = cluster.survey(question, SURVEY_TIMEOUT).await;
        if let Some(node) = divergence::find(metadata.id(), metadata.state_hashes(0), &answers).first() {
            break Some(Problem::persistent(format!(
                "{} {}",
                member_name(metadata, *node),
                divergence::problem().text
            )));
        }
        // Check the latest metadata, in which no partition may be about to move.
        let problem = problem(&metadata.local(), &metadata.voters(), settled, index, since, &answers)?;
        match problem {
            Some(Problem { is_transient: true, .. }) if Instant::now() < end => sleep(POLL).await,
            problem => break problem,
        }
    };
    Ok(HealthResponse {
        condition: if settled { "settled" } else { "healthy" }.to_owned(),
        met: problem.is_none(),
        why: problem.map_or_else(String::new, |problem| problem.why),
        since: Some(since),
    })
}

fn parse(query: &str) -> Option<HealthQuery> {
    let (condition, since) = match query.split_once('&') {
        Some((condition, since)) => (condition, Some(since.strip_prefix("since=")?.parse().ok()?)),
        None => (query, None),
    };
    match condition {
        "for=healthy" => Some(HealthQuery { settled: false, since }),
        "for=settled" => Some(HealthQuery { settled: true, since }),
        _ => None,
    }
}

fn problem(
    view: &View,
    voters: &BTreeSet<NodeId>,
    settled: bool,
    index: u64,
    since: u64,
    answers: &[MemberReport],
) -> Result<Option<Problem>, StateError> {
    match unhealthy(view, voters, index, answers)? {
        Some(why) => Ok(Some(Problem::persistent(why))),
        None if settled => unsettled(view, index, since, answers),
        None => Ok(None),
    }
}

fn unhealthy(
    view: &View,
    voters: &BTreeSet<NodeId>,
    index: u64,
    answers: &[MemberReport],
) -> Result<Option<String>, StateError> {
    if view.cluster()?.is_none() {
        return Ok(Some("there is no cluster yet".to_owned()));
    }
    for member in view.members()? {
        let name = &member.name;
        let why = match (member.state, report(&member, answers)) {
            (MemberState::Joining, _) => format!("{name} is joining"),
            (_, None) => format!("{name} is unreachable"),
            (MemberState::Retired, _) => format!("{name} is reconnecting"),
            (_, Some(report)) if report.applied < index => {
                format!("{name} is behind: at {} of {index}", report.applied)
            }
            (_, Some(PeerStatus { health: Some(health), .. })) => {
                match (health.problems.first(), &health.not_ready) {
                    (Some(problem), _) => format!("{name} {}", problem.text),
                    (_, Some(reason)) if voters.contains(&member.id) => {
                        format!("{name} is not ready: {reason}")
                    }
                    _ => continue,
                }
            }
            _ => continue,
        };
        return Ok(Some(why));
    }
    if view.is_restoring()? {
        return Ok(Some("a backup is being restored".to_owned()));
    }
    let lost = view.lost_count()?;
    Ok((lost > 0)
        .then(|| format!("{}, see `trow lost list`", counted(lost, "blob is lost", "blobs are lost"))))
}

fn report<'a>(member: &Member, answers: &'a [MemberReport]) -> Option<&'a PeerStatus> {
    answers.iter().find(|answer| answer.node == member.id)?.report.as_ref()
}

fn unsettled(
    view: &View,
    index: u64,
    since: u64,
    answers: &[MemberReport],
) -> Result<Option<Problem>, StateError> {
    let (members, partitions) = (view.members()?, view.partitions()?);
    let live: BTreeSet<NodeId> =
        answers.iter().filter(|answer| answer.report.is_some()).map(|answer| answer.node).collect();
    let planned = placement::plan(&members, &partitions, view.rf()?, &live).len();
    if planned > 0 {
        let what = counted(planned as u64, "partition is about to move", "partitions are about to move");
        return Ok(Some(Problem::persistent(what)));
    }
    if members.iter().any(|member| member.state == MemberState::Draining) {
        return Ok(Some(Problem::persistent("a node is draining")));
    }
    let moving = partitions.iter().filter(|partition| !is_settled(partition)).count();
    if moving > 0 {
        let what = counted(moving as u64, "partition is moving", "partitions are moving");
        return Ok(Some(Problem::persistent(what)));
    }
    let mut all_count = true;
    for member in &members {
        let Some(report) = report(member, answers) else { continue };
        all_count &= report.counts.is_some();
        if let Some(problem) = check_replicas(&member.name, report, index, since) {
            return Ok(Some(problem));
        }
    }
    // Replica counts include blobs that are not on their owners, but members of earlier versions report none.
    let away = if all_count { 0 } else { view.away_count()? };
    Ok((away > 0).then(|| Problem::transient(counted(away, "blob is misplaced", "blobs are misplaced"))))
}

/// Checks a member's replicas of the blobs acknowledged up to `since`.
fn check_replicas(name: &str, report: &PeerStatus, index: u64, since: u64) -> Option<Problem> {
    let (missing, strays) = match (&report.counts, &report.audit) {
        (Some(counts), _) if counts.uncounted > 0 => {
            return Some(Problem::persistent(format!("{name} has not checked all of its blobs yet")));
        }
        (Some(counts), _) if counts.index < index => {
            return Some(Problem::transient(format!("{name} is counting its blobs")));
        }
        (Some(counts), _) if counts.oldest.is_none_or(|oldest| oldest > since) => return None,
        (Some(counts), _) => (counts.missing, counts.surplus),
        // A member of an earlier version.
        (None, Some(audit)) => (audit.missing, audit.surplus),
        (None, None) => return Some(Problem::persistent(format!("{name} has not reported its replicas"))),
    };
    let lacking = counted(missing, "replica is missing", "replicas are missing");
    let astray = counted(strays, "replica is misplaced", "replicas are misplaced");
    let problem = match (missing, strays) {
        (0, 0) => return None,
        (0, _) => astray,
        (_, 0) => lacking,
        _ => format!("{lacking} and {astray}"),
    };
    Some(Problem::transient(format!("{problem} on {name}")))
}

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use trow_cluster::peers::{PeerAudit, PeerCounts};

    use super::*;

    fn of(counts: PeerCounts) -> PeerStatus {
        PeerStatus { counts: Some(counts), ..PeerStatus::default() }
    }

    #[test]
    fn settled_is_about_what_was_there_and_not_about_what_comes() {
        let report = |oldest| of(PeerCounts { index: 50, missing: 3, oldest, ..PeerCounts::default() });
        let settled = |report: &PeerStatus, since| check_replicas("n2", report, 50, since).is_none();
        assert!(!settled(&report(Some(40)), 40));
        assert!(settled(&report(Some(41)), 40), "it was pushed later");
        assert!(settled(&report(None), 40));
        let missing = check_replicas("n2", &report(Some(7)), 50, 40);
        assert_eq!(missing, Some(Problem::transient("3 replicas are missing on n2".to_owned())));
        // What is not counted yet is not taken for settled.
        let behind = of(PeerCounts { index: 49, ..PeerCounts::default() });
        assert!(!settled(&behind, 40));
        let begun = of(PeerCounts { index: 50, uncounted: 1, ..PeerCounts::default() });
        assert!(check_replicas("n2", &begun, 50, 40).is_some_and(|problem| !problem.is_transient));
    }

    #[test]
    fn a_member_of_an_earlier_version_counts_by_what_it_says() {
        let says = |audit| check_replicas("n2", &PeerStatus { audit, ..PeerStatus::default() }, 50, 40);
        assert!(says(None).is_some());
        assert_eq!(says(Some(PeerAudit::default())), None);
        let strays = says(Some(PeerAudit { surplus: 1, ..PeerAudit::default() }));
        assert_eq!(strays.unwrap().why, "1 replica is misplaced on n2");
    }

    #[test]
    fn only_known_questions_are_answered() {
        assert_eq!(parse("for=settled"), Some(HealthQuery { settled: true, since: None }));
        assert_eq!(parse("for=settled&since=12"), Some(HealthQuery { settled: true, since: Some(12) }));
        for wrong in ["", "for=both", "for=settled&since=", "for=settled&since=-1", "for=settled&until=1"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
