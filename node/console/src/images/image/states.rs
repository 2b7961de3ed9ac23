//! The summary of an image: its signature, findings, policy decision and replicas.

use std::time::Duration;

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::policy::ExplainImages;
use trow_api_admin::types::browse::{IMAGE, ImageDetails};
use trow_api_admin::types::policy::ExplainRequest;
use trow_raft_types::Reference;

use crate::PageRequest;
use crate::images::{ImageName, attachment_marks, unverified_signature};
use crate::markup::{self, State, counted, state};
use crate::policy::check::outcome;
use crate::vulnerabilities::severity;

/// The timeout for policy evaluation, which may have to fetch signatures.
const POLICY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn all(
    visit: &PageRequest,
    name: &ImageName,
    detail: &ImageDetails,
    may_run: Option<Markup>,
) -> Markup {
    let (image, cached) = (&detail.image, cached(detail));
    html! {
        dl.states data-subject=(image.digest) {
            div #signature data-live {
                dt { "Signature" }
                dd {
                    @match &image.signed_by {
                        Some(keys) => (state(State::Up, format!("signed by {}", markup::list(keys)))),
                        None => span.soft { (unverified_signature(&name.repo, image)) },
                    }
                    @if !image.attachments.is_empty() {
                        a.marks href=(name.link(visit, &[("tab", "details")])) { (attachment_marks(image)) }
                    }
                }
            }
            @if let Some(summary) = &image.vulnerabilities {
                div #counts data-live { dt { "Vulnerabilities" } dd { (severity::summary(summary)) } }
            }
            @if let Some(may_run) = may_run { div #admission data-live="optional" { dt { "Admission" } dd { (may_run) } } }
            @if !cached.0.is_empty() { div { dt { "Cache" } dd { (cached) } } }
            @if !detail.nodes.is_empty() || detail.missing > 0 { div { dt { "Replicas" } dd { (replication(detail)) } } }
        }
    }
}

/// Renders the policy decision. Returns `None` for an artifact, if no policy is set, or if the user may not query it.
pub(super) async fn policy_decision(
    visit: &PageRequest,
    name: &ImageName,
    detail: &ImageDetails,
) -> Option<Markup> {
    let is_skipped = visit.is_poll() && !visit.is_whole_poll();
    if is_skipped || !visit.permissions().is_authenticated() || detail.image.kind != IMAGE {
        return None;
    }
    let full = format!("{}/{}", visit.host(), name.full());
    let link = visit.link("admission/", &[("image", &full)]);
    let explain = async |image: String| {
        let request = ExplainRequest { images: vec![image], ..ExplainRequest::default() };
        visit.call(Call::json(ExplainImages::default(), &request)).await
    };
    let answer = async {
        let answer = explain(full.clone()).await?;
        // The webhook adds the digest before it evaluates, so the decision by digest is the one that applies.
        match matches!(name.reference, Reference::Tag(_)) && answer.decisions.iter().any(|it| it.adds_digest)
        {
            true => explain(format!("{full}@{}", detail.image.digest)).await,
            false => Ok(answer),
        }
    };
    let Ok(Ok(answer)) = tokio::time::timeout(POLICY_TIMEOUT, answer).await else {
        return Some(html! { a href=(link) { "Check against the policy" } });
    };
    let decision = answer.decisions.first().filter(|_| answer.revision.is_some())?;
    let (how, words) = outcome(decision);
    Some(html! {
        (state(how, words))
        span.sub {
            @if decision.verdict == "allow" && decision.unchecked.is_empty() { (markup::sentence(&decision.why)) " " }
            "For the name below, in the “" (answer.namespace) "” namespace. " a href=(link) { "See the rule" }
        }
    })
}

fn replication(detail: &ImageDetails) -> Markup {
    let nodes = |complete: Option<bool>| -> Vec<&str> {
        detail.nodes.iter().filter(|node| node.complete == complete).map(|node| node.node.as_str()).collect()
    };
    let (have, lack, silent) = (nodes(Some(true)), nodes(Some(false)), nodes(None));
    let said = |nodes: &[&str], one: &str, many: &str| {
        (!nodes.is_empty())
            .then(|| format!("{} {}", markup::list(nodes), if nodes.len() == 1 { one } else { many }))
    };
    let parts = [
        (!have.is_empty()).then(|| format!("stored on {}", markup::list(&have))),
        said(&lack, "is still replicating it", "are still replicating it"),
        said(&silent, "did not respond", "did not respond"),
    ];
    let words = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
    html! {
        span #replicas data-live {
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
fn cached(detail: &ImageDetails) -> Markup {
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
