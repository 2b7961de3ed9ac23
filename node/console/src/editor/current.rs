//! Renders the current revision of a policy, and the list of its revisions.

use maud::{Markup, html};
use trow_api_admin::types::policy::PolicyResponse;
use trow_api_policy::access::ClusterPermission;

use super::Editor;
use crate::policy::text;
use crate::{ApiError, PageRequest, markup};

/// Renders the policy with the link to its editor. `is_hit` selects lines to highlight.
pub(crate) fn current(
    visit: &PageRequest,
    editor: &Editor,
    policy: &PolicyResponse,
    is_hit: &dyn Fn(u64) -> bool,
) -> Markup {
    html! {
        @if let Some(document) = &policy.document {
            h2 { @match policy.revision { Some(revision) => { "Current policy " small { "revision " (revision) } }, None => "Default policy" } }
            (text::warnings(&policy.warnings))
            (text::numbered(document, is_hit))
        }
        (text::edit_button(visit, editor, policy))
    }
}

/// Renders the revisions that are kept. It is empty if no policy was ever set.
pub(crate) async fn history(visit: &PageRequest, editor: &Editor) -> Result<Markup, ApiError> {
    let revisions = visit.call((editor.kind.history)()).await?.revisions;
    let link = |revision: u64| {
        visit.link("audit/revision", &[("of", editor.kind.command), ("revision", &revision.to_string())])
    };
    Ok(html! {
        @if !revisions.is_empty() {
            h2 { "History" }
            table #history {
                thead { tr { th scope="col" { "Revision" } th scope="col" { "Set at" } th scope="col" { "Set by" } } }
                tbody { @for one in &revisions {
                    tr {
                        th scope="row" {
                            @if visit.may_cluster(ClusterPermission::Audit) { a href=(link(one.revision)) { (one.revision) } } @else { (one.revision) }
                        }
                        td { (markup::time_of(one.at.as_deref().unwrap_or("unknown"))) }
                        td.wrap { bdi { (one.by.as_deref().unwrap_or("unknown")) } }
                    }
                } }
            }
        }
    })
}
