//! Converts a log entry to audit records. They depend only on the entry's journal record, so they are
//! identical on all nodes.

use trow_api_admin::audit::line::{Data, Line, kind};
use trow_api_admin::text::cut;
use trow_api_policy::access::ROBOT_PREFIX;
use trow_raft_state::journal::{Change, Image, ImageAction, MemberAction, PolicyKind, Record, RobotAction};
use trow_raft_types::{ClusterId, Reference, RepoName};

use crate::queued_pull::NAME_MAX;

/// The `action` for a member's removal.
pub(crate) const REMOVED: &str = "removed";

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
        let data = Data {
            who: cut(&record.actor, NAME_MAX),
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
        let line = Line::new(cluster, format!("{index}.{number}"), kind, record.now, data);
        Line { subject: subject.into(), ..line }.about_image().write(to);
    }
}

/// Returns the record's type, its subject (empty for an image) and its details.
fn describe(change: &Change, index: u64) -> (&'static str, String, Data<'_>) {
    let revised =
        |action: &'static str| Data { action: action.into(), revision: Some(index), ..Data::default() };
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
            (kind, String::new(), of_image(image, action))
        }
        Change::Uncached(image) => (kind::CACHE, String::new(), of_image(image, "purged")),
        Change::Pinned(repo, reference) => (kind::CACHE, String::new(), of_pin(repo, reference, "pinned")),
        Change::Unpinned(repo, reference) => {
            (kind::CACHE, String::new(), of_pin(repo, reference, "unpinned"))
        }
        Change::Document(document) => {
            let (kind, subject) = match document {
                PolicyKind::Access => (kind::ACCESS, "access"),
                PolicyKind::Roles => (kind::ACCESS, "roles"),
                PolicyKind::Policy => (kind::POLICY, "policy"),
                PolicyKind::Retention => (kind::RETENTION, "retention"),
            };
            (kind, subject.to_owned(), revised("set"))
        }
        Change::LoggedOut => (kind::ACCESS, "tokens".to_owned(), revised("log-out")),
        Change::Robot(name, action) => {
            let action = match action {
                RobotAction::Created => "created",
                RobotAction::Rotated => "rotated",
                RobotAction::Deleted => "deleted",
            };
            (kind::ROBOT, format!("{ROBOT_PREFIX}{name}"), revised(action))
        }
        Change::Member(id, name, action) => {
            let action = match action {
                MemberAction::Joined => "joined",
                MemberAction::Draining => "draining",
                MemberAction::Removed => REMOVED,
            };
            (kind::MEMBER, name.clone(), Data { member: id.to_string().into(), ..revised(action) })
        }
    }
}

fn of_image<'a>(image: &'a Image, action: &'static str) -> Data<'a> {
    Data {
        action: action.into(),
        repository: image.repo.as_str().into(),
        tag: image.tag.as_ref().map_or("", |tag| tag.as_str()).into(),
        digest: image.digest.to_string().into(),
        ..Data::default()
    }
}

fn of_pin<'a>(repo: &'a RepoName, reference: &'a Reference, action: &'static str) -> Data<'a> {
    let data = Data { action: action.into(), repository: repo.as_str().into(), ..Data::default() };
    match reference {
        Reference::Tag(tag) => Data { tag: tag.as_str().into(), ..data },
        Reference::Digest(digest) => Data { digest: digest.to_string().into(), ..data },
    }
}
