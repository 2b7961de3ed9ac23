//! A node's first start, in which it creates its cluster directory from the Secret.
//!
//! Later starts do not need the API. While it waits, the node serves health checks that report what it is
//! waiting for. Otherwise Kubernetes would keep restarting it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::routing::get;
use axum::{Json, Router};
use http::StatusCode;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::sleep;
use trow_cluster::directory::{self, ClusterFiles};

use super::ClusterSecret;
use super::failure_log::FailureLog;

/// The delay between attempts.
const RETRY: Duration = Duration::from_secs(1);

/// Creates the cluster directory at `dir` if it does not exist. Waits for the API indefinitely, and meanwhile
/// serves health checks on `ops`.
///
/// # Errors
/// Fails if the directory cannot be written or the port is in use.
pub async fn ensure_cluster_dir(secret: &ClusterSecret, dir: &Path, ops: SocketAddr) -> anyhow::Result<()> {
    if dir.join("ca.crt").exists() {
        return Ok(());
    }
    let files = match secret.read_or_create_files().await {
        Ok(files) => files,
        Err(why) => wait_for_files(secret, why, ops).await?,
    };
    directory::write_new(dir, &files).context("keep a copy of the cluster's Secret")?;
    Ok(())
}

async fn wait_for_files(
    secret: &ClusterSecret,
    why: String,
    ops: SocketAddr,
) -> anyhow::Result<ClusterFiles> {
    let listener = TcpListener::bind(ops).await.with_context(|| format!("ops.listen: listen on {ops}"))?;
    let waits_for = Arc::new(Mutex::new(why.clone()));
    let shown = Arc::clone(&waits_for);
    let files = async {
        let mut trouble = FailureLog::default();
        let mut last = Err(why);
        loop {
            trouble.record("get the cluster's keys from its Secret", &last);
            match last {
                Ok(files) => return files,
                Err(why) => *waits_for.lock() = why,
            }
            sleep(RETRY).await;
            last = secret.read_or_create_files().await;
        }
    };
    tokio::select! {
        files = files => Ok(files),
        ended = async { axum::serve(listener, health(shown)).await } => {
            ended.context("serve health checks")?;
            anyhow::bail!("the ops listener stopped")
        }
    }
}

/// Returns a router that responds like the ops listener, omitting details that are not known yet.
fn health(waits_for: Arc<Mutex<String>>) -> Router {
    let readyz = move || {
        let why = waits_for.lock().clone();
        let reason = format!("starting: waiting for the cluster directory: {why}");
        async move {
            (StatusCode::SERVICE_UNAVAILABLE, Json(serde_json::json!({ "ready": false, "reason": reason })))
        }
    };
    Router::new().route("/healthz", get(async || "ok\n")).route("/readyz", get(readyz))
}
