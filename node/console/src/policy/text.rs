//! Renders the text of a policy, and the diff between two.

use maud::{Markup, html};
use serde_json::Value;
use similar::ChangeTag;
use trow_api_admin::diff;
use trow_api_admin::types::policy::{ExplainResponse, PolicyResponse};

use crate::PageRequest;
use crate::editor::Editor;
use crate::markup::{self, State};

/// The number of context lines around a change.
const CONTEXT: usize = 2;

/// Renders the policy with the deciding lines highlighted. `last_set` is the audit record of its latest change.
pub(super) fn section(
    visit: &PageRequest,
    policy: &PolicyResponse,
    explained: Option<&ExplainResponse>,
    last_set: Option<&Value>,
) -> Markup {
    // The policy may have changed between the two requests.
    let decisions =
        explained.filter(|explained| explained.revision == policy.revision).map(|it| &it.decisions);
    let hits: Vec<(u64, u64)> =
        decisions.into_iter().flatten().filter_map(|it| it.line.zip(it.last_line)).collect();
    let last_set = last_set.filter(|line| line["data"]["revision"].as_u64() == policy.revision);
    let last_set = last_set.and_then(|line| line["data"]["who"].as_str().zip(line["time"].as_str()));
    html! {
        @if let Some((revision, text)) = policy.revision.zip(policy.document.as_ref()) {
            h2 { "Current policy " small {
                "revision " (revision)
                @if let Some((who, time)) = last_set { ", set by " (who) " at " (markup::time_of(time)) }
            } }
            (warnings(&policy.warnings))
            (numbered(text, &|number| hits.iter().any(|(first, last)| (*first..=*last).contains(&number))))
        }
        (edit_button(visit, &super::effects::EDITOR, policy))
    }
}

/// Renders a policy with line numbers. Highlighted lines can be linked to.
pub(crate) fn numbered(text: &str, is_hit: &dyn Fn(u64) -> bool) -> Markup {
    html! {
        pre #policy tabindex="0" role="region" aria-label="Current policy" {
            @for (number, line) in (1_u64..).zip(text.lines()) {
                @let is_hit = is_hit(number);
                span.hit[is_hit] id=[is_hit.then(|| format!("line-{number}"))] { (line) "\n" }
            }
        }
    }
}

/// Renders the link to the editor, and says where a declared policy is changed.
pub(crate) fn edit_button(visit: &PageRequest, editor: &Editor, policy: &PolicyResponse) -> Markup {
    html! {
        (declared_note(editor, policy))
        @if visit.is_logged_in() {
            p.acts { a.button href=(visit.link(editor.path, &[])) {
                @if policy.locked { "Preview a change" } @else if policy.revision.is_some() { "Edit policy" } @else { "Create policy" }
            } }
        }
    }
}

/// Says where a policy is declared. It is empty for any other policy.
pub(crate) fn declared_note(editor: &Editor, policy: &PolicyResponse) -> Markup {
    html! {
        @if policy.locked {
            p #declared { "This policy is read-only here. Change " code { "policies." (editor.kind.name) } " in the chart's values." }
        } @else if let Some(source) = &policy.source {
            p #declared { "The source " code { (source) } " declares this policy. Its next " code { "trow apply" } " undoes any change made here." }
        }
    }
}

pub(crate) fn warnings(warnings: &[String]) -> Markup {
    html! { @for warning in warnings { (markup::remark(State::Warn, warning)) } }
}

/// Renders the changed lines with their context.
pub(crate) fn difference(old: &str, new: &str) -> Markup {
    let lines = diff::with_context(old, new, CONTEXT);
    html! {
        h2 { "Diff" }
        @if lines.is_empty() {
            p { "No changes." }
        } @else {
            pre.diff tabindex="0" role="region" aria-label="Policy diff" {
                @for line in lines {
                    @match line {
                        Some((change, line)) => span.add[change == ChangeTag::Insert].del[change == ChangeTag::Delete] { (line) "\n" },
                        None => span.soft { "…\n" },
                    }
                }
            }
        }
    }
}
