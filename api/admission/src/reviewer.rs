//! Selects the policy for a review, evaluates the review, and records the result.
//!
//! **Invariant:** no review is denied in a namespace where this node's last known policy is not enforced.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use trow_api_oci::audit::{AuditSink, RequestEvent, RequestKind};
use trow_api_policy::image_policy::{Decision, Mode, Mutate, Scope};
use trow_api_spec::{Error, Problem};
use trow_raft_state::StateError;

use crate::admitted::{AdmissionRecorder, AdmittedImage};
use crate::current_policy::{ActivePolicy, CurrentPolicy, PolicyError, PolicySnapshot};
use crate::decisions::{self, PendingReview, truncate_for_log};
use crate::evaluator::{ImageEvaluator, ReviewContext};
use crate::metrics::AdmissionMetrics;
use crate::mutate;
use crate::response::AdmissionResponse;
use crate::seen::SeenImages;
use crate::signature::Purpose;

/// Maximum number of evaluations of a review, if the policy keeps changing during evaluation.
const ATTEMPTS_MAX: usize = 3;
const STALE_WARNING: &str =
    "this Trow node has no quorum, and used its last known image policy, which may be stale";
const NO_STATE: &str = "this Trow node has not joined its cluster yet, so it has no image policy: try again";

/// What a mutating webhook changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mutation {
    /// It pins the images whose content the policy checks.
    Pin,
    /// It also applies the policy's `mutate` section.
    Full,
}

/// Responds to parsed reviews.
pub(super) struct Reviewer {
    pub(super) policy: Arc<CurrentPolicy>,
    pub(super) evaluator: ImageEvaluator,
    pub(super) metrics: AdmissionMetrics,
    pub(super) audit_log: Arc<dyn AuditSink>,
    pub(super) seen: SeenImages,
    pub(super) admissions: AdmissionRecorder,
}

impl Reviewer {
    /// Responds to a review of the validating webhook.
    pub(super) async fn validate(&self, review: &PendingReview<'_>) -> Result<AdmissionResponse, Error> {
        let images = review.images.iter().map(|named| named.image.as_str());
        self.seen.record(review.request.namespace(), images, Instant::now());
        let until = Instant::now() + review.lookup_timeout;
        let why = match self.validate_by_current_policy(review, until).await {
            Ok(response) => return Ok(response),
            Err(error) => unusable(error)?,
        };
        self.metrics.record_decision("deny", "noQuorum".to_owned());
        let (uid, user) = (review.uid, truncate_for_log(&review.request.user_info.username));
        let namespace = truncate_for_log(review.request.namespace());
        tracing::warn!(
            target: "trow_api::admission",
            uid, user, namespace, why,
            "denied admission review without evaluating it"
        );
        decisions::audit_unevaluated(&*self.audit_log, review, &why);
        Ok(AdmissionResponse::deny(why))
    }

    /// Responds to a review of the mutating webhook. Without a usable policy, the Pod is left unchanged.
    pub(super) async fn mutate(
        &self,
        review: &PendingReview<'_>,
        mutation: Mutation,
    ) -> Result<AdmissionResponse, Error> {
        let until = Instant::now() + review.lookup_timeout;
        let snapshot = match self.policy.snapshot(until).await {
            Ok(snapshot) => snapshot,
            Err(error) => return unusable(error).map(|_| AdmissionResponse::default()),
        };
        for active in snapshot.possible().filter(|_| snapshot.expired.is_none()) {
            let scope = self.scope(active, review.request.namespace(), until).await;
            let other_hosts =
                self.evaluator.other_hosts(&active.policy).map_err(|cause| Error::internal(&cause))?;
            let admitted = Mutex::default();
            let context = context(review, active, &scope, &other_hosts, &admitted, until);
            let section =
                if mutation == Mutation::Full { active.policy.mutate() } else { &Mutate::default() };
            let response =
                mutate::patch(&self.evaluator, context, section, review.request, review.images).await;
            if !response.patch.is_empty() {
                return Ok(response);
            }
        }
        Ok(AdmissionResponse::default())
    }

    /// Responds to a review that cannot be evaluated for the reason `why`. It is admitted only if a policy is set
    /// that is not enforced in its namespace.
    pub(super) async fn malformed(
        &self,
        uid: &str,
        namespace: Option<&str>,
        why: &str,
        lookup_timeout: Duration,
    ) -> Result<AdmissionResponse, Error> {
        let until = Instant::now() + lookup_timeout;
        let is_enforced = match (self.policy.snapshot(until).await, namespace) {
            (Err(error), _) => unusable(error).map(|_| true)?,
            (Ok(snapshot), _) if snapshot.possible().all(|active| active.revision.is_none()) => true,
            (Ok(snapshot), Some(namespace)) => self.may_enforce(&snapshot, namespace, until).await,
            (Ok(snapshot), None) => snapshot.possible().any(|active| active.policy.is_enforcing()),
        };
        let logged = truncate_for_log(why);
        if !is_enforced {
            tracing::info!(target: "trow_api::admission", uid, why = logged, "admitted malformed admission review");
            let warnings = vec![format!("not evaluated because the admission review is malformed: {why}")];
            return Ok(AdmissionResponse { warnings, ..AdmissionResponse::default() });
        }
        tracing::info!(target: "trow_api::admission", uid, why = logged, "denied malformed admission review");
        let why = format!("request denied because the admission review is malformed: {why}");
        let event = RequestEvent::new(RequestKind::AdmissionDenied);
        self.audit_log.record(&RequestEvent { reason: Some(&why), ..event });
        Ok(AdmissionResponse::deny(why))
    }

