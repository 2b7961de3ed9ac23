//! Finds out whether an upstream serves a manifest without the configured credentials.
//!
//! If it serves one only with them, the repository has become private, and all of its manifests lose their
//! [public marks](super::public). A timeout, a rate limit or a server error changes no mark.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quick_cache::sync::Cache;
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, Reference, RepoName};

use super::public::PublicContent;
use super::refresh::response_cache::Clock;
use super::single_flight::{Flight, SingleFlight};
use crate::upstream::{Registries, UpstreamError};

/// How long a result is reused. containerd starts each pull of a private image with an anonymous request.
const TTL: Duration = Duration::from_secs(10);
/// The number of results that are kept.
const RESULTS_MAX: usize = 16 << 10;

type Key = (RepoName, Reference);

/// The digest that the upstream serves anonymously, or its error.
pub type CheckResult = Result<Digest, UpstreamError>;

/// Checks manifests. Concurrent callers share one request.
pub struct AnonymousChecks {
    registries: Registries,
    state: ClusterState,
    public: PublicContent,
    clock: Clock,
    results: Cache<Key, (Instant, CheckResult)>,
    in_flight: SingleFlight<Key, CheckResult>,
}

impl AnonymousChecks {
    /// Creates a checker without any results.
    pub fn new(
        registries: Registries,
        state: ClusterState,
        public: PublicContent,
        clock: Clock,
    ) -> AnonymousChecks {
        let (results, in_flight) = (Cache::new(RESULTS_MAX), SingleFlight::default());
        AnonymousChecks { registries, state, public, clock, results, in_flight }
    }

    /// Joins the running check, or starts one. Must be called within a Tokio runtime.
    pub fn check(self: &Arc<Self>, name: &UpstreamName, reference: &Reference) -> Flight<CheckResult> {
        let (this, name, key) =
            (Arc::clone(self), name.clone(), (name.as_stored().clone(), reference.clone()));
        self.in_flight.join(key.clone(), move || async move {
            let is_recent = |(at, _): &(Instant, _)| (this.clock)().saturating_duration_since(*at) < TTL;
            match this.results.get(&key).filter(is_recent) {
                Some((_, result)) => result,
                None => this.check_now(&name, key).await,
            }
        })
    }

    async fn check_now(&self, name: &UpstreamName, (repo, reference): Key) -> CheckResult {
        let result = self.registries.anonymous().served_digest(name, &reference).await;
        let now = (self.clock)();
        match &result {
            Ok(digest) => {
                self.results.insert((repo.clone(), Reference::Digest(*digest)), (now, result.clone()))
            }
            Err(error) if error.is_rejection() || *error == UpstreamError::NotFound => {
                self.handle_denial(name, &reference).await;
            }
            Err(_) => {}
        }
        self.results.insert((repo, reference), (now, result.clone()));
        result
    }

    async fn handle_denial(&self, name: &UpstreamName, reference: &Reference) {
        // Registries also deny manifests that do not exist, and any client can ask for one.
        if !self.public.has_marks(name) || self.registries.served_digest(name, reference).await.is_err() {
            return;
        }
        // An earlier result must not mark a manifest again.
        self.results.clear();
        match self.state.propose(SYSTEM, Command::MakeCachedPrivate { repo: name.as_stored().clone() }).await
        {
            Ok(_) => {
                tracing::info!(repo = %name, "upstream repository requires a login, its cached images are now private")
            }
            Err(error) => tracing::warn!(repo = %name, %error, "failed to make cached repository private"),
        }
    }
}
