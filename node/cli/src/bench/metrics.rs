//! Scrapes counters from a node's ops listener.

use http::{Method, StatusCode};
use serde::Serialize;

use super::address::Address;
use super::connection::{Call, Connection};
use super::error::BenchError;

/// The counters of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counters {
    /// The number of fsyncs of the Raft log.
    pub(super) fsyncs: f64,
    /// Seconds spent applying entries.
    pub(super) apply_seconds: f64,
    /// Entries that were applied.
    pub(super) applied: f64,
    /// The bytes of the blobs on its disk.
    pub(super) blob_bytes: f64,
    /// Whether `blob_bytes` is still an estimate, as it is shortly after startup.
    pub(super) counting: bool,
}

/// The cost of the operations on one node.
#[derive(Clone, Debug, Serialize)]
pub struct NodeCost {
    /// The address of its ops listener.
    pub ops: String,
    /// Raft log fsyncs per operation.
    pub fsyncs_per_operation: f64,
    /// Microseconds to apply an entry; null when none was applied.
    pub apply_us_per_entry: Option<f64>,
}

impl Counters {
    /// Scrapes the counters from these ops listeners.
    pub(super) async fn read(ops: &[Address]) -> Result<Vec<Counters>, BenchError> {
        let mut all = Vec::with_capacity(ops.len());
        for address in ops {
            all.push(read(address).await?);
        }
        Ok(all)
    }

    /// Adds the difference between `before` and `after`.
    pub(super) fn add(&mut self, before: &Counters, after: &Counters) {
        self.fsyncs += after.fsyncs - before.fsyncs;
        self.apply_seconds += after.apply_seconds - before.apply_seconds;
        self.applied += after.applied - before.applied;
    }

    /// Returns the average cost per operation.
    pub(super) fn cost(&self, ops: &Address, operations: u64) -> NodeCost {
        NodeCost {
            ops: ops.url(),
            fsyncs_per_operation: self.fsyncs / (operations.max(1) as f64),
            apply_us_per_entry: (self.applied > 0.0).then(|| self.apply_seconds * 1e6 / self.applied),
        }
    }
}

async fn read(address: &Address) -> Result<Counters, BenchError> {
    let failed = |why: String| BenchError::Prepare { url: address.url(), what: "read its metrics", why };
    let mut connection = Connection::open_anonymous(address).await?;
    let reply = connection.fetch(Call::new(Method::GET, "/metrics")).await;
    let reply = reply.map_err(|error| failed(error.to_string()))?;
    if reply.status != StatusCode::OK {
        return Err(failed(reply.status.to_string()));
    }
    parse(&String::from_utf8_lossy(&reply.body))
        .ok_or_else(|| failed("not the metrics of a Trow node".to_owned()))
}

fn parse(text: &str) -> Option<Counters> {
    let number = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        value.trim().parse::<f64>().ok()
    };
    Some(Counters {
        fsyncs: number("trow_raft_log_fsyncs_total")?,
        apply_seconds: number("trow_raft_apply_seconds_total")?,
        applied: number("trow_raft_applied_entries_total")?,
        blob_bytes: number(r#"trow_disk_bytes{kind="blobs"}"#)?,
        counting: number("trow_uncounted_partitions").is_some_and(|uncounted| uncounted > 0.0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_found_among_others() {
        let text = "# TYPE trow_raft_log_fsyncs counter\ntrow_raft_log_fsyncs_total 12\n\
                    trow_raft_apply_seconds_total 0.5\ntrow_raft_applied_entries_total 1000\nother 1\n\
                    trow_disk_bytes{kind=\"free\"} 9\ntrow_disk_bytes{kind=\"blobs\"} 7\n";
        let found = parse(text).unwrap();
        assert_eq!(
            found,
            Counters { fsyncs: 12.0, apply_seconds: 0.5, applied: 1000.0, blob_bytes: 7.0, counting: false }
        );
        assert_eq!(parse("go_goroutines 8\n"), None);
    }
}
