//! The encoding of replication steps.

use bytes::Bytes;

use super::{CodecError, decode, digest_bytes, encode};
use crate::id::ClusterId;
use crate::proto::replicate::Step;
use crate::proto::settlement::Action;
use crate::proto::{self, Nothing};
use crate::push_order::SourceOrder;
use crate::replication::{
    CopyAction, LocalState, PrimaryPosition, QueueCause, RuleStep, SecondaryStep, Settlement, SourceList,
    WorkItem,
};

pub(super) fn encode(step: &RuleStep) -> Step {
    match step {
        RuleStep::Queue { items, cause } => Step::Queue(proto::QueueItems {
            items: items.iter().map(encode_item).collect(),
            cause: *cause as u32,
        }),
        RuleStep::Settle(settlement) => Step::Settle(Box::new(encode_settlement(settlement))),
        RuleStep::Listed { repo, completes } => {
            Step::Listed(proto::Listed { repo: repo.to_string(), completes: *completes })
        }
        RuleStep::Skip(item) => Step::Skip(encode_item(item)),
        RuleStep::Fail { item, reason, retry_at } => Step::Fail(proto::FailItem {
            item: Some(encode_item(item)),
            reason: reason.clone(),
            retry_at: *retry_at,
        }),
        RuleStep::RequestPass => Step::RequestPass(Nothing {}),
        RuleStep::BeginPass => Step::BeginPass(Nothing {}),
        RuleStep::BeginScheduledPass => Step::BeginScheduledPass(Nothing {}),
        RuleStep::EndCatalog => Step::EndCatalog(Nothing {}),
        RuleStep::SetProblem(text) => Step::SetProblem(text.clone()),
        RuleStep::Hold => Step::Hold(Nothing {}),
        RuleStep::Approve => Step::Approve(Nothing {}),
        RuleStep::Finish => Step::Finish(Nothing {}),
        RuleStep::Widen => Step::Widen(Nothing {}),
        RuleStep::Discard { repo, policy } => {
            Step::Discard(proto::DiscardRecord { repo: repo.to_string(), policy: *policy })
        }
        RuleStep::Cover(repo) => Step::Cover(repo.to_string()),
        RuleStep::Dismiss(item) => Step::Dismiss(encode_item(item)),
        RuleStep::Served { repo, list } => {
            Step::Served(proto::ServedList { repo: repo.to_string(), list: *list as u32 })
        }
        RuleStep::Secondary(step) => encode_secondary(step),
    }
}

fn encode_secondary(step: &SecondaryStep) -> Step {
    let position = |it: &PrimaryPosition| proto::PrimaryPosition {
        cluster: it.cluster.0,
        index: it.index,
        acknowledged: it.acknowledged,
    };
    match step {
        SecondaryStep::Approve(at) => Step::ApprovePrimary(position(at)),
        SecondaryStep::Follow { position: at, base } => {
            Step::Follow(proto::FollowPrimary { position: Some(position(at)), base: *base })
        }
        SecondaryStep::Unqueue(items) => {
            Step::Unqueue(proto::WorkItems { items: items.iter().map(encode_item).collect() })
        }
        SecondaryStep::CaughtUp(at) => Step::CaughtUp(*at),
        SecondaryStep::Report { undeleted, notes } => {
            Step::Report(proto::PassReport { undeleted: undeleted.clone(), notes: notes.clone() })
        }
    }
}

