//! Shows which images the retention policy is about to delete.

use maud::{Markup, html};
use trow_api_admin::endpoints::repository::ListExpiringImages;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::images::{ExpiringImages, PlannedDeletion};
use trow_api_admin::types::target::Target;

use super::{ImageName, Unavailable, optional, unavailable};
use crate::PageRequest;
use crate::markup::{self, State, number};

/// The maximum number of rows in the repository's table.
const ROWS_MAX: usize = 20;

/// The planned deletions of a repository or an image.
pub(crate) struct Expiring(Result<ExpiringImages, Unavailable>);

impl Expiring {
    pub(crate) async fn fetch(visit: &PageRequest, name: Target) -> Expiring {
        Expiring(
            optional(visit, !name.repo.is_cached(), ListExpiringImages { name })
                .await
                .unwrap_or_else(|| Ok(ExpiringImages::default())),
        )
    }

    /// Combines the planned deletions of several repositories, the earliest first.
    pub(crate) fn merge(all: Vec<Expiring>) -> Expiring {
        Expiring(all.into_iter().try_fold(ExpiringImages::default(), |mut sum, Expiring(one)| {
            let one = one?;
            sum.total += one.total;
            sum.due.extend(one.due);
            sum.due.sort_by_key(|due| due.in_ms);
            sum.due.truncate(ROWS_MAX);
            Ok(sum)
        }))
    }

    /// Returns whether it is known that no deletion is planned.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.as_ref().is_ok_and(|found| found.total == 0)
    }

    /// Renders the mark of a tag or an untagged image in a list, if it is about to be deleted.
    pub(super) fn mark(&self, name: &ImageName) -> Markup {
        let full = name.full();
        let due = self.0.iter().flat_map(|found| &found.due).find(|one| one.image == full);
        html! { @if let Some(due) = due { span.badge.warn title={ "Deleted by retention " (when(due)) } { "expiring" } } }
    }

    /// Renders the warning on an image's page.
    pub(super) fn remark(&self) -> Markup {
        let Ok(found) = &self.0 else { return unavailable("The retention status") };
        html! {
            @for due in found.due.iter().take(3) {
                (markup::remark(State::Warn, &format!("The retention policy will delete `{}` {}. A pull restarts this notice period", due.image, when(due))))
            }
        }
    }

    /// Renders the section on a repository's page.
    pub(super) fn section(&self, visit: &PageRequest) -> Markup {
        self.table(visit, |name| name.short_suffix()[1..].to_owned())
    }

    /// Renders the section on a page with several repositories.
    pub(crate) fn section_with_repositories(&self, visit: &PageRequest) -> Markup {
        self.table(visit, |name| format!("{}{}", name.repo, name.short_suffix()))
    }

    fn table(&self, visit: &PageRequest, label: fn(&ImageName) -> String) -> Markup {
        let Ok(found) = &self.0 else { return unavailable("The retention status") };
        let name = |due: &PlannedDeletion| {
            let Target { repo, reference } = due.image.parse().ok()?;
            Some(ImageName { repo, reference: reference? })
        };
        html! {
            @if found.total > 0 {
                h2 #expiring { "Scheduled for deletion " small { "by the retention policy; a pull restarts the notice period" } }
                table { tbody { @for due in found.due.iter().take(ROWS_MAX) { @if let Some(name) = name(due) {
                    tr {
                        th.wrap scope="row" { a.mono href=(name.link(visit, &[])) { (label(&name)) } }
                        td.wide-only.soft { "rule " code { (due.rule) } }
                        td.n { (when(due)) }
                    }
                } } } }
                @if found.total > ROWS_MAX as u64 { p.soft { "And " (number(found.total - ROWS_MAX as u64)) " more." } }
            }
        }
    }
}

fn when(due: &PlannedDeletion) -> String {
    match due.in_ms {
        0 => "at its next run".to_owned(),
        left => format!("in {}", human_duration(left)),
    }
}
