//! Leaves a cluster that was replaced, and afterwards reports the changes that the new cluster lacks.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use trow_cluster::former_members;
use trow_cluster::origin::Replacement;
use trow_cluster::peers::Peers;
use trow_cluster::previous::{self, Comparison, Summary};
use trow_cluster::problems::Problems;
use trow_cluster::replacement::next_dir;
use trow_raft_consensus::metadata::Fork;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::lineage::{Ancestor, Divergence};

const UNRECOVERED_CHANGES: &str = "unrecovered_changes";
/// The interval at which to check whether the operator has deleted the previous metadata.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Durably records that this node is leaving its cluster, with a summary of its log.
pub(super) async fn begin(
    replacement: &Replacement,
    data_dir: &Path,
    peers: &Peers,
    metadata: &Metadata,
) -> anyhow::Result<()> {
    summarize(data_dir, peers, metadata).await?;
    let members = metadata.local().members().unwrap_or_default();
    former_members::add(data_dir, members).context("save the members of the replaced cluster")?;
    replacement.save(data_dir).context("record that this node's cluster was replaced")
}

/// Writes the summary next to the log. Must be repeated after consensus has stopped, as the log grows
/// until then.
pub(super) async fn summarize(data_dir: &Path, peers: &Peers, metadata: &Metadata) -> anyhow::Result<()> {
    let history = metadata.history(peers.cluster().unwrap_or_default()).await;
    // A recovery started by this node includes its own log.
    let is_founder = next_dir(data_dir).exists();
    let comparison = metadata.fork().filter(|_| !is_founder).map(|Fork { after, .. }| {
        match history.last_change.index > after {
            true => {
                Comparison::Diverged(Divergence { after, entries: history.end.index.saturating_sub(after) })
            }
            false => Comparison::Contained,
        }
    });
    let summary = Summary { history, left_at: SystemTime::now(), comparison };
    summary.write(&data_dir.join("raft")).context("write the summary of the replaced cluster's log")
}

/// Reports previous metadata with changes that this cluster lacks, until the operator deletes it. `grace` is `gc.grace`.
pub(super) async fn report_unrecovered(
    data_dir: PathBuf,
    metadata: Metadata,
    problems: Problems,
    grace: Duration,
) {
    let mut applied = metadata.applied();
    while !matches!(metadata.local().cluster(), Ok(Some(_))) {
        if applied.changed().await.is_err() {
            return;
        }
    }
    loop {
        let (data_dir, ancestors) = (data_dir.clone(), metadata.local().ancestors());
        let found = blocking(move || anyhow::Ok(unrecovered(&data_dir, &ancestors?, grace)?)).await;
        match found.as_deref() {
            Ok([]) => return problems.clear(UNRECOVERED_CHANGES),
            Ok(all @ [(dir, _), ..]) => problems.set(
                UNRECOVERED_CHANGES,
                all.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("; it also "),
                format!(
                    "on that node run `trow salvage {0} DIR`, then the commands that it prints, and repeat the revocations and \
                     deletions; afterwards run `trow discard {0}`. See \
                     docs/operations/lost-quorum.md#salvage-unrecovered-images",
                    dir.display()
                ),
            ),
            Err(error) => tracing::warn!(cause = %error, "failed to look for previous metadata"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the directories that may contain the only copy of some changes, each with a description.
fn unrecovered(
    data_dir: &Path,
    ancestors: &[Ancestor],
    grace: Duration,
) -> std::io::Result<Vec<(PathBuf, String)>> {
    let describe = |dir: &Path| {
        let summary = match Summary::read(dir) {
            Ok(summary) => summary?,
            Err(error) => {
                return Some(format!(
                    "has metadata of a replaced cluster in {}, whose summary cannot be read ({error})",
                    dir.display()
                ));
            }
        };
        let Comparison::Diverged(divergence) = summary.compare(dir, ancestors) else { return None };
        let until = summary.left_at.checked_add(grace).unwrap_or(summary.left_at);
        let blobs = match until.duration_since(SystemTime::now()) {
            // RFC 3339 cannot represent years after 9999.
            Ok(left) if left > Duration::from_secs(100 * 365 * 24 * 3600) => {
                "are kept for gc.grace".to_owned()
            }
            Ok(_) => format!("are kept until {}", humantime::format_rfc3339_seconds(until)),
            Err(_) => format!(
                "were kept until {}, and may be deleted by now",
                humantime::format_rfc3339_seconds(until)
            ),
        };
        Some(format!(
            "came from the cluster {} with {} later log entries that this cluster lacks; they are in {}, and their blobs {blobs}",
            summary.history.cluster,
            divergence.entries,
            dir.display()
        ))
    };
    Ok(previous::list(data_dir)?
        .into_iter()
        .filter_map(|dir| describe(&dir).map(|text| (dir, text)))
        .collect())
}
