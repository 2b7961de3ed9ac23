//! Encodes and decodes `ChangeRecords`.

use crate::command::Command;
use crate::proto;
use crate::record::{RecordAudit, RecordChange, RecordClass};

pub(super) fn encode(changes: &[RecordChange], audit: Option<&RecordAudit>) -> proto::ChangeRecords {
    let change = |RecordChange { kind, class, limit, key, base, value }| proto::RecordChange {
        kind,
        cluster_local: class == RecordClass::ClusterLocal,
        limit,
        key,
        base,
        value,
    };
    let record = |RecordAudit { kind, subject, action, repository, digest, reason }| proto::RecordAudit {
        kind,
        subject,
        action,
        repository,
        digest,
        reason,
    };
    proto::ChangeRecords {
        changes: changes.iter().cloned().map(change).collect(),
        audit: audit.cloned().map(record),
    }
}

/// The limits are checked when the command is applied, so that exceeding one is a rejection.
pub(super) fn decode(it: proto::ChangeRecords) -> Command {
    let change = |proto::RecordChange { kind, cluster_local, limit, key, base, value }| {
        let class = if cluster_local { RecordClass::ClusterLocal } else { RecordClass::BackedUp };
        RecordChange { kind, class, limit, key, base, value }
    };
    let record = |proto::RecordAudit { kind, subject, action, repository, digest, reason }| RecordAudit {
        kind,
        subject,
        action,
        repository,
        digest,
        reason,
    };
    Command::ChangeRecords {
        changes: it.changes.into_iter().map(change).collect(),
        audit: it.audit.map(record),
    }
}
