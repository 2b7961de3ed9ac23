//! Selects the policy for a review, evaluates the review, and records the result.
//!
//! **Invariant:** no review is denied in a namespace where this node's last known policy is not enforced.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use trow_api_oci::audit::{AuditSink, RequestEvent, RequestKind};
use trow_api_policy::image_policy::{Decision, Mode, Scope};
use trow_raft_state::StateError;

use crate::admitted::{AdmissionRecorder, AdmittedImage};
use crate::current_policy::{ActivePolicy, CurrentPolicy, PolicyError};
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
    pub(super) async fn validate(&self, review: &PendingReview<'_>) -> Result<AdmissionResponse, StateError> {
        let images = review.images.iter().map(|named| named.image.as_str());
        self.seen.record(review.request.namespace(), images, Instant::now());
        let until = Instant::now() + review.lookup_timeout;
        let why = match self.validate_by_current_policy(review, until).await {
            Ok(response) => return Ok(response),
            Err(PolicyError::State(cause)) => return Err(cause),
            Err(PolicyError::Unavailable(why)) => why,
        };
        if let Some(response) = self.validate_by_unenforced_policy(review, until).await? {
            return Ok(response);
        }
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
    pub(super) async fn mutate(&self, review: &PendingReview<'_>) -> Result<AdmissionResponse, StateError> {
        let until = Instant::now() + review.lookup_timeout;
        let active = match self.policy.snapshot(until).await {
            Ok(snapshot) => snapshot.active,
            Err(PolicyError::State(cause)) => return Err(cause),
            Err(PolicyError::Unavailable(_)) => return Ok(AdmissionResponse::default()),
        };
        let scope = self.scope(&active, review.request.namespace(), until).await;
        let other_hosts = self.evaluator.other_hosts(&active.policy)?;
        let admitted = Mutex::default();
        let context = context(review, &active, &scope, &other_hosts, &admitted, until);
        let patch = mutate::patch(&self.evaluator, context, review.request, review.images).await;
        Ok(AdmissionResponse { patch, ..AdmissionResponse::default() })
    }

    /// Responds to a review that cannot be evaluated for the reason `why`. It is admitted only if a policy is set
    /// that is not enforced in its namespace.
    pub(super) async fn malformed(
        &self,
        uid: &str,
        namespace: Option<&str>,
        why: &str,
        lookup_timeout: Duration,
    ) -> AdmissionResponse {
        let until = Instant::now() + lookup_timeout;
        let mut policies = match self.policy.snapshot(until).await {
            Ok(snapshot) => vec![snapshot.active],
            Err(_) => self.policy.last_known().await,
        };
        policies.retain(|active| active.revision.is_some());
        let is_enforced = policies.is_empty()
            || match namespace {
                Some(namespace) => self.any_may_enforce(&policies, namespace, until).await,
                None => policies.iter().any(|active| active.policy.is_enforcing()),
            };
        let logged = truncate_for_log(why);
        if !is_enforced {
            tracing::info!(target: "trow_api::admission", uid, why = logged, "admitted malformed admission review");
            let warnings = vec![format!("not evaluated because the admission review is malformed: {why}")];
            return AdmissionResponse { warnings, ..AdmissionResponse::default() };
        }
        tracing::info!(target: "trow_api::admission", uid, why = logged, "denied malformed admission review");
        let why = format!("request denied because the admission review is malformed: {why}");
        let event = RequestEvent::new(RequestKind::AdmissionDenied);
        self.audit_log.record(&RequestEvent { reason: Some(&why), ..event });
        AdmissionResponse::deny(why)
    }

    /// Evaluates the images against the current policy, and retries if the policy changes during fact lookups. Even
    /// the last attempt uses a policy that was active at some point after the review arrived.
    async fn validate_by_current_policy(
        &self,
        review: &PendingReview<'_>,
        until: Instant,
    ) -> Result<AdmissionResponse, PolicyError> {
        let mut attempts = 1;
        loop {
            let snapshot = self.policy.snapshot(until).await?;
            let active = &snapshot.active;
            let scope = self.scope(active, review.request.namespace(), until).await;
            let (decisions, admitted) =
                self.decide(review, active, &scope, until).await.map_err(PolicyError::State)?;
            if self.policy.is_still_current(&snapshot)? || attempts == ATTEMPTS_MAX {
                if !review.request.is_dry_run() && decisions.iter().all(Decision::is_admitted) {
                    self.admissions.record(&self.evaluator.sources, review.request.namespace(), admitted);
                }
                return Ok(self.respond(review, active, &decisions));
            }
            attempts += 1;
        }
    }

    /// Evaluates the images against a policy that is too stale to enforce. Returns `None` if the policy is unknown,
    /// or may be enforced in the namespace.
    async fn validate_by_unenforced_policy(
        &self,
        review: &PendingReview<'_>,
        until: Instant,
    ) -> Result<Option<AdmissionResponse>, StateError> {
        let (mut policies, namespace) = (self.policy.last_known().await, review.request.namespace());
        let Some(active) = policies.pop() else { return Ok(None) };
        let scope = self.scope(&active, namespace, until).await;
        if scope.may_enforce() || self.any_may_enforce(&policies, namespace, until).await {
            return Ok(None);
        }
        let (decisions, _) = self.decide(review, &active, &scope, until).await?;
        let mut response = self.respond(review, &active, &decisions);
        if active.stale.is_none() {
            response.audit_annotations.push(("policy-age", "unknown: not confirmed by a quorum".to_owned()));
        }
        // `mode: audit` shows nothing to the user.
        if decisions.iter().any(|decision| decision.mode == Mode::Warn) {
            response.warnings.insert(0, STALE_WARNING.to_owned());
        }
        Ok(Some(response))
    }

    async fn any_may_enforce(&self, policies: &[ActivePolicy], namespace: &str, until: Instant) -> bool {
        for active in policies {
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
        scope: &Scope<'_>,
        until: Instant,
    ) -> Result<(Vec<Decision>, Vec<AdmittedImage>), StateError> {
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
        is_pod: review.is_pod,
        admitted,
        purpose: if review.request.is_dry_run() { Purpose::DryRun } else { Purpose::Run },
        user: &review.request.user_info.username,
        deadline: until.into(),
    }
}
