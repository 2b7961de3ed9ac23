//! A load generator with concurrent clients, each on its own connection.
//!
//! Every operation has a unique number. A failed operation is counted, and retried only if the load allows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::connection::Connection;
use super::target::Target;
use super::work::Work;

/// A client stops after this many errors.
const ERRORS_MAX: u64 = 20;
/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A workload for concurrent clients.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) target: Target,
    pub(super) work: Arc<Work>,
    pub(super) clients: usize,
    /// The number of the next operation.
    pub(super) numbers: Arc<AtomicU64>,
    /// The exclusive upper bound of operation numbers.
    pub(super) limit: u64,
    /// No operation starts after this duration.
    pub(super) time: Duration,
    /// The maximum number of retries per operation.
    pub(super) retries: u32,
}

/// The result of a load.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The time from the start of the first operation to the end of the last.
    pub(super) elapsed: Duration,
    /// The latency of each successful operation, in microseconds.
    pub(super) latencies: Vec<u32>,
    pub(super) errors: u64,
    pub(super) first_error: Option<String>,
}

impl Round {
    /// Returns the number of successful operations.
    pub(super) fn operations(&self) -> u64 {
        self.latencies.len() as u64
    }

    /// Returns the successful operations per second.
    pub(super) fn rate(&self) -> f64 {
        self.operations() as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    fn failed(&mut self, why: String) {
        self.errors += 1;
        self.first_error.get_or_insert(why);
    }

    fn add(&mut self, mut other: Round) {
        self.elapsed = self.elapsed.max(other.elapsed);
        self.latencies.append(&mut other.latencies);
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

impl Load {
    /// Runs all clients to completion.
    pub(super) async fn run(self) -> Round {
        let ready = Arc::new(tokio::sync::Barrier::new(self.clients));
        let mut clients = JoinSet::new();
        for client in 0..self.clients {
            clients.spawn(self.clone().client(client, ready.clone()));
        }
        let mut all = Round::default();
        while let Some(done) = clients.join_next().await {
            match done {
                Ok(round) => all.add(round),
                Err(error) => all.failed(format!("a client failed: {error}")),
            }
        }
        all
    }

    /// Runs one client, which starts once all clients have connected.
    async fn client(self, client: usize, ready: Arc<tokio::sync::Barrier>) -> Round {
        let mut round = Round::default();
        let mut connection = self.target.connect(client).await.map_err(|error| error.to_string());
        ready.wait().await;
        let begin = Instant::now();
        while begin.elapsed() < self.time && round.errors < ERRORS_MAX {
            let number = self.numbers.fetch_add(1, Ordering::Relaxed);
            if number >= self.limit {
                break;
            }
            let mut left = self.retries;
            loop {
                let at = Instant::now();
                let done = match &mut connection {
                    Ok(connection) => self.work.run(connection, number).await,
                    Err(why) => Err(why.clone()),
                };
                let Err(why) = done else {
                    round.latencies.push(u32::try_from(at.elapsed().as_micros()).unwrap_or(u32::MAX));
                    break;
                };
                // After a failure, a stale response may still be on the connection.
                connection = self.reconnect(client).await;
                if left == 0 {
                    round.failed(why);
                    break;
                }
                left -= 1;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        round.elapsed = begin.elapsed();
        round
    }

    async fn reconnect(&self, client: usize) -> Result<Connection, String> {
        self.target.connect(client).await.map_err(|error| error.to_string())
    }
}
