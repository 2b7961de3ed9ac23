//! The editor of the access policy. Its preview lists who gains and loses permissions.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::{CheckAccessPolicy, SetAccessPolicy};
use trow_api_admin::policy_kind;
use trow_api_policy::access::changes::{AccessChange, AccessChanges};

use crate::editor::{Editor, Preview};
use crate::markup::{self, State, counted, number};
use crate::{ApiError, PageRequest};

pub(super) const EDITOR: Editor = Editor {
    kind: &policy_kind::ACCESS,
    section: ("Access", "access/"),
    path: "access/edit",
    // Without a policy, the API returns the defaults.
    template: "version: 1\n",
    scope: "The preview lists who would gain or lose permissions on the existing repositories.",
    preview: |visit, text| preview(visit, text).boxed(),
    set: |revision, text| {
        Call::yaml(SetAccessPolicy { revision: Some(revision), ..Default::default() }, text)
    },
};

async fn preview(visit: &PageRequest, text: String) -> Result<Preview, ApiError> {
    let checked = visit.call(Call::yaml(CheckAccessPolicy { force: false, changes: true }, text)).await?;
    let AccessChanges { changes, complete } = checked.changes.unwrap_or_default();
    let (added, removed): (Vec<_>, Vec<_>) = changes.iter().partition(|change| change.added);
    let identities = |changes: &[&AccessChange]| {
        counted(
            changes.iter().map(|change| &change.who).collect::<BTreeSet<_>>().len() as u64,
            "identity",
            "identities",
        )
    };
    let headline = match (removed.is_empty(), added.is_empty()) {
        (false, _) => format!("This change would remove permissions from {}.", identities(&removed)),
        (_, false) => format!("This change would grant permissions to {}.", identities(&added)),
        _ if complete => "This change does not affect any permission on an existing repository.".to_owned(),
        _ => "The effect of this change could not be determined.".to_owned(),
    };
    let effects = html! {
        p.lede {
            "A rule for " code { "users" } " or " code { "anyone" } ", or a Kubernetes Role, may also apply. "
            "See the diff for OIDC providers, immutable tags and upstream repositories. The policy has not been applied yet."
        }
        @if !complete { (markup::remark(State::Warn, "There are too many repositories or changes, so some are omitted.")) }
        (table("removed", "Permissions removed", &removed))
        (table("added", "Permissions granted", &added))
    };
    Ok(Preview { headline, effects, warnings: checked.warnings })
}

fn table(id: &str, heading: &str, changes: &[&AccessChange]) -> Markup {
    html! {
        @if !changes.is_empty() {
            h2 { (heading) }
            table id=(id) {
                thead { tr { th scope="col" { "Identity" } th scope="col" { "Permissions" } th.wide-only scope="col" { "Scope" } } }
                tbody { @for change in changes {
                    @let scope = scope(change);
                    tr {
                        th.wrap scope="row" { bdi { (change.who) } span.small { (scope) } }
                        td { (change.permissions.join(", ")) }
                        td.wrap.wide-only { (scope) }
                    }
                } }
            }
        }
    }
}

fn scope(change: &AccessChange) -> String {
    let more = change.repositories.saturating_sub(change.examples.len() as u64);
    let names = change
        .examples
        .iter()
        .map(ToString::to_string)
        .chain((more > 0).then(|| format!("{} more", number(more))));
    if change.repositories == 0 { "the cluster".to_owned() } else { markup::list(&names.collect::<Vec<_>>()) }
}
