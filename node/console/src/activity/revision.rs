//! The page that shows what one revision of a policy changed.

use maud::html;
use trow_api_admin::policy_kind;
use trow_api_policy::access::ClusterPermission;

use crate::policy::text::difference;
use crate::{Failure, Page, PageRequest, markup};

pub(super) async fn page(visit: &PageRequest) -> Result<Page, Failure> {
    visit.require(ClusterPermission::View)?;
    let revision: u64 = visit.parsed("revision")?.ok_or_else(Failure::no_such_page)?;
    let kind = visit.field("of").and_then(policy_kind::of_command).ok_or_else(Failure::no_such_page)?;
    let (name, command, history, get) = (kind.name, kind.command, (kind.history)(), kind.get);
    let title = format!("Revision {revision} of the {name} policy");
    if visit.is_poll() {
        return Ok(Page::unchanged(&title, visit));
    }
    let (new, history) = (visit.call(get(Some(revision))).await?, visit.call(history).await?);
    let before = history.before(revision);
    let old = match before {
        Some(_) => visit.call(get(before)).await?.document,
        None => None,
    };
    let this = history.revisions.iter().find(|one| one.revision == revision);
    let link = |revision: u64| visit.link_here(&[("revision", &revision.to_string())]);
    let main = html! {
        p.trail { a href=(visit.link("audit/", &[])) { "Audit log" } }
        h1 { (title) }
        p.lede.wrap {
            @if let Some((by, at)) = this.and_then(|one| one.by.as_ref().zip(one.at.as_ref())) {
                "Set by " bdi { (by) } " at " (markup::time_of(at)) ". "
            }
            @match before {
                Some(before) => { "It replaced " a href=(link(before)) { "revision " (before) } "." }
                None => "No earlier revision is kept, so all lines are shown as added.",
            }
        }
        (difference(&old.unwrap_or_default(), &new.document.unwrap_or_default()))
    };
    Ok(Page::new(title, main)
        .command(format!("trow {command} diff --revision {revision}"))
        .stale(history.stale))
}
