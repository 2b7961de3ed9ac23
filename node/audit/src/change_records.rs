//! Converts a log entry to audit records. They depend only on the entry's journal record, so they are
//! identical on all nodes.

use trow_api_admin::audit::record::{AuditRecord, RecordData, kind};
use trow_api_admin::text::truncate;
use trow_api_policy::access::ROBOT_PREFIX;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::PolicyKind;
use trow_raft_state::journal::{Change, Image, ImageAction, MemberAction, Record, RobotAction, RuleAction};
use trow_raft_types::{ClusterId, RecordAudit, Reference, RepoName};

use crate::queued_pull::NAME_MAX;

/// The `action` for a member's removal.
pub(crate) const REMOVED: &str = "removed";
/// The maximum length of a `reason`, in bytes.
const REASON_MAX: usize = 1024;

/// Appends an audit record for each change.
pub(crate) fn write(cluster: ClusterId, record: &Record, to: &mut Vec<u8>) {
    let Record { index, origin, node, .. } = record;
    // Argo CD Image Updater rejects a push event without a registry, which would block all later events.
    let registry = match (origin.registry.as_str(), node) {
        ("", Some(node)) => &node.client,
        (asked, _) => asked,
    };
    for (number, change) in record.changes.iter().enumerate() {
        let (kind, subject, details) = describe(change, *index);
        let data = RecordData {
            who: truncate(&record.actor, NAME_MAX),
            token: origin.token.as_str().into(),
            from: origin.address.as_str().into(),
            agent: origin.agent.as_str().into(),
            node: node.as_ref().map_or("", |node| &node.name).into(),
            request: origin.id.as_str().into(),
            outcome: "done".into(),
            registry: registry.into(),
            log_id: Some(*index),
            parts: Some(record.changes.len() as u64).filter(|parts| *parts > 1),
            ..details
        };
        let line = AuditRecord::new(cluster, format!("{index}.{number}"), kind, record.now, data);
        AuditRecord { subject: subject.into(), ..line }.with_image_subject().write(to);
    }
}

/// Returns the record's type, its subject (empty for an image) and its details.
fn describe(change: &Change, index: u64) -> (&str, String, RecordData<'_>) {
    let revised = |action: &'static str| RecordData {
        action: action.into(),
        revision: Some(index),
        ..RecordData::default()
    };
    match change {
        Change::Image(image, action) => {
            let (kind, action) = match action {
                ImageAction::Pushed => (kind::PUSHED, ""),
                ImageAction::Restored => (kind::PUSHED, "restored"),
                ImageAction::Deleted => (kind::DELETED, ""),
                ImageAction::Untagged => (kind::DELETED, "untagged"),
                ImageAction::Expired => (kind::DELETED, "retention"),
                ImageAction::Purged => (kind::DELETED, "purged"),
            };
            (kind, String::new(), image_data(image, action))
        }
        Change::Uncached(image) => (kind::CACHE, String::new(), image_data(image, "purged")),
        Change::Pinned(repo, reference) => (kind::CACHE, String::new(), pin_data(repo, reference, "pinned")),
        Change::Unpinned(repo, reference) => {
            (kind::CACHE, String::new(), pin_data(repo, reference, "unpinned"))
        }
        Change::Document(document) => {
            let (kind, subject) = match document {
                PolicyKind::Access => (kind::ACCESS, "access"),
                PolicyKind::Roles => (kind::ACCESS, "roles"),
                PolicyKind::Policy => (kind::POLICY, "policy"),
                PolicyKind::Retention => (kind::RETENTION, "retention"),
                PolicyKind::Replication => (kind::REPLICATION, "replication"),
            };
            (kind, subject.to_owned(), revised("set"))
        }
        Change::Rule(name, action, item) => {
            let action = match action {
                RuleAction::Conflict => "conflict",
                RuleAction::Held => "held",
                RuleAction::Approved => "approved",
                RuleAction::Finished => "finished",
                RuleAction::Dismissed => "dismissed",
            };
            let image =
                item.as_ref().and_then(|item| Some(pin_data(&item.repo, item.reference.as_ref()?, action)));
            let repository = item.as_ref().map(|item| item.repo.to_string()).unwrap_or_default().into();
            let data =
                image.unwrap_or(RecordData { action: action.into(), repository, ..RecordData::default() });
            (kind::REPLICATION, name.clone(), data)
        }
        Change::LoggedOut => (kind::ACCESS, "tokens".to_owned(), revised("log-out")),
        Change::Action(subject, action) => {
            (kind::ADMIN, subject.clone(), RecordData::of_action(subject.into(), action))
        }
        Change::Records(RecordAudit { kind, subject, action, repository, digest, reason }) => {
            let [action, repository, digest] = [action, repository, digest].map(|text| text.as_str().into());
            let reason = truncate(reason, REASON_MAX);
            (kind, subject.clone(), RecordData { action, repository, digest, reason, ..revised("") })
        }
        Change::Robot(name, action, groups) => {
            let action = match action {
                RobotAction::Created => "created",
                RobotAction::Rotated => "rotated",
                RobotAction::Updated => "updated",
                RobotAction::Disabled => "disabled",
                RobotAction::Deleted => "deleted",
            };
            (
                kind::ROBOT,
                format!("{ROBOT_PREFIX}{name}"),
                RecordData { groups: groups.clone(), ..revised(action) },
            )
        }
        Change::Member(id, name, action) => {
            let action = match action {
                MemberAction::Joined => "joined",
                MemberAction::Draining => "draining",
                MemberAction::Removed => REMOVED,
            };
            (kind::MEMBER, name.clone(), RecordData { member: id.to_string().into(), ..revised(action) })
        }
    }
}

fn image_data<'a>(image: &'a Image, action: &'static str) -> RecordData<'a> {
    let of_tag = || Subject::of_tag(image.tag.as_ref()?, &image.digest)?.digest();
    RecordData {
        action: action.into(),
        media_type: truncate(&image.kind.media_type, NAME_MAX),
        artifact_type: truncate(image.kind.artifact_type.as_deref().unwrap_or_default(), NAME_MAX),
        subject: image
            .kind
            .subject
            .or_else(of_tag)
            .map(|digest| digest.to_string())
            .unwrap_or_default()
            .into(),
        repository: image.repo.as_str().into(),
        tag: image.tag.as_ref().map_or("", |tag| tag.as_str()).into(),
        digest: image.digest.to_string().into(),
        ..RecordData::default()
    }
}

fn pin_data<'a>(repo: &'a RepoName, reference: &'a Reference, action: &'static str) -> RecordData<'a> {
    let data =
        RecordData { action: action.into(), repository: repo.as_str().into(), ..RecordData::default() };
    match reference {
        Reference::Tag(tag) => RecordData { tag: tag.as_str().into(), ..data },
        Reference::Digest(digest) => RecordData { digest: digest.to_string().into(), ..data },
    }
}
