//! The workloads that run during a disruption, none of which may see an error.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Release, Reviews, SlowLayers};
use crate::audit;
use crate::check::Expect;
use crate::load::Acked;
use crate::mixed::{Mixed, PushLimit};
use crate::report::check_history;
use crate::wait::until;

/// The number of concurrent clients that push and pull.
const CLIENTS: usize = 4;
/// The number of 64 MiB blobs that they push.
const BIG: usize = 2;
/// Without a limit, the clients write more than 1 GiB a minute, and a test can take 40 minutes.
const PUSH_LIMIT: PushLimit = PushLimit { burst: 512 << 20, per_second: 1 << 20 };
/// The number of clients that create Pods.
const PEOPLE: usize = 2;
/// A policy that allows [`ALLOWED`] and denies [`DENIED`].
const POLICY: &str = "version: 1\ndefault: allow\ndeny: [{ image: docker.io/library/evil }]\n";
const ALLOWED: &str = "busybox:local";
const DENIED: &str = "evil:1";

/// Registry clients of the Service, and clients that create Pods.
#[derive(Debug)]
pub struct Workloads {
    trow: Release,
    clients: Mixed,
    people: Option<Reviews>,
    lines: Option<SlowLayers>,
}

impl Workloads {
    /// Starts the clients that push and pull.
    pub async fn begin(trow: &Release) -> Result<Self> {
        let clients = Mixed::start(CLIENTS, [trow.target().await?], BIG).with_push_limit(PUSH_LIMIT);
        Ok(Workloads { trow: trow.clone(), clients, people: None, lines: None })
    }

    /// Adds slow clients, which take `each` to transfer a layer.
    pub async fn with_slow_layers(mut self, each: Duration) -> Result<Self> {
        self.lines = Some(SlowLayers::start(&self.trow.client().await?, 2, each));
        Ok(self)
    }

    /// Sets a policy, and adds clients that create Pods with allowed and denied images.
    ///
    /// # Errors
    /// The policy is not enforced within 30 s.
    pub async fn with_reviews(mut self) -> Result<Self> {
        self.trow.set_policy(POLICY).await?;
        let kubernetes = self.trow.kubernetes();
        let denied = async || Ok(!kubernetes.is_admitted(DENIED).await?);
        until("Kubernetes asks Trow about images", Duration::from_secs(30), denied).await?;
        self.people = Some(Reviews::start(kubernetes, PEOPLE, ALLOWED, DENIED));
        Ok(self)
    }

    /// Summarizes the registry clients' operations and failures so far.
    pub fn summary(&self) -> String {
        let shared = &self.clients.shared;
        let last = shared.last_failure().map_or_else(String::new, |last| format!(", the last one: {last}"));
        format!("{} operations, {} failed{last}", shared.done(), shared.failures())
    }

    /// Stops all clients, logs their results, and verifies the acknowledged content through every node. Returns that
    /// content.
    ///
    /// # Errors
    /// An operation failed, or content was lost.
    pub async fn end(self) -> Result<Vec<Acked>> {
        let (kubernetes, trow) = (self.trow.kubernetes(), &self.trow);
        let (shared, tally) = self.clients.stop().await;
        kubernetes.log_step(format_args!("clients: {tally}"));
        let mut failed = tally.failures.len() + usize::try_from(tally.refused)?;
        if let Some(lines) = self.lines {
            let slow = lines.stop().await?;
            kubernetes.log_step(format_args!(
                "slow layers: {} pushed, {} pulled, {} failed {:?}",
                slow.pushed,
                slow.pulled,
                slow.failed.len(),
                slow.failed
            ));
            ensure!(slow.pushed > 0 && slow.pulled > 0, "no slow layer arrived");
            failed += slow.failed.len();
        }
        if let Some(people) = self.people {
            let seen = people.stop().await?;
            let wrong = &seen.wrong[..seen.wrong.len().min(20)];
            kubernetes.log_step(format_args!(
                "reviews: {} right, {} not {wrong:?}, the longest took {:.2?}",
                seen.right,
                seen.wrong.len(),
                seen.longest
            ));
            ensure!(seen.right > 0, "no Pod was reviewed");
            failed += seen.wrong.len();
        }
        ensure!(failed == 0, "{failed} operations or reviews failed");
        let expect = Expect { no_failed_reads: true, faults: 0, acknowledged: 5 };
        check_history(kubernetes.test_name(), &shared.history, expect)?;
        let (nodes, acked) = (trow.nodes().await?, shared.acked());
        audit::everything(&nodes, &acked).await.context("read all back")?;
        audit::tags(&nodes, &shared.history.events()).await?;
        kubernetes.log_step(format_args!(
            "all {} that was acknowledged is there through {} nodes",
            acked.len(),
            nodes.len()
        ));
        Ok(acked)
    }
}
