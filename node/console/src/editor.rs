//! The policy editor: previews and applies a draft. On any error, the text stays in the form.

mod current;

use futures::future::BoxFuture;
use http::StatusCode;
use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoint::Json;
use trow_api_admin::policy_kind::PolicyKind;
use trow_api_admin::types::policy::{PolicyResponse, SetPolicyResponse};
use trow_api_policy::access::ClusterPermission;

use crate::markup::{self, State};
use crate::policy::text;
use crate::{ApiError, Failure, Page, PageRequest, Reply};
pub(crate) use current::{current, history};

const TITLE: &str = "Edit policy";

/// The editor of one kind of policy.
pub(crate) struct Editor {
    pub(crate) kind: &'static PolicyKind,
    /// The title and path of the page that shows the policy.
    pub(crate) section: (&'static str, &'static str),
    pub(crate) path: &'static str,
    /// The initial draft if no policy is set. It blocks and deletes nothing.
    pub(crate) template: &'static str,
    /// Says what the preview covers.
    pub(crate) scope: &'static str,
    pub(crate) preview: for<'v> fn(&'v PageRequest, String) -> BoxFuture<'v, Result<Preview, ApiError>>,
    /// Returns the request that replaces a revision.
    pub(crate) set: fn(u64, String) -> Call<Json<SetPolicyResponse>>,
}

/// The effects of a draft.
pub(crate) struct Preview {
    pub(crate) headline: String,
    pub(crate) effects: Markup,
    pub(crate) warnings: Vec<String>,
}

/// The contents of the form.
struct Draft<'a> {
    editor: &'a Editor,
    text: &'a str,
    /// The revision that the draft is based on, or 0 if no policy was set.
    base: u64,
}

pub(crate) async fn handle(visit: &PageRequest, editor: &Editor) -> Result<Reply, Failure> {
    visit.require(ClusterPermission::View)?;
    if visit.is_poll() {
        return Ok(Page::unchanged(TITLE, visit).into());
    }
    if !visit.is_post() {
        let current: PolicyResponse = visit.call((editor.kind.get)(None)).await?;
        let draft = Draft {
            editor,
            text: current.document.as_deref().unwrap_or(editor.template),
            base: revision(&current),
        };
        let top = html! {
            h1 { "Preview a change before you apply it." }
            p.lede { (editor.scope) }
        };
        return Ok(page(visit, &current, &draft, &top).into());
    }
    let base = visit.parsed("revision")?.ok_or_else(|| Failure::bad_request("the form has no revision"))?;
    let draft = Draft { editor, text: visit.field("document").unwrap_or_default(), base };
    match visit.field("do") {
        Some("set") => set(visit, draft).await,
        _ => Ok(preview(visit, &draft).await?.into()),
    }
}

fn revision(policy: &PolicyResponse) -> u64 {
    policy.revision.unwrap_or_default()
}

async fn preview(visit: &PageRequest, draft: &Draft<'_>) -> Result<Page, Failure> {
    let (current, tried) = tokio::join!(
        visit.call((draft.editor.kind.get)(None)),
        (draft.editor.preview)(visit, draft.text.to_owned())
    );
    let current = current?;
    let tried = match tried {
        Ok(tried) => tried,
        Err(error) => {
            let top = error_section("The preview failed.", &error);
            return Ok(page(visit, &current, draft, &top).status(error.status));
        }
    };
    let top = html! { h1 { (tried.headline) } (tried.effects) (text::warnings(&tried.warnings)) };
    Ok(page(visit, &current, draft, &top))
}

async fn set(visit: &PageRequest, draft: Draft<'_>) -> Result<Reply, Failure> {
    let request = (draft.editor.set)(draft.base, draft.text.to_owned());
    let error = match visit.call(request).await {
        Ok(set) if set.warnings.is_empty() => {
            return Ok(Reply::SeeOther(visit.link(draft.editor.section.1, &[])));
        }
        Ok(set) => return Ok(set_with_warnings(visit, draft.editor, &set).into()),
        Err(error) => error,
    };
    let current: PolicyResponse = visit.call((draft.editor.kind.get)(None)).await?;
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

fn set_with_warnings(visit: &PageRequest, editor: &Editor, set: &SetPolicyResponse) -> Page {
    let main = html! {
        h1 { "Revision " (set.revision) " was applied, with " (markup::counted(set.warnings.len() as u64, "warning", "warnings")) "." }
        (text::warnings(&set.warnings))
        p.acts { a.button href=(visit.link(editor.section.1, &[])) { "View policy" } }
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
        p.trail { a href=(visit.link(draft.editor.section.1, &[])) { (draft.editor.section.0) } }
        (top)
        (text::declared_note(draft.editor, current))
        @if draft.base != revision(current) {
            (markup::remark(State::Warn, &format!("Revision {} was applied while you were editing. Your text is compared with that revision.", revision(current))))
        }
        @if visit.is_post() { (text::difference(current.document.as_deref().unwrap_or_default(), draft.text)) }
        (visit.form(&visit.link(visit.path(), &[("do", "set")]), "", fields(visit, draft, current.locked)))
    };
    let command = format!("trow {} set FILE --revision {} --dry-run", draft.editor.kind.command, draft.base);
    Page::new(TITLE, main).command(command).stale(current.stale)
}

fn fields(visit: &PageRequest, draft: &Draft<'_>, is_locked: bool) -> Markup {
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
                @if visit.may_cluster(ClusterPermission::Admin) && !is_locked { (visit.change_button(&set, "main")) }
            }
        } @else {
            p { "Log in to preview a change." }
        }
    }
}