pub(super) fn decode(step: Option<Step>) -> Result<RuleStep, CodecError> {
    use QueueCause::{Approval, Deletion, Pass, Relay, Request};
    Ok(match step.ok_or(CodecError::Unknown { what: "a replication step" })? {
        Step::Queue(it) => RuleStep::Queue {
            cause: *[Pass, Request, Relay, Deletion, Approval]
                .get(it.cause as usize)
                .ok_or(CodecError::Unknown { what: "a queue priority" })?,
            items: decode_items(it.items)?,
        },
        Step::Settle(it) => RuleStep::Settle(Box::new(decode_settlement(*it)?)),
        Step::Listed(it) => RuleStep::Listed { repo: decode::repo(&it.repo)?, completes: it.completes },
        Step::Skip(item) => RuleStep::Skip(decode_item(Some(item))?),
        Step::Fail(it) => {
            RuleStep::Fail { item: decode_item(it.item)?, reason: it.reason, retry_at: it.retry_at }
        }
        Step::RequestPass(_) => RuleStep::RequestPass,
        Step::BeginPass(_) => RuleStep::BeginPass,
        Step::BeginScheduledPass(_) => RuleStep::BeginScheduledPass,
        Step::EndCatalog(_) => RuleStep::EndCatalog,
        Step::SetProblem(text) => RuleStep::SetProblem(text),
        Step::Hold(_) => RuleStep::Hold,
        Step::Approve(_) => RuleStep::Approve,
        Step::Finish(_) => RuleStep::Finish,
        Step::Widen(_) => RuleStep::Widen,
        Step::Discard(it) => RuleStep::Discard { repo: decode::repo(&it.repo)?, policy: it.policy },
        Step::Cover(repo) => RuleStep::Cover(decode::repo(&repo)?),
        Step::Dismiss(item) => RuleStep::Dismiss(decode_item(Some(item))?),
        Step::Served(it) => RuleStep::Served {
            repo: decode::repo(&it.repo)?,
            list: *[SourceList::Tags, SourceList::Referrers]
                .get(it.list as usize)
                .ok_or(CodecError::Unknown { what: "a list of the source" })?,
        },
        Step::ApprovePrimary(at) => RuleStep::Secondary(SecondaryStep::Approve(decode_position(at))),
        Step::Follow(it) => RuleStep::Secondary(SecondaryStep::Follow {
            position: decode_position(it.position.ok_or(CodecError::Invalid { what: "position" })?),
            base: it.base,
        }),
        Step::Unqueue(it) => RuleStep::Secondary(SecondaryStep::Unqueue(decode_items(it.items)?)),
        Step::CaughtUp(at) => RuleStep::Secondary(SecondaryStep::CaughtUp(at)),
        Step::Report(proto::PassReport { undeleted, notes }) => {
            RuleStep::Secondary(SecondaryStep::Report { undeleted, notes })
        }
    })
}

fn decode_position(position: proto::PrimaryPosition) -> PrimaryPosition {
    PrimaryPosition {
        cluster: ClusterId(position.cluster),
        index: position.index,
        acknowledged: position.acknowledged,
    }
}

fn decode_items(items: Vec<proto::WorkItem>) -> Result<Vec<WorkItem>, CodecError> {
    items.into_iter().map(|item| decode_item(Some(item))).collect()
}

fn encode_item(item: &WorkItem) -> proto::WorkItem {
    proto::WorkItem {
        repo: item.repo.to_string(),
        reference: item.reference.as_ref().map(ToString::to_string),
    }
}

fn decode_item(item: Option<proto::WorkItem>) -> Result<WorkItem, CodecError> {
    let item = item.ok_or(CodecError::Invalid { what: "work item" })?;
    let reference = item.reference.map(|text| text.parse()).transpose();
    let reference = reference.map_err(|_| CodecError::Invalid { what: "reference" })?;
    Ok(WorkItem { repo: decode::repo(&item.repo)?, reference })
}

fn encode_settlement(it: &Settlement) -> proto::Settlement {
    proto::Settlement {
        item: Some(encode_item(&WorkItem::of(&it.repo, it.reference.clone()))),
        policy: it.policy,
        expected_target: it.expected.target.as_ref().map(digest_bytes),
        expected_seen: it.expected.seen.as_ref().map(digest_bytes),
        source: it.source.as_ref().map(digest_bytes),
        order: it.order.map(|order| proto::SourceOrder { id: order.id.0, position: order.position }),
        completes: it.completes,
        bytes: it.bytes,
        purged_at: it.purged_at,
        action: Some(match &it.action {
            CopyAction::Keep => Action::Keep(Nothing {}),
            CopyAction::Store(manifest) => {
                Action::Store(Box::new(encode::put_manifest(&it.repo, manifest, &[], None, false)))
            }
            CopyAction::Tag => Action::Tag(Nothing {}),
            CopyAction::Conflict => Action::Conflict(Nothing {}),
            CopyAction::Delete => Action::Delete(Nothing {}),
        }),
    }
}

