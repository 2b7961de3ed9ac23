//! Combines per-image decisions into a response, and records them in logs, metrics and the audit log.
//!
//! An object is denied if any of its images is denied.

use std::time::Duration;

use trow_api_oci::audit::{AuditSink, DeniedImage, DeniedObject, RequestEvent, RequestKind};
use trow_api_policy::image_policy::{Decision, Mode, Verdict};

use crate::current_policy::{ActivePolicy, Staleness};
use crate::images::{PodImage, ReviewedObject};
use crate::metrics::{self, AdmissionMetrics};
use crate::response::{self, AdmissionResponse};
use crate::review::AdmissionRequest;

/// Maximum number of characters logged for a string from a review.
const LOGGED_CHARS_MAX: usize = 256;
/// Maximum number of per-image log events for one review.
const EVENTS_MAX: usize = 100;

/// A review awaiting evaluation.
pub(super) struct PendingReview<'a> {
    pub(super) uid: &'a str,
    pub(super) request: &'a AdmissionRequest,
    pub(super) images: &'a [PodImage],
    pub(super) object: &'a ReviewedObject,
    /// The time allowed for fact lookups.
    pub(super) lookup_timeout: Duration,
}

/// The effect of a decision once the policy mode is applied. Not every mode enforces a denial.
#[derive(Clone, Copy)]
enum Effect {
    Allow,
    Deny,
    Warn,
    Audit,
}

impl Effect {
    fn of(decision: &Decision) -> Effect {
        match (decision.verdict, decision.mode) {
            (Verdict::Allow, _) => Effect::Allow,
            (Verdict::Deny, Mode::Enforce) => Effect::Deny,
            (Verdict::Deny, Mode::Warn) => Effect::Warn,
            (Verdict::Deny, Mode::Audit) => Effect::Audit,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Effect::Allow => "allow",
            Effect::Deny => "deny",
            Effect::Warn => "warn",
            Effect::Audit => "audit",
        }
    }
}

/// Builds the response to a review, which is a denial if any of its images is denied.
pub(super) fn build_response(
    in_force: &ActivePolicy,
    images: &[PodImage],
    decisions: &[Decision],
) -> AdmissionResponse {
    let mut answer = AdmissionResponse::default();
    let mut audited = Vec::new();
    for (image, decision) in images.iter().zip(decisions) {
        let sentence = || decision.message(Some(&image.name));
        match Effect::of(decision) {
            Effect::Allow => {}
            Effect::Deny => answer.denied.push(sentence()),
            Effect::Warn => answer.warnings.push(sentence()),
            Effect::Audit => audited.push(sentence()),
        }
    }
    let rules: Vec<String> = decisions
        .iter()
        .map(|decision| format!("{} {} by {}", decision.image, Effect::of(decision).as_str(), decision.rule))
        .collect();
    answer.audit_annotations.push(("images", response::join_truncated(&rules, "; ")));
    if let Some(revision) = in_force.revision {
        answer.audit_annotations.push(("policy-revision", revision.to_string()));
    }
    let would_deny: Vec<String> = answer.warnings.iter().cloned().chain(audited).collect();
    if !would_deny.is_empty() {
        answer.audit_annotations.push(("would-deny", response::join_truncated(&would_deny, "; ")));
    }
    // `mode: audit` shows nothing to the user.
    for decision in decisions.iter().filter(|decision| decision.mode != Mode::Audit) {
        // Warnings are truncated, and a digest would use up a third of the space.
        let image = decision.image.split('@').next().unwrap_or_default();
        answer.warnings.extend(decision.warnings.iter().map(|why| format!("image {image:?}: {why}")));
    }
    if let Some(Staleness(age)) = in_force.stale {
        let age = age.map_or("unknown".to_owned(), |age| format!("{} s", age.as_secs()));
        answer.audit_annotations.push(("policy-age", format!("{age}: not confirmed by a quorum")));
    }
    answer
}

/// Counts the decisions and logs an event for each. The events use a dedicated target so that they can be
/// filtered.
pub(super) fn record(
    metrics: &AdmissionMetrics,
    review: &PendingReview<'_>,
    in_force: &ActivePolicy,
    decisions: &[Decision],
) {
    let PendingReview { uid, request, images, .. } = review;
    for (at, (image, decision)) in images.iter().zip(decisions).enumerate() {
        let verdict = Effect::of(decision).as_str();
        metrics.record_decision(verdict, metrics::rule_label(&decision.rule));
        if at >= EVENTS_MAX {
            continue;
        }
        tracing::info!(
            target: "trow_api::admission",
            uid,
            user = truncate_for_log(&request.user_info.username),
            namespace = truncate_for_log(request.namespace()),
            kind = truncate_for_log(&request.kind.kind),
            object = truncate_for_log(request.name()),
            dry_run = request.is_dry_run(),
            container = truncate_for_log(&image.name),
            image = truncate_for_log(&decision.image),
            verdict,
            rule = %decision.rule,
            revision = in_force.revision,
            stale_s = in_force.stale.and_then(|Staleness(age)| age).map(|age| age.as_secs()),
            why = truncate_for_log(&decision.why),
            "image evaluated"
        );
    }
    if images.len() > EVENTS_MAX {
        tracing::info!(
            target: "trow_api::admission",
            uid,
            images = images.len(),
            "too many images in review, remaining decisions not logged"
        );
    }
}

/// Records denied images in the audit log, even if the policy mode allows them to run.
pub(super) fn audit(
    trail: &dyn AuditSink,
    review: &PendingReview<'_>,
    in_force: &ActivePolicy,
    decisions: &[Decision],
) {
    let denied =
        review.images.iter().zip(decisions).filter(|(_, decision)| decision.verdict == Verdict::Deny);
    for (image, decision) in denied.take(EVENTS_MAX) {
        let judged = DeniedImage { container: &image.name, decision, revision: in_force.revision };
        record_denial(trail, review.request, Some(judged), &decision.message(None));
    }
}

/// Records in the audit log that a review was denied because no policy was available.
pub(super) fn audit_unevaluated(trail: &dyn AuditSink, review: &PendingReview<'_>, why: &str) {
    record_denial(trail, review.request, None, why);
}

fn record_denial(
    trail: &dyn AuditSink,
    request: &AdmissionRequest,
    judged: Option<DeniedImage<'_>>,
    why: &str,
) {
    let (kind, namespace, name) = (
        truncate_for_log(&request.kind.kind),
        truncate_for_log(request.namespace()),
        truncate_for_log(request.name()),
    );
    let reviewed = DeniedObject { kind, namespace, name, image: judged, is_dry_run: request.is_dry_run() };
    trail.record(&RequestEvent {
        actor: Some(&request.user_info.username),
        reason: Some(why),
        denied_object: Some(reviewed),
        ..RequestEvent::new(RequestKind::AdmissionDenied)
    });
}

/// Truncates a string from a review for logging.
pub(super) fn truncate_for_log(text: &str) -> &str {
    text.char_indices().nth(LOGGED_CHARS_MAX).map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_logged_of_a_review_is_short() {
        assert_eq!(truncate_for_log("team"), "team");
        assert_eq!(truncate_for_log(&"ä".repeat(LOGGED_CHARS_MAX)), "ä".repeat(LOGGED_CHARS_MAX));
        assert_eq!(truncate_for_log(&"ä".repeat(1 << 20)), "ä".repeat(LOGGED_CHARS_MAX));
    }
}
