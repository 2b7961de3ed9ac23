//! The result of checking images against the policy.

use maud::{Markup, html};
use trow_api_admin::types::policy::{ExplainRequest, ExplainResponse, ImageDecision};
use trow_api_policy::image_policy::Denial;

use super::explain;
use crate::markup::{self, State};
use crate::{ApiError, PageRequest};

/// The decisions for the requested images.
pub(super) struct CheckResult {
    pub(super) explained: ExplainResponse,
    /// The decisions for the same images by digest, for those denied because they lack one.
    by_digest: Vec<ImageDecision>,
}

/// Evaluates the images. Repeats with the digest for those that lack one, since the rule may require more.
pub(super) async fn evaluate(visit: &PageRequest, question: ExplainRequest) -> Result<CheckResult, ApiError> {
    let explained = explain(visit, &question).await?;
    let images: Vec<String> = explained.decisions.iter().filter_map(with_digest).collect();
    let by_digest = match images.is_empty() {
        true => Vec::new(),
        false => explain(visit, &ExplainRequest { images, ..question }).await?.decisions,
    };
    Ok(CheckResult { explained, by_digest })
}

fn lacks_digest(decision: &ImageDecision) -> bool {
    decision.rule == "requireDigest"
}

fn with_digest(decision: &ImageDecision) -> Option<String> {
    decision
        .resolved
        .as_ref()
        .filter(|_| lacks_digest(decision))
        .map(|digest| format!("{}@{digest}", decision.image))
}

/// Renders a section for each image. Line numbers are links if the policy is on the page.
pub(super) fn sections(answered: &CheckResult, shows_policy: bool) -> Markup {
    let CheckResult { explained, by_digest } = answered;
    html! {
        @for decision in &explained.decisions {
            @let by_digest = with_digest(decision).and_then(|name| by_digest.iter().find(|other| other.image == name));
            // The webhook adds the digest before it evaluates, so the decision by digest is the one that applies.
            @let counts = by_digest.filter(|_| decision.adds_digest).unwrap_or(decision);
            @let (state, verdict) = outcome(counts);
            section class={ "answer " (state.class()) } {
                h2 { (markup::icon(state)) span { (verdict) } }
                p.wrap {
                    code { (decision.name) } " in the namespace " (explained.namespace) ". "
                    (reason(counts, shows_policy))
                }
                @for (label, text) in counts.details() { p.wrap.soft { b { (label) } " " bdi { (text) } } }
                @match by_digest {
                    Some(by_digest) if decision.adds_digest => {
                        p { "The webhook resolves the tag to a digest, so the Pod uses:" }
                        (markup::copy("", &by_digest.image))
                    }
                    Some(by_digest) => (digest_alternative(by_digest, shows_policy)),
                    None if lacks_digest(decision) => p { "The tag could not be resolved to a digest." },
                    None => {}
                }
            }
        }
    }
}

/// Returns the decision as a sentence, with the reason for a denial.
pub(crate) fn outcome(decision: &ImageDecision) -> (State, String) {
    let (state, answer) = match (decision.verdict.as_str(), decision.mode.as_str()) {
        ("allow", _) if !decision.warnings.is_empty() => {
            return (State::Warn, format!("Allowed with a warning: {}.", decision.warnings.join("; ")));
        }
        ("allow", _) if decision.unchecked.is_empty() => return (State::Up, "Allowed.".to_owned()),
        ("allow", _) => {
            return (State::Warn, "The name is allowed, but the rule has further requirements.".to_owned());
        }
        (_, "enforce") => (State::Bad, "Denied"),
        (_, "warn") => (State::Warn, "Allowed with a warning"),
        _ => (State::Warn, "Allowed and audited"),
    };
    (state, format!("{answer}: {}.", denial_summary(decision.denial, &decision.why)))
}

/// Returns the short reason for a denial. Audit records of earlier versions have only the full message, `why`.
pub(super) fn denial_summary(denial: Option<Denial>, why: &str) -> &str {
    denial.map_or(why, |denial| denial.summary())
}

/// Renders the deciding rule and its reason.
fn reason(decision: &ImageDecision, shows_policy: bool) -> Markup {
    let listed = decision.list.as_ref().zip(decision.index).zip(decision.pattern.as_ref());
    let rule = listed
        .map_or(decision.rule.clone(), |((list, index), pattern)| format!("{list}[{index}] {pattern:?}"));
    html! {
        @match decision.line {
            Some(line) if shows_policy => { a href={ "#line-" (line) } { "Line " (line) } " of the policy applies, " code { (rule) } },
            Some(line) => { "Line " (line) " of the policy applies, " code { (rule) } },
            None => { "Decided by " code { (rule) } },
        }
        @if !decision.unchecked.is_empty() {
            ". It requires: " (decision.unchecked.join(", ")) ". This was not checked, because you do not have permission to pull the image."
        } @else if lacks_digest(decision) && decision.resolved.is_some() {
            "."
        } @else {
            ": " (decision.why) "."
        }
    }
}

fn digest_alternative(by_digest: &ImageDecision, shows_policy: bool) -> Markup {
    html! {
        @if by_digest.verdict == "allow" {
            p { "The tag currently resolves to this reference, which is allowed:" }
        } @else {
            p.wrap { "The tag currently resolves to this reference, which is also denied. " (reason(by_digest, shows_policy)) }
        }
        (markup::copy("", &by_digest.image))
    }
}
