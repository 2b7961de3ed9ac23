//! The policy editor: previews and applies a draft. On any error, the text stays in the form.

use http::StatusCode;
use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::policy::{ExplainImages, GetImagePolicy, SetImagePolicy};
use trow_api_admin::types::policy::{ExplainRequest, PolicyResponse, SetPolicyResponse};
use trow_api_policy::access::ClusterPermission;

use super::effects::Effects;
use super::{explain, text};
use crate::markup::{self, State};
use crate::{ApiError, Failure, Page, PageRequest, Reply};

const TITLE: &str = "Edit policy";
/// The initial draft if no policy is set. It blocks nothing.
const TEMPLATE: &str = "version: 1\nmode: warn\ndefault: deny\nallow:\n  - image: registry.k8s.io/**\n";

/// The contents of the form.
struct Draft<'a> {
    text: &'a str,
    /// The revision that the draft is based on, or 0 if no policy was set.
    base: u64,
}

pub(super) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    visit.require(ClusterPermission::View)?;
    if visit.is_poll() {
        return Ok(Page::unchanged(TITLE, visit).into());
    }
    if !visit.is_post() {
        let current: PolicyResponse = visit.call(GetImagePolicy::default()).await?;
        let draft = Draft { text: current.document.as_deref().unwrap_or(TEMPLATE), base: revision(&current) };
        let top = html! {
            h1 { "Preview a change before you apply it." }
            p.lede { "The preview evaluates the images that the admission webhook reviewed in the last 7 days." }
        };
        return Ok(page(visit, &current, &draft, &top).into());
    }
    let base = visit.parsed("revision")?.ok_or_else(|| Failure::bad_request("the form has no revision"))?;
    let draft = Draft { text: visit.field("document").unwrap_or_default(), base };
    match visit.field("do") {
        Some("set") => set(visit, draft).await,
        _ => Ok(preview(visit, &draft).await?.into()),
    }
}

fn revision(policy: &PolicyResponse) -> u64 {
    policy.revision.unwrap_or_default()
}

async fn preview(visit: &PageRequest, draft: &Draft<'_>) -> Result<Page, Failure> {
    let request =
        ExplainRequest { document: Some(draft.text.to_owned()), seen: true, ..ExplainRequest::default() };
    let (current, tried) = tokio::join!(visit.call(GetImagePolicy::default()), explain(visit, &request));
    let current = current?;
    let tried = match tried {
        Ok(tried) => tried,
        Err(error) => {
            let top = error_section("The preview failed.", &error);
            return Ok(page(visit, &current, draft, &top).status(error.status));
        }
    };
    let effects = Effects::of(&tried);
    let top = html! { h1 { (effects.headline()) } (effects.markup()) (text::warnings(&tried.warnings)) };
    Ok(page(visit, &current, draft, &top))
}

async fn set(visit: &PageRequest, draft: Draft<'_>) -> Result<Reply, Failure> {
    let request = Call::yaml(SetImagePolicy { revision: Some(draft.base) }, draft.text.to_owned());
    let error = match visit.call(request).await {
        Ok(set) if set.warnings.is_empty() => return Ok(Reply::SeeOther(visit.link("policy/", &[]))),
        Ok(set) => return Ok(set_with_warnings(visit, &set).into()),
        Err(error) => error,
    };
    let current: PolicyResponse = visit.call(GetImagePolicy::default()).await?;
    if error.status == StatusCode::CONFLICT && revision(&current) != draft.base {
        let top = html! {
            h1 { "The policy was changed by someone else." }
            p.lede {
                "Revision " (revision(&current)) " was applied while you were editing, so your change was not saved. "
                "The diff below compares your text with that revision. Merge the changes and try again."
            }
        };
        // The page shows the new revision, so the draft is now based on it.
        let draft = Draft { base: revision(&current), ..draft };
        return Ok(page(visit, &current, &draft, &top).status(error.status).into());
    }
    // Without a quorum, the outcome may be unknown, and the message then says so.
    let headline = if error.status.is_server_error() {
        "The cluster has not confirmed this policy."
    } else {
        "The policy was not applied."
    };
    Ok(page(visit, &current, &draft, &error_section(headline, &error)).status(error.status).into())
}

fn set_with_warnings(visit: &PageRequest, set: &SetPolicyResponse) -> Page {
    let main = html! {
        h1 { "Revision " (set.revision) " was applied, with " (markup::counted(set.warnings.len() as u64, "warning", "warnings")) "." }
        (text::warnings(&set.warnings))
        p.acts { a.button href=(visit.link("policy/", &[])) { "View policy" } }
    };
    Page::new(TITLE, main)
}

fn error_section(headline: &str, error: &ApiError) -> Markup {
    let messages: Vec<&str> = error.errors.iter().map(|error| error.message.as_str()).collect();
    html! {
        h1 { (headline) }
        @for message in &messages { (markup::remark(State::Bad, message)) }
        @if messages.is_empty() { (markup::remark(State::Bad, &error.message)) }
    }
}

fn page(visit: &PageRequest, current: &PolicyResponse, draft: &Draft<'_>, top: &Markup) -> Page {
    let main = html! {
        p.trail { a href=(visit.link("policy/", &[])) { "Admission" } }
        (top)
        @if draft.base != revision(current) {
            (markup::remark(State::Warn, &format!("Revision {} was applied while you were editing. Your text is compared with that revision.", revision(current))))
        }
        @if visit.is_post() { (text::difference(current.document.as_deref().unwrap_or_default(), draft.text)) }
        (visit.form(&visit.link("policy/try", &[("do", "set")]), "", fields(visit, draft)))
    };
    let command = format!("trow policy diff FILE, trow policy set FILE --revision {}", draft.base);
    Page::new(TITLE, main).command(command).json(&ExplainImages {}).stale(current.stale)
}

fn fields(visit: &PageRequest, draft: &Draft<'_>) -> Markup {
    let set = match draft.base {
        0 => "Apply".to_owned(),
        base => format!("Apply, replacing revision {base}"),
    };
    html! {
        h2 { label for="document" { "New policy" } }
        input type="hidden" name="revision" value=(draft.base);
        // Browsers drop a newline that immediately follows the tag.
        textarea #document name="document" rows=(draft.text.lines().count().clamp(8, 40) + 2) spellcheck="false" { "\n" (draft.text) }
        @if visit.is_logged_in() {
            p.acts {
                button name="do" value="try" { @if visit.is_post() { "Preview again" } @else { "Preview" } }
                @if visit.may_cluster(ClusterPermission::Admin) { (visit.change_button(&set, "main")) }
            }
        } @else {
            p { "Log in to preview a change." }
        }
    }
}
