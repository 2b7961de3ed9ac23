//! Replication rules, which copy images from and to other registries.
//!
//! The leader runs each rule (`worker`). A pass queues a listing of each repository (`pass`), a listing queues the
//! references that differ, and `copy` handles each of those. The queue is in the metadata store, so the next leader
//! continues it. During a migration, every node serves what is not copied yet from the source (`relay`). A
//! `secondary` rule and a rule that does a `push` have their own passes and copies.
//!
//! - **Invariant:** only a secondary deletes content that was not purged, and content is stored only if its digest matches.
//! - **Invariant:** a tag is set only after its image and its attachments are stored.
//! - **Invariant:** a 404 of the source is no proof. It neither drops a queued item nor forgets a local deletion.

mod blob;
mod context;
mod copy;
mod deletion;
mod dismiss;
mod error;
mod finished;
mod metrics;
mod ownership;
mod pass;
mod policy_change;
mod push;
mod relay;
mod repository;
mod requests;
mod rule;
mod secondary;
mod status;
mod verify;
mod warnings;
mod worker;

use std::sync::Arc;

use futures::Stream;
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;
use trow_api_admin::types::replication::VerifyEvent;
use trow_api_oci::migration::{Migrations, Progress, Rules, Source};
use trow_api_policy::replication::{Mode, ReplicationPolicy};
use trow_cache::upstream::EgressProblem;
use trow_raft_state::StateError;
use trow_raft_types::{Reference, Rejection, RepoName};

use context::Context;
pub use context::{DiskSpace, ReplicationParts};
pub use error::{CopyError, RequestError};
pub use finished::{remember_finished, restarted_rules};
pub use secondary::{Effect, Primary, SharedDifference, SharedState};
pub use status::status;

/// A node's part in replication. Cheap to clone.
#[derive(Clone)]
pub struct Replication(Arc<Context>);

impl Replication {
    /// Creates the clients for the remotes. Sends no request.
    pub fn new(parts: ReplicationParts) -> Replication {
        Replication(Arc::new(Context::new(parts)))
    }

    /// Runs the rules whenever this node is the leader, and reloads the remotes' files, until `closing`.
    pub async fn run(self, shared: Arc<dyn SharedState>, closing: CancellationToken) {
        let clients = self.0.remotes.values().flat_map(|remote| [&remote.background, &remote.relay]);
        let reloads =
            futures::future::join_all(clients.map(|client| client.clone().reload_on_change(closing.clone())));
        tokio::join!(reloads, closing.run_until_cancelled(worker::supervise(self.0.clone(), shared)));
    }

    /// Returns the lookup through which pulls, pushes and admission reach the sources of migrations.
    pub fn migrations(&self) -> Migrations {
        Migrations::new(self.clone())
    }

    /// Returns the name of each remote that this node recently could not reach, with the failure.
    pub fn unreachable_remotes(&self) -> Vec<(String, EgressProblem)> {
        let mut unreachable = Vec::new();
        for (name, remote) in &self.0.remotes {
            let problem =
                remote.background.connection_problem().or_else(|| remote.relay.connection_problem());
            unreachable.extend(problem.map(|problem| (name.clone(), problem)));
        }
        unreachable
    }

    /// Registers the metrics `trow_replication_…`.
    pub fn register(&self, registry: &mut Registry) {
        metrics::register(&self.0, registry);
    }

    /// Compares the source of a rule with this registry. The rule is taken from `policy` if there is one.
    ///
    /// # Errors
    /// Fails if the rule or its remote does not exist, or there is no quorum.
    pub async fn verify(
        &self,
        rule: &str,
        policy: Option<ReplicationPolicy>,
        shared: Arc<dyn SharedState>,
    ) -> Result<impl Stream<Item = VerifyEvent> + use<>, RequestError> {
        Ok(verify::start(self.rule_to_verify(rule, policy).await?, shared))
    }
}

impl Rules for Replication {
    fn source(&self, repo: &RepoName) -> Result<Option<Arc<dyn Source>>, StateError> {
        Ok(relay::Relay::of(&self.0, repo)?.map(|relay| Arc::new(relay) as _))
    }

    fn progress(&self) -> Result<Option<Progress>, StateError> {
        let (view, mut worst) = (self.0.metadata.local(), None);
        for rule in self.0.policy(&view)?.1.rules.iter().filter(|rule| rule.mode == Mode::Migrate) {
            let Some(row) = view.rule(&rule.name)?.filter(|row| !row.is_finished) else { continue };
            let has_arrived = row.caught_up_at > 0 && row.waiting + row.failed + row.failed_listings == 0;
            worst = worst.max(Some(if has_arrived { Progress::CaughtUp } else { Progress::Incomplete }));
        }
        Ok(worst)
    }

    fn secondary_rejection(&self) -> Result<Option<Rejection>, StateError> {
        Ok(self.0.metadata.local().secondary_rule()?.map(|(_, rule)| {
            let host = self.0.remotes.get(rule.remote()).map(|remote| format!(" ({})", remote.settings.host));
            Rejection::Secondary { primary: format!("{}{}", rule.remote(), host.unwrap_or_default()) }
        }))
    }

    fn prepare_deletion<'a>(
        &'a self,
        repo: &'a RepoName,
        reference: Option<&'a Reference>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(deletion::prepare(&self.0, repo, reference))
    }
}