fn decode_settlement(it: proto::Settlement) -> Result<Settlement, CodecError> {
    let digest = |bytes: Option<Bytes>| bytes.as_deref().map(decode::digest).transpose();
    let WorkItem { repo, reference } = decode_item(it.item)?;
    Ok(Settlement {
        repo,
        reference: reference.ok_or(CodecError::Invalid { what: "reference" })?,
        policy: it.policy,
        expected: LocalState { target: digest(it.expected_target)?, seen: digest(it.expected_seen)? },
        source: digest(it.source)?,
        order: it.order.map(|order| SourceOrder { id: ClusterId(order.id), position: order.position }),
        completes: it.completes,
        bytes: it.bytes,
        purged_at: it.purged_at,
        action: match it.action.ok_or(CodecError::Unknown { what: "a replication action" })? {
            Action::Keep(_) => CopyAction::Keep,
            Action::Store(manifest) => CopyAction::Store(Box::new(decode::manifest(*manifest)?)),
            Action::Tag(_) => CopyAction::Tag,
            Action::Conflict(_) => CopyAction::Conflict,
            Action::Delete(_) => CopyAction::Delete,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Digest, RepoName};

    #[test]
    fn every_step_survives_encoding() {
        let (repo, digest): (RepoName, _) = ("a/b".parse().unwrap(), Digest::sha256(b"x"));
        let item = WorkItem::of(&repo, "v1".parse().unwrap());
        let settle = |action| {
            RuleStep::Settle(Box::new(Settlement {
                repo: repo.clone(),
                reference: "v1".parse().unwrap(),
                policy: 3,
                expected: LocalState { target: None, seen: Some(Digest::sha256(b"y")) },
                source: Some(digest),
                action,
                order: Some(SourceOrder::unknown(4)),
                completes: Some(0),
                bytes: 5,
                purged_at: 9,
            }))
        };
        let items = vec![item.clone(), WorkItem::listing(&repo)];
        let causes = [
            QueueCause::Pass,
            QueueCause::Request,
            QueueCause::Relay,
            QueueCause::Deletion,
            QueueCause::Approval,
        ];
        let mut steps = causes.map(|cause| RuleStep::Queue { items: items.clone(), cause }).to_vec();
        steps.extend(
            [CopyAction::Keep, CopyAction::Tag, CopyAction::Conflict, CopyAction::Delete].map(settle),
        );
        let position = PrimaryPosition { cluster: ClusterId(u64::MAX), index: 11, acknowledged: 9 };
        let of_secondary = [
            SecondaryStep::Approve(position),
            SecondaryStep::Follow { position, base: 10 },
            SecondaryStep::Unqueue(items),
            SecondaryStep::CaughtUp(12),
            SecondaryStep::Report { undeleted: vec!["a".into()], notes: vec!["b".into()] },
        ];
        steps.extend(of_secondary.map(RuleStep::Secondary));
        steps.extend([
            RuleStep::Listed { repo: repo.clone(), completes: 6 },
            RuleStep::Skip(item.clone()),
            RuleStep::Dismiss(item.clone()),
            RuleStep::Cover(repo.clone()),
            RuleStep::Served { repo: repo.clone(), list: SourceList::Tags },
            RuleStep::Served { repo: repo.clone(), list: SourceList::Referrers },
            RuleStep::Fail { item, reason: "why".into(), retry_at: 7 },
            RuleStep::SetProblem(String::new()),
        ]);
        steps.extend([RuleStep::RequestPass, RuleStep::BeginPass, RuleStep::EndCatalog]);
        steps.extend([RuleStep::BeginScheduledPass, RuleStep::Hold, RuleStep::Approve, RuleStep::Finish]);
        steps.extend([RuleStep::Widen, RuleStep::Discard { repo: repo.clone(), policy: 8 }]);
        for step in steps {
            assert_eq!(decode(Some(encode(&step))).unwrap(), step);
        }
    }
}
