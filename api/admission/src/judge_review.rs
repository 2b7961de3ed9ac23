//! Denies a Pod or other object if one of its images is denied. Logs and counts the decisions.

use std::time::Duration;

use trow_api_oci::audit::{Judged, RequestEvent, RequestKind, Reviewed, Trail};
use trow_api_policy::image_policy::{Decision, Mode, Verdict};

use super::current_policy::PolicyInForce;
use super::images::PodImage;
use super::metrics::{self, AdmissionMetrics};
use super::reply::{self, Answer};
use super::review::AdmissionRequest;

/// How many characters of a text in a review are logged.
const LOGGED_MAX: usize = 256;
/// Images of a review that have an event of their own in the log.
const EVENTS_MAX: usize = 100;

/// A review that is to be judged.
pub(super) struct ReviewToJudge<'a> {
    pub(super) uid: &'a str,
    pub(super) request: &'a AdmissionRequest,
    pub(super) images: &'a [PodImage],
    /// How long facts may be looked up.
    pub(super) patience: Duration,
}

/// What finally happens to an image. A denial is not enforced in every mode.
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

/// The answer to a review: a denial if any of its images is denied.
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

/// Counts the decisions and logs an event for each. The events have a target of their own, by which they can be
/// selected.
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

/// Adds the images that the policy denies to the audit trail, also if its mode lets them run.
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

/// Adds a review to the audit trail that is denied because there is no policy to judge it by.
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

/// Shortens a text from a review for the log.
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
