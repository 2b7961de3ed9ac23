//! The retention policy, and its editor, whose preview lists what would be deleted.

use futures::FutureExt as _;
use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::policy::{GetRetentionPolicy, PreviewRetentionPlan, SetRetentionPolicy};
use trow_api_admin::policy_kind;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::images::{InUseTracking, PlannedDeletion};

use super::editor::{self, Editor, Preview};
use super::images::quotas::Quotas;
use super::markup::{self, State, counted, number};
use super::{ApiError, Failure, Page, PageRequest, Reply};

const TITLE: &str = "Retention";
/// The maximum number of deletions shown.
const ROWS: usize = 200;

const EDITOR: Editor = Editor {
    kind: &policy_kind::RETENTION,
    section: (TITLE, "storage/retention"),
    path: "storage/retention/edit",
    template: "version: 1\nmode: plan\ndelete:\n  - { repos: [\"**\"], tags: [pr-*], unless: { pushed: 14d } }\n",
    scope: "The preview lists the images that the policy would delete, and the usage of its quotas.",
    preview: |visit, text| preview(visit, text).boxed(),
    set: |revision, text| {
        Call::yaml(SetRetentionPolicy { revision: Some(revision), is_override: false }, text)
    },
};

/// Handles the paths below `storage/retention`.
pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match rest {
        "" if visit.is_poll() => Ok(Page::unchanged(TITLE, visit).into()),
        "" => Ok(page(visit).await?.into()),
        "/edit" => editor::handle(visit, &EDITOR).await,
        _ => Err(Failure::no_such_page()),
    }
}

async fn page(visit: &PageRequest) -> Result<Page, Failure> {
    let (policy, history, quotas) = tokio::join!(
        visit.call(GetRetentionPolicy::default()),
        editor::history(visit, &EDITOR),
        Quotas::fetch(visit, None)
    );
    let policy = policy?;
    let main = html! {
        p.trail { a href=(visit.link("storage/", &[])) { "Storage" } }
        h1 { @if policy.revision.is_some() { "A retention policy is in effect." } @else { "No retention policy is set: nothing is deleted, and there are no quotas." } }
        p.lede { "The retention policy sets quotas, and deletes old images if it has " code { "mode: delete" } ". Preview it to see which." }
        (quotas.warnings())
        (editor::current(visit, &EDITOR, &policy, &|_| false))
        (quotas.section(visit))
        (history?)
    };
    Ok(Page::new(TITLE, main)
        .command("trow retention get")
        .json(&GetRetentionPolicy::default())
        .stale(policy.stale))
}

async fn preview(visit: &PageRequest, text: String) -> Result<Preview, ApiError> {
    let plan = visit.call(Call::yaml(PreviewRetentionPlan::default(), text)).await?;
    let images = counted(plan.due.len() as u64, "tag or image", "tags and images");
    let images = if plan.next.is_some() { format!("at least {images}") } else { images };
    let headline = match (plan.due.is_empty(), plan.deletes) {
        (true, _) if plan.next.is_some() => {
            "The effect of this policy could not be determined in time.".to_owned()
        }
        (true, _) => "This policy selects nothing for deletion now.".to_owned(),
        (false, true) => format!("This policy would delete {images}."),
        (false, false) => format!("This policy selects {images}, but would delete nothing."),
    };
    let effects = html! {
        p.lede {
            @if !plan.deletes { "Deletion requires " code { "mode: delete" } ", " code { "gc.interval" } " and " code { "registry.delete" } ". " }
            "The policy has not been applied yet."
        }
        @if let Some(last) = &plan.next {
            (markup::remark(State::Warn, &format!("The preview stopped after {last}. `trow retention plan --file FILE` has no time limit.")))
        }
        @if plan.running == InUseTracking::Stale {
            (markup::remark(State::Warn, "Kubernetes workloads cannot be listed, so retention is paused and images in use may appear below."))
        }
        (deletions(&plan.due))
        (Quotas::of(plan.limits).table())
    };
    Ok(Preview { headline, effects, warnings: plan.warnings })
}

fn deletions(due: &[PlannedDeletion]) -> Markup {
    html! {
        @if !due.is_empty() {
            h2 { "Selected for deletion" }
            table #due {
                thead { tr { th scope="col" { "Image" } th.wide-only scope="col" { "Rule" } th.n scope="col" { "Notice period" } } }
                tbody { @for one in due.iter().take(ROWS) {
                    tr {
                        th.wrap scope="row" { (markup::repo_name(&one.image)) span.small { (one.rule) } }
                        td.wide-only.soft { (one.rule) }
                        td.n { @if one.in_ms == 0 { "over" } @else { (human_duration(one.in_ms)) } }
                    }
                } }
            }
            @if due.len() > ROWS { p.soft { "And " (number((due.len() - ROWS) as u64)) " more. " code { "trow retention plan --file FILE" } " lists all." } }
        }
    }
}
