//! Slow pushes and pulls of layers, one after another.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::client::Client;
use crate::content::Content;
use crate::require;

const LEN: u64 = 24 << 20;
const REPO: &str = "slow/layers";

/// Returns a transfer time that keeps a stopping node up past Kubernetes' default grace period of 30 seconds.
pub fn slow_layer_time() -> Duration {
    Duration::from_secs(require::size(45, 120))
}

/// Transfers that repeat until they are stopped.
#[derive(Debug)]
pub struct SlowLayers {
    stop: Arc<AtomicBool>,
    lines: JoinSet<TransferResults>,
}

/// The results of the transfers.
#[derive(Clone, Debug, Default)]
pub struct TransferResults {
    /// The number of pushed layers.
    pub pushed: usize,
    /// The number of pulled layers.
    pub pulled: usize,
    /// The errors of the failed transfers.
    pub failed: Vec<String>,
}

impl SlowLayers {
    /// Starts `lines` concurrent transfers in each direction. A layer takes `each`.
    pub fn start(client: &Client, lines: usize, each: Duration) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let mut busy = JoinSet::new();
        for line in 0..2 * lines {
            let client = client.clone();
            let stop = stop.clone();
            busy.spawn(async move {
                let mut seen = TransferResults::default();
                while !stop.load(Ordering::Relaxed) {
                    // New connections for each transfer. While this client reads the end of a slow pull from its
                    // buffers, a node that shuts down sees an idle connection and closes it.
                    let client = client.clone().with_timeout(each * 2 + Duration::from_secs(60));
                    let is_push = line % 2 == 0;
                    let began = Instant::now();
                    let moved = if is_push { push(&client, each).await } else { pull(&client, each).await };
                    match moved {
                        Ok(()) if is_push => seen.pushed += 1,
                        Ok(()) => seen.pulled += 1,
                        Err(error) => {
                            let what = if is_push { "push" } else { "pull" };
                            seen.failed.push(format!("{what}, after {:.0?}: {error:#}", began.elapsed()));
                            // Back off, so that immediate failures do not cause a busy loop.
                            tokio::time::sleep(Duration::from_secs(1)).await;
                        }
                    }
                }
                seen
            });
        }
        SlowLayers { stop, lines: busy }
    }

    /// Waits for the transfers in progress, and returns the combined results.
    pub async fn stop(mut self) -> Result<TransferResults> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = TransferResults::default();
        while let Some(seen) = self.lines.join_next().await {
            let seen = seen?;
            all.pushed += seen.pushed;
            all.pulled += seen.pulled;
            all.failed.extend(seen.failed);
        }
        Ok(all)
    }
}

async fn push(client: &Client, each: Duration) -> Result<()> {
    let content = Content::random(LEN);
    let response = client.push_blob_slowly(REPO, content, &content.digest(), each).await?;
    ensure!(response.status == 201, "it is answered {response}");
    Ok(())
}

async fn pull(client: &Client, each: Duration) -> Result<()> {
    let content = Content::random(LEN);
    let digest = content.digest();
    let pushed = client.push_blob(REPO, content, &digest).await?;
    ensure!(pushed.status == 201, "the layer to pull is answered {pushed}");
    let pulled = client.pull_blob_slowly(REPO, &digest, LEN, each).await?;
    ensure!(pulled.status == 200 && pulled.digest == digest, "other bytes arrive: {pulled:?}");
    Ok(())
}
