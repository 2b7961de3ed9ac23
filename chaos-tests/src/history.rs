//! The operations of clients and their results, in the order in which one harness process recorded them.
//!
//! Each event is a line of JSON. An operation is an `invoke` and at most one completion by the same `proc`. A write
//! that timed out, was reset or got 5xx completes as `info`: it may take effect then, later or never. A `proc` does
//! nothing after an `info`.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::Result;
use serde::{Deserialize, Serialize};

/// An operation's invocation or outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The request was sent.
    Invoke,
    /// The operation succeeded.
    Ok,
    /// The operation failed and had no effect.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Op {
    /// Push a blob.
    PushBlob,
    /// Read a whole blob.
    PullBlob,
    /// Push a manifest under a tag.
    PutTag,
    /// Read a tag.
    GetTag,
    /// Read a manifest by digest.
    GetManifest,
    /// A fault injected into the cluster.
    Fault,
}

impl Op {
    /// All client operations.
    pub const EACH: [Op; 5] = [Op::PushBlob, Op::PullBlob, Op::PutTag, Op::GetTag, Op::GetManifest];
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Nanoseconds on the monotonic clock since the history began.
    pub t: u64,
    /// The client process.
    pub proc: u64,
    /// The node that received the request or the fault.
    pub node: String,
    /// Whether the operation started, or how it completed.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The operation.
    pub f: Op,
    /// The repository, or the name of the fault.
    pub repo: String,
    /// The tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// The digest that was pushed, or that a read returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The response's `Trow-Log-Id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_id: Option<u64>,
    /// The response's HTTP status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The OCI error code, or why the outcome is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Whether the response was marked as stale.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

impl Event {
    /// Creates an event with only the required fields.
    pub fn new(proc: u64, node: &str, kind: Kind, f: Op, repo: &str) -> Self {
        Event {
            t: 0,
            proc,
            node: node.to_owned(),
            kind,
            f,
            repo: repo.to_owned(),
            tag: None,
            digest: None,
            log_id: None,
            status: None,
            code: None,
            stale: false,
        }
    }
}

/// Records events from concurrent tasks.
#[derive(Debug)]
pub struct History {
    began: Instant,
    procs: AtomicU64,
    events: Mutex<Vec<Event>>,
}

impl Default for History {
    fn default() -> Self {
        History { began: Instant::now(), procs: AtomicU64::new(1), events: Mutex::new(Vec::new()) }
    }
}

impl History {
    /// Allocates a unique process number.
    pub fn proc(&self) -> u64 {
        self.procs.fetch_add(1, Ordering::Relaxed)
    }

    /// Records `event` with the current time.
    pub fn record(&self, mut event: Event) {
        let mut events = self.events.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        event.t = self.began.elapsed().as_nanos() as u64;
        events.push(event);
    }

    /// Records a fault injected into `node`.
    pub fn fault(&self, node: &str, what: &str) {
        self.record(Event::new(0, node, Kind::Info, Op::Fault, what));
    }

    /// Whether an operation of each kind was acknowledged.
    pub fn has_each_kind(&self) -> bool {
        !self.acknowledged_counts().contains(&0)
    }

    /// How many operations of each kind were acknowledged, in the order of [`Op::EACH`].
    pub fn acknowledged_counts(&self) -> [usize; Op::EACH.len()] {
        let events = self.events.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        Op::EACH.map(|op| events.iter().filter(|event| event.f == op && event.kind == Kind::Ok).count())
    }

    /// Returns all events so far.
    pub fn events(&self) -> Vec<Event> {
        self.events.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
    }

    /// Writes all events as lines of JSON.
    pub fn write(&self, file: &Path) -> Result<()> {
        let mut out = BufWriter::new(File::create(file)?);
        for event in self.events() {
            serde_json::to_writer(&mut out, &event)?;
            out.write_all(b"\n")?;
        }
        Ok(out.flush()?)
    }
}

/// Parses a history from lines of JSON.
pub fn parse(text: &str) -> Result<Vec<Event>> {
    text.lines().filter(|line| !line.trim().is_empty()).map(|line| Ok(serde_json::from_str(line)?)).collect()
}
