//! Waiting until a cluster is in order, or until a node has left it.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use reqwest::Method;
use trow_api_admin::types::status::{HealthDocument, StatusDocument};

use crate::cli::client::{Client, ClientError};
use crate::cli::failure::Failure;
use crate::cli::spinner::spinner;
use crate::cli::status::summary;

/// The pause between two calls.
const POLL: Duration = Duration::from_millis(250);
/// If the first answer about the condition takes longer, the status is asked for as well, which waits for silent members
/// for a second at most.
const SLOW: Duration = Duration::from_millis(500);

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

/// Waits until `condition` is met. If it is not met in time, the result is the last answer and the failure to report.
///
/// While no server answers, or there is no quorum, it goes on waiting. A server that refuses ends it.
pub(super) async fn until(
    client: &Client,
    condition: Condition,
    timeout: Duration,
) -> Result<(HealthDocument, Option<Failure>), Failure> {
    let end = Instant::now() + timeout;
    let bar = spinner(format!("waiting for {}", condition.as_str()));
    // Later calls ask only about what was there at the first one. Otherwise new pushes would keep the condition unmet.
    let mut since: Option<u64> = None;
    let unmet = |why: &str| HealthDocument {
        condition: condition.as_str().into(),
        met: false,
        why: why.into(),
        since: None,
    };
    let mut last: Option<(HealthDocument, Failure)> = None;
    let mut status = std::pin::pin!(async {
        tokio::time::sleep(SLOW).await;
        client.ask::<StatusDocument>(Method::GET, "status").await.ok()
    });
    // None: there is no answer yet.
    let mut known: Option<Option<StatusDocument>> = None;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        let since_query = since.map_or_else(String::new, |since| format!("&since={since}"));
        let path = format!("health?for={}{since_query}", condition.as_str());
        let ask = client.ask::<HealthDocument>(Method::GET, &path);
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
            // The address may lead to several nodes, and one of an older version does not know `since`.
            Ok(Err(ClientError::Refused(_))) if since.take().is_some() => continue,
            Ok(Err(ClientError::Refused(why))) => return Err(Failure::Failed(why)),
            Ok(Err(ClientError::NoQuorum(why))) => {
                last = Some((unmet(&why), Failure::Failed(format!("timed out: {why}"))));
            }
            Ok(Err(no_server)) => {
                let why = no_server.to_string();
                last = Some((unmet(&why), Failure::Unanswered(why)));
            }
            // Time is up: the last answer counts.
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

/// Waits until `node` is no longer a member.
pub(super) async fn until_left(client: &Client, node: &str, timeout: Duration) -> Result<(), Failure> {
    let end = Instant::now() + timeout;
    let bar = spinner(format!("{node} is draining"));
    let mut why = String::new();
    while Instant::now() < end {
        // Only a fresh answer counts: without a quorum the server may not know the current members.
        match client.ask::<StatusDocument>(Method::GET, "status").await {
            Ok(status) if !status.stale && !status.has_member(node) => return Ok(()),
            Ok(status) => {
                why = obstacle(&status);
                bar.set_message(format!("{node} is draining{why}"));
            }
            Err(ClientError::Refused(why)) => return Err(Failure::Failed(why)),
            Err(error) => why = format!(": {error}"),
        }
        tokio::time::sleep(POLL).await;
    }
    Err(Failure::Failed(format!("timed out: {node} is still draining{why}")))
}

/// What a drain is waiting for, as far as the status shows it, to be put after a message.
fn obstacle(status: &StatusDocument) -> String {
    let down: Vec<&str> = status
        .members
        .iter()
        .filter(|member| member.state == "down")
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
            1 => ": 1 partition is moving".to_owned(),
            moving => format!(": {moving} partitions are moving"),
        }
    }
}
