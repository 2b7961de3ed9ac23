//! Combines per-image decisions into a response, and records them in logs, metrics and the audit log.
//!
//! An object is denied if any of its images is denied.

use std::time::Duration;

use trow_api_oci::audit::{Judged, RequestEvent, RequestKind, Reviewed, Trail};
use trow_api_policy::image_policy::{Decision, Mode, Verdict};

use super::current_policy::PolicyInForce;
use super::images::PodImage;
use super::metrics::{self, AdmissionMetrics};
use super::reply::{self, Answer};
use super::review::AdmissionRequest;

/// Maximum number of characters logged for a string from a review.
const LOGGED_MAX: usize = 256;
/// Maximum number of per-image log events for one review.
const EVENTS_MAX: usize = 100;

/// A review awaiting evaluation.
pub(super) struct ReviewToJudge<'a> {
    pub(super) uid: &'a str,
    pub(super) request: &'a AdmissionRequest,
    pub(super) images: &'a [PodImage],
    /// The time allowed for fact lookups.
    pub(super) patience: Duration,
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
pub(super) fn answer(in_force: &PolicyInForce, images: &[PodImage], decisions: &[Decision]) -> Answer {
    let mut answer = Answer::default();
    let mut audited = Vec::new();
    for (image, decision) in images.iter().zip(decisions) {
        let sentence = || decision.sentence(Some(&image.name));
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
    answer.audit.push(("images", reply::joined(&rules, "; ")));
    if let Some(revision) = in_force.revision {
        answer.audit.push(("policy-revision", revision.to_string()));
    }
    let would_deny: Vec<String> = answer.warnings.iter().cloned().chain(audited).collect();
    if !would_deny.is_empty() {
        answer.audit.push(("would-deny", reply::joined(&would_deny, "; ")));
    }
    if let Some(age) = in_force.stale {
        answer.audit.push(("policy-age", format!("{} s: not confirmed by a quorum", age.as_secs())));
    }
    answer
}

/// Counts the decisions and logs an event for each. The events use a dedicated target so that they can be
/// filtered.
pub(super) fn record(
    metrics: &AdmissionMetrics,
    review: &ReviewToJudge<'_>,
    in_force: &PolicyInForce,
    decisions: &[Decision],
) {
    let ReviewToJudge { uid, request, images, .. } = review;
    for (at, (image, decision)) in images.iter().zip(decisions).enumerate() {
        let verdict = Effect::of(decision).as_str();
        metrics.decided(verdict, metrics::label(&decision.rule));
        if at >= EVENTS_MAX {
            continue;
        }
        tracing::info!(
            target: "trow_api::admission",
            uid,
            user = brief(&request.user_info.username),
            namespace = brief(request.namespace()),
            kind = brief(&request.kind.kind),
            object = brief(request.name()),
            dry_run = request.is_dry_run(),
            container = brief(&image.name),
            image = brief(&decision.image),
            verdict,
            rule = %decision.rule,
            revision = in_force.revision,
            stale_s = in_force.stale.map(|age| age.as_secs()),
            why = brief(&decision.why),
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
    trail: &dyn Trail,
    review: &ReviewToJudge<'_>,
    in_force: &PolicyInForce,
    decisions: &[Decision],
) {
    let denied =
        review.images.iter().zip(decisions).filter(|(_, decision)| decision.verdict == Verdict::Deny);
    for (image, decision) in denied.take(EVENTS_MAX) {
        let judged = Judged { container: &image.name, decision, revision: in_force.revision };
        denial(trail, review.request, Some(judged), &decision.sentence(None));
    }
}

/// Records in the audit log that a review was denied because no policy was available.
pub(super) fn audit_unjudged(trail: &dyn Trail, review: &ReviewToJudge<'_>, why: &str) {
    denial(trail, review.request, None, why);
}

fn denial(trail: &dyn Trail, request: &AdmissionRequest, judged: Option<Judged<'_>>, why: &str) {
    let (kind, namespace, name) =
        (brief(&request.kind.kind), brief(request.namespace()), brief(request.name()));
    let reviewed = Reviewed { kind, namespace, name, judged, is_dry_run: request.is_dry_run() };
    trail.record(&RequestEvent {
        who: Some(&request.user_info.username),
        reason: Some(why),
        reviewed: Some(reviewed),
        ..RequestEvent::of(RequestKind::AdmissionDenied)
    });
}

/// Truncates a string from a review for logging.
pub(super) fn brief(text: &str) -> &str {
    text.char_indices().nth(LOGGED_MAX).map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_logged_of_a_review_is_short() {
        assert_eq!(brief("team"), "team");
        assert_eq!(brief(&"ä".repeat(LOGGED_MAX)), "ä".repeat(LOGGED_MAX));
        assert_eq!(brief(&"ä".repeat(1 << 20)), "ä".repeat(LOGGED_MAX));
    }
}
