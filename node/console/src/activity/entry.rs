//! Renders an audit record as a table row.

use maud::{Markup, html};
use trow_api_admin::audit::record::{AuditRecord, PREFIX, RecordData, kind};
use trow_api_policy::access::ClusterPermission;

use crate::PageRequest;
use crate::markup::{self, State};

/// Returns whether two records belong to one deletion or restore in one repository, and so share a row.
pub(super) fn is_same_operation(a: &AuditRecord<'_>, b: &AuditRecord<'_>) -> bool {
    let is_bulk = a.kind == kind::DELETED || a.data.action == "restored";
    let (one, other) = (&a.data, &b.data);
    let is_same_request =
        one.log_id == other.log_id || !one.request.is_empty() && one.request == other.request;
    is_bulk
        && is_same_request
        && (&a.kind, &one.action, &one.who, &one.repository)
            == (&b.kind, &other.action, &other.who, &other.repository)
}

/// Renders the records of one operation.
pub(super) fn row(visit: &PageRequest, group: &[AuditRecord<'_>]) -> Markup {
    let Some(line) = group.first() else { return html! {} };
    let RecordData { who, token, from, node, count, repository, .. } = &line.data;
    let did = action_cell(line);
    let what = match group {
        [only] => target_cell(visit, only),
        _ => html! { details {
            summary { (group.len()) " tags and manifests of " (repository) }
            @for one in group { div { (target_cell(visit, one)) } }
        } },
    };
    let times = html! { @if let Some(count) = count { (markup::number(*count)) "× more" } };
    html! {
        tr {
            td { (markup::exact_time(line.millis())) }
            th.wrap scope="row" {
                bdi { @match &**who { "" => "unknown", who => (who) } }
                @if !token.is_empty() { " " span.soft { "with the token " (token) } }
                div.small { (did) " " (what) " " (times) }
            }
            td.wide-only { (did) } td.wrap.wide-only { (what) } td.n.wide-only { (times) }
            td.soft.wide-only title=[Some(&line.data.agent).filter(|agent| !agent.is_empty())] {
                @if from.is_empty() { (node) } @else { (from) }
            }
        }
    }
}

fn action_cell(line: &AuditRecord<'_>) -> Markup {
    let words = match (&*line.kind, &*line.data.action, &*line.data.outcome) {
        (kind::LOGIN_FAILED, ..) => return markup::state(State::Warn, "login failed"),
        (kind::DENIED, ..) => return markup::state(State::Bad, "access denied"),
        (kind::ADMISSION_DENIED, "dry-run", _) => {
            return markup::state(State::Warn, "denied in a dry run");
        }
        (kind::ADMISSION_DENIED, _, "warned") => {
            return markup::state(State::Warn, "admitted with a warning");
        }
        (kind::ADMISSION_DENIED, _, "audited") => return markup::state(State::Warn, "would be denied"),
        (kind::ADMISSION_DENIED, ..) => return markup::state(State::Bad, "admission denied"),
        (kind::VULNERABLE, ..) => return markup::state(State::Warn, "found new vulnerabilities in"),
        (kind::PULLED, ..) => "pulled",
        (kind::LOGGED_IN, ..) => "logged in",
        (kind::PUSHED, "", _) => "pushed",
        (kind::DELETED, "" | "retention", _) => "deleted",
        (kind::DELETED, "untagged", _) => "deleted tag",
        (kind::CACHE, "purged", _) => "purged",
        (kind::COOLDOWN, "revoked", _) => "revoked the approval of",
        (kind::TRUST_ROOT, action, _) => return html! { (action) " trust root" },
        (kind::ACCESS, "log-out", _) => "revoked all",
        (kind::MEMBER, "joined", _) => "added node",
        (kind::MEMBER, "draining", _) => "started draining",
        (kind::ROBOT, "rotated", _) => "rotated secret of",
        (kind::SSO, "groups-changed", _) => "changed groups of",
        (kind::TOKEN, "created", _) => "created a token of",
        (kind::TOKEN, "revoked", _) => "revoked a token of",
        (kind::ADMIN | kind::USER, action, _) => return html! { (action.replace('-', " ")) },
        (kind, "", _) => kind.strip_prefix(PREFIX).unwrap_or(kind),
        (_, action, _) => action,
    };
    html! { (words) }
}

fn target_cell(visit: &PageRequest, line: &AuditRecord<'_>) -> Markup {
    let RecordData { repository, tag, digest, image, reason, revision, action, .. } = &line.data;
    html! {
        @match &*line.kind {
            kind::ADMISSION_DENIED if !image.is_empty() => { bdi { (image) } " " span.soft { "for " bdi { (line.subject) } } },
            _ if tag.is_empty() && !digest.is_empty() => { (repository) "@" (markup::short_digest(digest)) },
            _ => bdi { (line.subject) },
        }
        @if let Some(revision) = revision.filter(|_| action == "set") {
            @let needed = if line.subject == "replication" { ClusterPermission::Admin } else { ClusterPermission::View };
            @if line.subject != "roles" && visit.may_cluster(needed) {
                @let link = visit.link("audit/revision", &[("of", &line.subject), ("revision", &revision.to_string())]);
                ", " a href=(link) { "revision " (revision) }
            } @else {
                span.soft { ", revision " (revision) }
            }
        }
        @if let Some(groups) = &line.data.groups {
            span.soft { @if groups.is_empty() { ", in no group" } @else { ", in " (markup::list(groups)) } }
        }
        @if line.data.outcome == "unknown" { span.soft { ", interrupted" } }
        @if action == "retention" { span.soft { ", by a retention rule" } }
        @if image.is_empty() && !reason.is_empty() { " " bdi.soft { (reason) } }
    }
}
