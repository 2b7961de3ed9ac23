//! The policy page: recent denials, checking an image, and the current policy.

pub(crate) mod check;
pub(crate) mod denied;
mod effects;
mod pasted;
pub(crate) mod text;

use std::time::Duration;

use maud::{Markup, html};
use serde_json::Value;
use tokio::time::timeout;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::audit::QueryAudit;
use trow_api_admin::endpoints::policy::{ExplainImages, GetImagePolicy};
use trow_api_admin::types::policy::{DEFAULT_NAMESPACE, ExplainRequest, ExplainResponse, PolicyResponse};
use trow_api_policy::access::ClusterPermission;
use trow_api_policy::image_policy::Policy;

use super::markup::{self, State};
use super::{ApiError, Failure, Page, PageRequest, Reply, editor};
use denied::Denials;

const TITLE: &str = "Admission";
/// The timeout for searching the audit log for who set the policy.
const LAST_SET_TIMEOUT: Duration = Duration::from_millis(1500);

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match rest {
        "" if visit.is_poll() => Ok(Page::unchanged(TITLE, visit).into()),
        "" => Ok(page(visit).await?.into()),
        "try" => Box::pin(editor::handle(visit, &effects::EDITOR)).await,
        _ => Err(Failure::no_such_page()),
    }
}

async fn page(visit: &PageRequest) -> Result<Page, Failure> {
    let images = visit.field("image").map(pasted::images).unwrap_or_default();
    let namespace = visit.field("namespace").map(str::trim).filter(|name| !name.is_empty());
    let (may_view, may_audit) =
        (visit.may_cluster(ClusterPermission::View), visit.may_cluster(ClusterPermission::Audit));
    let question = ExplainRequest {
        images: images.clone(),
        namespace: namespace.map(str::to_owned),
        resolve: true,
        ..ExplainRequest::default()
    };
    let (answered, policy, denials, last_set) = tokio::join!(
        only_if(!images.is_empty(), check::evaluate(visit, question)),
        only_if(may_view, visit.call(GetImagePolicy::default())),
        only_if(may_audit, Denials::read(visit)),
        only_if(may_view && may_audit, last_set(visit)),
    );
    let (answered, policy, denials) = (answered.transpose()?, policy.transpose()?, denials.transpose()?);
    let explained = answered.as_ref().map(|answered| &answered.explained);
    let (lede, last_set) = (lede(policy.as_ref()).await, last_set.flatten());
    let main = html! {
        h1 { (headline(denials.as_ref(), policy.as_ref())) }
        p.lede { (lede) }
        (check_form(visit))
        @if let Some(answered) = &answered {
            // A denial message does not include the namespace.
            @if namespace.is_none() && visit.field("image").is_some_and(|text| text.contains("denied")) {
                (markup::remark(State::Warn, "This result is for the default namespace. Enter your Pod's namespace, which may have different rules."))
            }
            (check::sections(answered, may_view))
        } @else if visit.field("image").is_some() {
            p { (markup::state(State::Warn, "No image reference found in this text.")) " Enter one, such as " code { "nginx:1.29" } "." }
        }
        @if let Some(denials) = &denials { (denials.table(visit)) }
        @if let Some(policy) = &policy { (text::section(visit, policy, explained, last_set.as_ref())) }
    };
    let stale =
        policy.as_ref().is_some_and(|policy| policy.stale) || explained.is_some_and(|answer| answer.stale);
    let page = Page::new(TITLE, main).stale(stale);
    Ok(match explained.and_then(|explained| explained.decisions.first()) {
        None if may_view => page.command("trow policy get").json(&GetImagePolicy::default()),
        None => page.command("trow policy explain IMAGE").json(&ExplainImages::default()),
        Some(decision) => {
            let (image, namespace) =
                (markup::shell_word(&decision.image), namespace.unwrap_or(DEFAULT_NAMESPACE));
            let command =
                format!("trow policy explain {image} --namespace {}", markup::shell_word(namespace));
            page.command(command).json(&ExplainImages::default())
        }
    })
}

async fn only_if<T>(is_wanted: bool, read: impl Future<Output = T>) -> Option<T> {
    if is_wanted { Some(read.await) } else { None }
}

async fn explain(visit: &PageRequest, request: &ExplainRequest) -> Result<ExplainResponse, ApiError> {
    let details = (request.images.len() == 1).then_some(true);
    visit.call(Call::json(ExplainImages { details }, request)).await
}

fn headline(denials: Option<&Denials>, policy: Option<&PolicyResponse>) -> String {
    match (denials, policy) {
        (_, Some(PolicyResponse { revision: None, .. })) => {
            "No image policy is set: all images are allowed.".to_owned()
        }
        (Some(denials), _) => denials.headline(),
        (None, _) => "Why was my Pod denied?".to_owned(),
    }
}

async fn lede(policy: Option<&PolicyResponse>) -> &'static str {
    let Some(policy) = policy else {
        return "Paste the error message or an image reference to see which rule applies.";
    };
    let Some(text) = policy.document.clone() else {
        return "An image policy controls which images can run in Kubernetes. You can preview a policy before you \
            apply it.";
    };
    let parsed =
        tokio::task::spawn_blocking(move || Policy::parse(&text).map(|policy| policy.is_enforcing())).await;
    match parsed.unwrap_or(Err(Vec::new())) {
        Ok(true) => "The policy is enforced, except in namespaces with warn or audit mode.",
        Ok(false) => "The policy is in warn or audit mode in every namespace, so all images can run.",
        Err(_) => "This node cannot parse the policy.",
    }
}

/// Returns the latest audit record of a policy change, unless the query times out.
async fn last_set(visit: &PageRequest) -> Option<Value> {
    let query = QueryAudit { since: Some("90d".to_owned()), ..QueryAudit::of_types(&["policy.changed"]) };
    timeout(LAST_SET_TIMEOUT, visit.call(query.newest(1))).await.ok()?.ok()?.events.pop()
}

fn check_form(visit: &PageRequest) -> Markup {
    html! {
        form.row action=(visit.link("admission/", &[])) {
            label.wide {
                "Check an image "
                input name="image" value=[visit.field("image")] placeholder="Image reference or error message" maxlength="4000"
                    required spellcheck="false" autocapitalize="off";
            }
            label {
                "Namespace "
                input name="namespace" value=[visit.field("namespace")] placeholder=(DEFAULT_NAMESPACE) size="14" maxlength="63"
                    spellcheck="false" autocapitalize="off";
            }
            button.main { "Check" }
        }
    }
}
