//! The status line of an image: its signatures, policy decision and replication.

use std::time::Duration;

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::policy::ExplainImages;
use trow_api_admin::types::browse::ImageDetails;
use trow_api_admin::types::policy::ExplainRequest;

use crate::PageRequest;
use crate::images::ImageName;
use crate::markup::{self, State, counted, state};

/// The timeout for policy evaluation, which may have to fetch signatures.
const POLICY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn signed(detail: &ImageDetails) -> Markup {
    html! {
        @if let Some(keys) = &detail.image.signed_by { (state(State::Up, format!("signed by {}", markup::list(keys)))) }
    }
}

/// Renders the policy decision. Returns `None` if no policy is set or the user may not query it.
pub(super) async fn policy_decision(visit: &PageRequest, name: &ImageName) -> Option<Markup> {
    if visit.is_poll() || !visit.permissions().is_authenticated() {
        return None;
    }
    let full = format!("{}/{}", visit.host(), name.full());
    let link = visit.link("admission/", &[("image", &full)]);
    let request = ExplainRequest { images: vec![full], ..ExplainRequest::default() };
    let answer = visit.call(Call::json(ExplainImages::default(), &request));
    let Ok(Ok(answer)) = tokio::time::timeout(POLICY_TIMEOUT, answer).await else {
        return Some(html! { a href=(link) { "Check against the policy" } });
    };
    let decision = answer.decisions.first().filter(|_| answer.revision.is_some())?;
    let (how, words) = match (decision.verdict.as_str(), decision.mode.as_str()) {
        ("allow", _) if !decision.warnings.is_empty() => (State::Warn, "allow this image with a warning"),
        ("allow", _) if decision.unchecked.is_empty() => (State::Up, "allow this image"),
        ("allow", _) => (State::Warn, "allow this image only if it meets requirements that were not checked"),
        (_, "enforce") => (State::Bad, "deny this image"),
        _ => (State::Warn, "run this image, but it violates the policy"),
    };
    let reason = match (decision.verdict.as_str(), decision.rule.split(" \"").next().unwrap_or_default()) {
        ("allow", "default") => "no rule denies it".to_owned(),
        (_, "default") => "no rule allows it".to_owned(),
        (_, rule) => format!("see {rule}"),
    };
    Some(state(
        how,
        html! { "In the “" (answer.namespace) "” namespace, Kubernetes would " (words) ": " a href=(link) { (reason) } },
    ))
}

pub(super) fn replication(detail: &ImageDetails) -> Markup {
    let nodes = |complete: Option<bool>| -> Vec<&str> {
        detail.nodes.iter().filter(|node| node.complete == complete).map(|node| node.node.as_str()).collect()
    };
    let (have, lack, silent) = (nodes(Some(true)), nodes(Some(false)), nodes(None));
    let said = |nodes: &[&str], one: &str, many: &str| {
        (!nodes.is_empty())
            .then(|| format!("{} {}", markup::list(nodes), if nodes.len() == 1 { one } else { many }))
    };
    let parts = [
        (!have.is_empty()).then(|| format!("on {}", markup::list(&have))),
        said(&lack, "is still replicating it", "are still replicating it"),
        said(&silent, "did not respond", "did not respond"),
    ];
    let words = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
    html! {
        span #copies data-live {
            @if detail.missing > 0 {
                (state(State::Bad, format!("{} missing: push the image again", counted(detail.missing, "blob or manifest", "blobs or manifests"))))
            } @else if have.is_empty() && lack.is_empty() && !silent.is_empty() {
                (state(State::Warn, "replication status unknown: some nodes did not respond in time"))
            } @else if !silent.is_empty() {
                (state(State::Warn, words))
            } @else if !lack.is_empty() {
                (state(State::Working, words))
            } @else if !have.is_empty() {
                (state(State::Up, words))
            }
        }
    }
}

/// Renders the platforms that are complete in the pull-through cache, if this is a cached image.
pub(super) fn cached(detail: &ImageDetails) -> Markup {
    let platforms = &detail.image.platforms;
    let complete = platforms.iter().filter(|one| one.cached == Some(true));
    let names: Vec<&str> = complete.clone().filter_map(|one| one.platform.as_deref()).collect();
    html! {
        @if !names.is_empty() {
            (state(State::Up, format!("complete in the cache for {}", markup::list(&names))))
        } @else if complete.count() > 0 {
            (state(State::Up, "complete in the cache"))
        } @else if platforms.iter().any(|one| one.cached.is_some()) {
            (state(State::Warn, "incomplete in the cache: a pull needs the upstream registry"))
        }
    }
}
