//! Waits for a cluster to become healthy or settled, or for a node to leave.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use trow_api_admin::endpoints::cluster::{CheckHealth, GetStatus, HealthCondition};
use trow_api_admin::types::status::{ClusterStatus, HealthResponse, MemberChange, MemberCondition};

use crate::client::{Client, ClientError};
use crate::failure::Failure;
use crate::spinner::spinner;
use crate::status::summary;

/// The poll interval.
const POLL: Duration = Duration::from_millis(250);
/// If the first health response takes longer, the status is requested too. It waits at most one second for
/// unreachable members.
const SLOW: Duration = Duration::from_millis(500);
/// How long a load balancer may take to replace a node that has left.
const GONE_AFTER: Duration = Duration::from_secs(15);

/// What `trow cluster wait` can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Condition {
    /// The cluster has a quorum and every node is up and caught up, even if there are fewer nodes than replicas
    Healthy,
    /// The cluster is healthy, and all blobs that existed at the start are replicated and rebalanced
    Settled,
}

impl Condition {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Condition::Healthy => "healthy",
            Condition::Settled => "settled",
        }
    }
}

/// Waits until `condition` is met. On timeout, returns the last response and the failure to report.
///
/// Keeps waiting while the server is unreachable or has no quorum. Fails if it rejects the request.
pub(super) async fn until(
    client: &Client,
    condition: Condition,
    timeout: Duration,
) -> Result<(HealthResponse, Option<Failure>), Failure> {
    let end = Instant::now() + timeout;
    let bar = spinner(format!("waiting for {}", condition.as_str()));
    // Later requests cover only the writes before the first. Otherwise new pushes would keep the condition unmet.
    let mut since: Option<u64> = None;
    let unmet = |why: &str| HealthResponse {
        condition: condition.as_str().into(),
        met: false,
        why: why.into(),
        since: None,
    };
    let mut last: Option<(HealthResponse, Failure)> = None;
    let mut status = std::pin::pin!(async {
        tokio::time::sleep(SLOW).await;
        client.call(GetStatus::default()).await.ok()
    });
    // `None` until the status request completes.
    let mut known: Option<Option<ClusterStatus>> = None;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        let ask = client.call(CheckHealth { condition: condition.into(), since });
        let mut ask = std::pin::pin!(tokio::time::timeout(left.max(POLL), ask));
        let answer = loop {
            tokio::select! {
                answer = &mut ask => break answer,
                answer = &mut status, if known.is_none() && last.is_none() => known = Some(answer),
            }
        };
        match answer {
            Ok(Ok(health)) if health.met => return Ok((health, None)),
            Ok(Ok(health)) => {
                since = since.or(health.since);
                let why = format!("timed out: not {}: {}", condition.as_str(), health.why);
                last = Some((health, Failure::Failed(why)));
            }
            // The address may lead to several nodes, and an older version does not support `since`.
            Ok(Err(ClientError::Rejected(_))) if since.take().is_some() => continue,
            Ok(Err(ClientError::Rejected(why))) => return Err(Failure::Failed(why)),
            Ok(Err(ClientError::NoQuorum(why))) => {
                last = Some((unmet(&why), Failure::Failed(format!("timed out: {why}"))));
            }
            Ok(Err(no_server)) => {
                let why = no_server.to_string();
                last = Some((unmet(&why), Failure::Unavailable(why)));
            }
            // On timeout, the last response stands.
            Err(_) => {}
        }
        let why =
            last.as_ref().map_or_else(|| "no response yet".to_owned(), |(health, _)| health.why.clone());
        if Instant::now() + POLL >= end {
            let silent = || {
                let within = humantime::format_duration(timeout);
                let why = match known.flatten() {
                    Some(status) => format!("not known to be {}; {}", condition.as_str(), summary(&status)),
                    None => format!(
                        "no response within {within}: the server is waiting for unreachable nodes; increase --timeout"
                    ),
                };
                (unmet(&why), Failure::Failed(format!("timed out: {why}")))
            };
            let (health, failure) = last.unwrap_or_else(silent);
            return Ok((health, Some(failure)));
        }
        bar.set_message(why);
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the changed member has left the cluster.
pub(super) async fn until_left(
    client: &Client,
    change: &MemberChange,
    timeout: Duration,
) -> Result<(), Failure> {
    let (node, end) = (&change.node, Instant::now() + timeout);
    let bar = spinner(format!("{node} is draining"));
    let mut why = String::new();
    let mut last_response = Instant::now();
    while Instant::now() < end {
        // Ignore a stale status: without a quorum, the server may not know the current members.
        match client.call(GetStatus::default()).await {
            // Match by ID, since a new node may have taken the name.
            Ok(status) if !status.stale && !status.has_member(&change.node_id.to_string()) => return Ok(()),
            Ok(status) => {
                why = drain_blocker(&status);
                bar.set_message(format!("{node} is draining{why}"));
                last_response = Instant::now();
            }
            Err(ClientError::Rejected(why)) => return Err(Failure::Failed(why)),
            Err(error) if change.is_this_node && last_response.elapsed() > GONE_AFTER => {
                return Err(Failure::Failed(format!(
                    "{node} has stopped serving, so it cannot report the end of its own drain: run `trow cluster \
                     status` through another node ({error})"
                )));
            }
            Err(error) => why = format!(": {error}"),
        }
        tokio::time::sleep(POLL).await;
    }
    Err(Failure::Failed(format!("timed out: {node} is still draining{why}")))
}

/// Returns a message suffix that says what the drain is waiting for, according to the status.
fn drain_blocker(status: &ClusterStatus) -> String {
    let down: Vec<&str> = status
        .members
        .iter()
        .filter(|member| member.state == MemberCondition::Down)
        .map(|member| member.name.as_str())
        .collect();
    if status.stale {
        ": the cluster has no quorum".to_owned()
    } else if status.members.len() < 2 {
        ": it is the only member, so no other node can take over".to_owned()
    } else if !down.is_empty() {
        format!(": cannot reach {}; start each node, or remove it if it is permanently lost", down.join(", "))
    } else {
        match status.partitions.moving {
            0 => ": it is finishing open requests and copying pinned images".to_owned(),
            1 => ": 1 partition is moving".to_owned(),
            moving => format!(": {moving} partitions are moving"),
        }
    }
}

impl From<Condition> for HealthCondition {
    fn from(condition: Condition) -> HealthCondition {
        match condition {
            Condition::Healthy => HealthCondition::Healthy,
            Condition::Settled => HealthCondition::Settled,
        }
    }
}