    /// Evaluates the images against the current policy, and retries if the policy changes during fact lookups. Even
    /// the last attempt uses a policy that was active at some point after the review arrived.
    async fn validate_by_current_policy(
        &self,
        review: &PendingReview<'_>,
        until: Instant,
    ) -> Result<AdmissionResponse, PolicyError> {
        let (namespace, mut attempts) = (review.request.namespace(), 1);
        loop {
            let snapshot = self.policy.snapshot(until).await?;
            if let Some(why) = &snapshot.expired
                && self.may_enforce(&snapshot, namespace, until).await
            {
                return Err(PolicyError::Unusable(why.clone()));
            }
            // Each policy that may be in force must admit the object.
            let (mut active, mut decisions, mut admitted) = (&snapshot.active, Vec::new(), Vec::new());
            for possible in snapshot.possible() {
                if decisions.iter().all(Decision::is_admitted) {
                    active = possible;
                    (decisions, admitted) = self.decide(review, active, until).await?;
                }
            }
            if self.policy.is_still_current(&snapshot)? || attempts == ATTEMPTS_MAX {
                if !review.request.is_dry_run() && decisions.iter().all(Decision::is_admitted) {
                    self.admissions.record(&self.evaluator.sources, namespace, admitted);
                }
                let mut response = self.respond(review, active, &decisions);
                // `mode: audit` shows nothing to the user.
                if snapshot.lacks_quorum && decisions.iter().any(|decision| decision.mode != Mode::Audit) {
                    response.warnings.insert(0, STALE_WARNING.to_owned());
                }
                return Ok(response);
            }
            attempts += 1;
        }
    }

    async fn may_enforce(&self, snapshot: &PolicySnapshot, namespace: &str, until: Instant) -> bool {
        for active in snapshot.possible() {
            if self.scope(active, namespace, until).await.may_enforce() {
                return true;
            }
        }
        false
    }

    async fn scope<'p>(&self, active: &'p ActivePolicy, namespace: &str, until: Instant) -> Scope<'p> {
        let labels = self.evaluator.sources.labels(&active.policy, namespace, until.into()).await;
        active.policy.scope(namespace, &labels)
    }

    async fn decide(
        &self,
        review: &PendingReview<'_>,
        active: &ActivePolicy,
        until: Instant,
    ) -> Result<(Vec<Decision>, Vec<AdmittedImage>), StateError> {
        let scope = &self.scope(active, review.request.namespace(), until).await;
        let (other_hosts, admitted) = (self.evaluator.other_hosts(&active.policy)?, Mutex::default());
        let context = context(review, active, scope, &other_hosts, &admitted, until);
        let decisions = self.evaluator.decide(context, review.images).await;
        Ok((decisions, admitted.into_inner()))
    }

    fn respond(
        &self,
        review: &PendingReview<'_>,
        active: &ActivePolicy,
        decisions: &[Decision],
    ) -> AdmissionResponse {
        decisions::record(&self.metrics, review, active, decisions);
        decisions::audit(&*self.audit_log, review, active, decisions);
        decisions::build_response(active, review.images, decisions)
    }
}

/// Returns why the policy is unusable. Any other error fails the request, so that the API server may try another node.
fn unusable(error: PolicyError) -> Result<String, Error> {
    match error {
        PolicyError::Unusable(why) => Ok(why),
        PolicyError::NoState => Err(Error::new(Problem::Unavailable, NO_STATE)),
        PolicyError::State(cause) => Err(Error::internal(&cause)),
    }
}

fn context<'a>(
    review: &PendingReview<'a>,
    active: &'a ActivePolicy,
    scope: &'a Scope<'a>,
    other_hosts: &'a [String],
    admitted: &'a Mutex<Vec<AdmittedImage>>,
    until: Instant,
) -> ReviewContext<'a> {
    ReviewContext {
        active,
        scope,
        other_hosts,
        namespace: review.request.namespace(),
        object: review.object,
        admitted,
        purpose: if review.request.is_dry_run() { Purpose::DryRun } else { Purpose::Run },
        user: &review.request.user_info.username,
        deadline: until.into(),
    }
}
