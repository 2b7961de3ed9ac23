//! The filter form of the audit log page.

use maud::{Markup, html};
use trow_api_admin::endpoints::audit::QueryAudit;

use crate::{PageRequest, markup};

/// An option of the action filter: its query value, its label and its event types.
type ActionOption = (&'static str, &'static str, &'static [&'static str]);

const ACTION_OPTIONS: [ActionOption; 8] = [
    (
        "",
        "all except pulls",
        &["image.pushed", "image.deleted", "*.changed", "admin.*", "login.*", "*.denied"],
    ),
    ("pulls", "pulls", &["image.pulled"]),
    ("pushes", "pushes", &["image.pushed"]),
    ("deletions", "deletions", &["image.deleted"]),
    ("logins", "logins and access denials", &["login.*", "access.denied"]),
    ("admission", "admission denials", &["admission.denied"]),
    ("cluster", "configuration changes", &["*.changed", "admin.*"]),
    ("all", "everything", &[]),
];
const SINCE: [(&str, &str); 3] = [("24h", "24 hours"), ("7d", "7 days"), ("90d", "90 days")];

/// The form's fields. Unset ones are empty.
pub(super) struct Filter<'a> {
    who: &'a str,
    repo: &'a str,
    what: ActionOption,
    since: &'static str,
}

impl<'a> Filter<'a> {
    /// Reads the filter from the request. An unknown option falls back to the first one.
    pub(super) fn of(visit: &'a PageRequest) -> Filter<'a> {
        let field = |name| visit.field(name).unwrap_or_default().trim();
        Filter {
            who: field("who"),
            repo: field("repo"),
            what: ACTION_OPTIONS
                .into_iter()
                .find(|(value, ..)| *value == field("what"))
                .unwrap_or(ACTION_OPTIONS[0]),
            since: SINCE.into_iter().find(|(value, _)| *value == field("since")).unwrap_or(SINCE[0]).0,
        }
    }

    fn pairs(&self) -> Vec<(&'a str, &'a str)> {
        let mut pairs = vec![("since", self.since), ("who", self.who), ("repo", self.repo)];
        pairs.extend(self.what.2.iter().map(|kind| ("type", *kind)));
        pairs.retain(|(_, value)| !value.is_empty());
        pairs
    }

    /// Returns the audit query for this filter.
    pub(super) fn query(&self) -> QueryAudit {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        QueryAudit {
            since: given(self.since),
            who: given(self.who),
            repo: given(self.repo),
            ..QueryAudit::of_types(self.what.2)
        }
    }

    pub(super) fn command(&self) -> String {
        let flags = self.pairs().into_iter().map(|(key, value)| {
            let flag = if key == "who" { "actor" } else { key };
            format!(" --{flag} {}", markup::shell_word(value))
        });
        format!("trow audit{}", flags.collect::<String>())
    }

    pub(super) fn form(&self, visit: &PageRequest) -> Markup {
        html! {
            form.row action=(visit.link("audit/", &[])) {
                label { "User " input name="who" value=(self.who) size="16" spellcheck="false" autocapitalize="off"; }
                label.wide { "Repository " input name="repo" value=(self.repo) placeholder="shop/**" spellcheck="false" autocapitalize="off"; }
                label { "Action " select name="what" {
                    @for (value, words, _) in ACTION_OPTIONS { option value=(value) selected[value == self.what.0] { (words) } }
                } }
                label { "Time range " select name="since" {
                    @for (value, words) in SINCE { option value=(value) selected[value == self.since] { (words) } }
                } }
                button { "Filter" }
            }
        }
    }
}
