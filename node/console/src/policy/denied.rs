//! The admission denials of the last 24 hours. Identical denials are grouped and counted.

use std::collections::{BTreeSet, HashMap};

use maud::{Markup, html};
use serde::Deserialize as _;
use trow_api_admin::audit::record::{AuditRecord, RecordData};
use trow_api_admin::endpoints::audit::QueryAudit;
use trow_api_admin::types::audit::{AuditEventList, AuditGap};

use super::check::denial_summary;
use crate::{ApiError, PageRequest, activity, markup};

/// The maximum number of rows.
const ROWS: usize = 50;

/// The denials, newest first.
pub(crate) struct Denials {
    rows: Vec<Row>,
    /// Whether the audit log may have more denials than were read.
    has_more: bool,
    gaps: Vec<AuditGap>,
}

struct Row {
    denial: Denial,
    last: String,
    count: u64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Denial {
    namespace: String,
    object: String,
    image: String,
    why: String,
    /// The reason that the denial was not enforced, if it was not.
    not_enforced: Option<&'static str>,
}

impl Denial {
    fn of(line: &AuditRecord<'_>) -> Denial {
        let RecordData { namespace, object, image, denial, why, reason, outcome, action, .. } = &line.data;
        Denial {
            namespace: namespace.to_string(),
            // Records from an earlier version have only the subject and the reason.
            object: if object.is_empty() { &line.subject } else { object }.to_string(),
            image: image.to_string(),
            why: if why.is_empty() { reason.to_string() } else { denial_summary(*denial, why).to_owned() },
            not_enforced: match (&**action, &**outcome) {
                ("dry-run", _) => Some("dry run"),
                (_, "warned") => Some("admitted with a warning"),
                (_, "audited") => Some("admitted and audited"),
                _ => None,
            },
        }
    }
}

impl Denials {
    pub(crate) async fn read(visit: &PageRequest) -> Result<Denials, ApiError> {
        let query = QueryAudit::of_types(&["admission.denied"]).newest(1000);
        Ok(Denials::of(visit.call(query).await?))
    }

    fn of(found: AuditEventList) -> Denials {
        let (mut rows, mut places) = (Vec::<Row>::new(), HashMap::new());
        for line in found.events.iter().filter_map(|event| AuditRecord::deserialize(event).ok()) {
            let denial = Denial::of(&line);
            let at = *places.entry(denial.clone()).or_insert(rows.len());
            if at == rows.len() {
                rows.push(Row { denial, last: line.time.to_string(), count: 0 });
            }
            rows[at].count = rows[at].count.saturating_add(line.data.count.unwrap_or(1));
        }
        Denials { rows, has_more: found.next.is_some() || !found.complete, gaps: found.gaps }
    }

    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    pub(super) fn headline(&self) -> String {
        let stopped = self.rows.iter().map(|row| &row.denial).filter(|denial| denial.not_enforced.is_none());
        let workloads: BTreeSet<_> = stopped.map(|denial| (&denial.namespace, &denial.object)).collect();
        let counted = markup::counted(workloads.len() as u64, "workload was", "workloads were");
        match (workloads.is_empty(), self.has_more || self.has_gaps()) {
            (true, false) => "Nothing was denied in the last 24 hours.".to_owned(),
            (true, true) => {
                "No recent denials were found, but only part of the audit log was searched.".to_owned()
            }
            (false, false) => format!("{counted} denied in the last 24 hours."),
            (false, true) => format!("At least {counted} denied in the last 24 hours."),
        }
    }

    /// Renders the headline and the first `rows` denials in brief.
    pub(crate) fn summary(&self, visit: &PageRequest, rows: usize) -> Markup {
        html! {
            p.figure { (self.headline()) }
            @if !self.rows.is_empty() {
                table { tbody { @for row in self.rows.iter().take(rows) { tr {
                    th.wrap scope="row" { (row.image(visit)) span.sub { (row.why()) } }
                    td.end.wrap { (markup::time_of(&row.last)) span.sub { (row.denial.namespace) } }
                } } } }
            }
        }
    }

    pub(super) fn table(&self, visit: &PageRequest) -> Markup {
        html! {
            @if !self.rows.is_empty() {
                h2 { "Denials " small { "identical denials are grouped" } }
                table #denied {
                    thead { tr {
                        th scope="col" { "Last seen" } th.wide-only scope="col" { "Workload" } th scope="col" { "Image" }
                        th.wide-only scope="col" { "Reason" } th.n scope="col" { "Count" }
                    } }
                    tbody { @for row in self.rows.iter().take(ROWS) { (row.markup(visit)) } }
                }
            }
            @if self.has_more || self.rows.len() > ROWS {
                p.pages { span { "Only the most recent denials are included." } a href=(visit.link("audit/", &[("what", "admission")])) { "All denials" } }
            }
            (activity::gaps(&self.gaps))
        }
    }
}

impl Row {
    fn why(&self) -> Markup {
        html! { (self.denial.why) @if let Some(harmless) = self.denial.not_enforced { " " span.soft { "(" (harmless) ")" } } }
    }

    fn image(&self, visit: &PageRequest) -> Markup {
        let Denial { namespace, image, .. } = &self.denial;
        html! {
            @if image.is_empty() {
                span.soft { "not evaluated" }
            } @else {
                a href=(visit.link("admission/", &[("image", image), ("namespace", namespace)])) { (image) }
            }
        }
    }

    fn markup(&self, visit: &PageRequest) -> Markup {
        let (Denial { namespace, object, .. }, why) = (&self.denial, self.why());
        html! {
            tr {
                td { (markup::time_of(&self.last)) }
                td.wide-only.wrap { (namespace) br; span.soft { (object) } }
                th.wrap scope="row" {
                    (self.image(visit))
                    span.small { (namespace) ", " (object) ": " (why) }
                }
                td.wide-only.wrap { (why) }
                td.n { (markup::number(self.count)) "×" }
            }
        }
    }
}
