//! Fault injection rules, and the requests that they match.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::sync::watch;
use tokio::time::Instant;

use super::request_log::{Kind, LoggedRequest};

/// Blocks requests until the test releases it.
#[derive(Clone, Debug)]
pub struct Hold {
    released: Arc<watch::Sender<bool>>,
    waiting: Arc<AtomicUsize>,
}

impl Default for Hold {
    fn default() -> Self {
        Hold { released: Arc::new(watch::Sender::new(false)), waiting: Arc::default() }
    }
}

impl Hold {
    /// Releases all current and future requests.
    pub fn release(&self) {
        self.released.send_replace(true);
    }

    /// Waits up to `limit` until `count` requests are blocked.
    pub async fn reached(&self, count: usize, limit: Duration) -> Result<()> {
        let until = Instant::now() + limit;
        loop {
            let waiting = self.waiting.load(Ordering::Relaxed);
            if waiting >= count {
                return Ok(());
            }
            ensure!(Instant::now() < until, "{waiting} requests are held after {limit:?}, not {count}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(super) async fn wait(&self) {
        let mut released = self.released.subscribe();
        self.waiting.fetch_add(1, Ordering::Relaxed);
        // The sender lives as long as this does.
        let _ = released.wait_for(|released| *released).await;
    }
}

/// The effect of a rule.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Responds with an error of this status instead of the content.
    Response(u16),
    /// Adds or replaces a response header.
    Header(&'static str, String),
    /// Removes a response header.
    RemoveHeader(&'static str),
    /// Redirects (307): `{path}` stands for path and query.
    Redirect(String),
    /// Delays the response by this duration.
    Delayed(Duration),
    /// Responds only once released.
    Unresponsive(Hold),
    /// Sends this many bytes of the body, and the rest once released.
    StallAfter(u64, Hold),
    /// Breaks the connection after this many bytes of the body.
    Truncate(u64),
    /// Inverts every byte from this offset on.
    CorruptFrom(u64),
    /// Waits this long before each 64 KiB.
    Slow(Duration),
    /// Ignores `Range` and sends the whole blob.
    NoRange,
    /// Omits this entry from the catalog or a tag list.
    Omit(String),
}

/// An effect, and the requests that it applies to.
#[derive(Clone, Debug)]
pub struct Rule {
    method: Option<&'static str>,
    kind: Option<Kind>,
    part: String,
    skipped: Arc<AtomicU64>,
    left: Arc<AtomicU64>,
    pub(super) effect: Effect,
}

impl Rule {
    /// Creates a rule that applies an effect to every request.
    pub fn new(effect: Effect) -> Self {
        Rule {
            method: None,
            kind: None,
            part: String::new(),
            skipped: Arc::default(),
            left: Arc::new(AtomicU64::new(u64::MAX)),
            effect,
        }
    }

    /// Restricts the rule to this method.
    pub fn method(mut self, method: &'static str) -> Self {
        self.method = Some(method);
        self
    }

    /// Restricts the rule to this kind of request.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.kind = Some(kind);
        self
    }

    /// Restricts the rule to requests whose path and query contain `part`.
    pub fn path(mut self, part: impl Into<String>) -> Self {
        self.part = part.into();
        self
    }

    /// Restricts the rule to the first `times` matching requests.
    pub fn times(self, times: u64) -> Self {
        self.left.store(times, Ordering::Relaxed);
        self
    }

    /// Exempts the first `times` matching requests.
    pub fn after(self, times: u64) -> Self {
        self.skipped.store(times, Ordering::Relaxed);
        self
    }

    /// Whether the rule applies to this request. A match uses up one of its remaining applications.
    pub(super) fn takes(&self, seen: &LoggedRequest) -> bool {
        let fits = self.method.is_none_or(|method| seen.method == method)
            && self.kind.is_none_or(|kind| seen.kind == kind)
            && seen.target.contains(&self.part);
        let spent = |left: u64| left.checked_sub(1);
        fits && self.skipped.try_update(Ordering::Relaxed, Ordering::Relaxed, spent).is_err()
            && self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, spent).is_ok()
    }
}
