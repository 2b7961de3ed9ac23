//! Validates rows received from another node.
//!
//! A row that passes can later be decoded by this build. Decoding an invalid row would terminate the process.

use bytes::Bytes;
use prost::Message as _;
use trow_raft_types::codec::decode_applied;
use trow_raft_types::command::RunningImage;
use trow_raft_types::{Digest, NodeId, Partition, PartitionId, Tag};

use crate::hash::HashAt;
use crate::key::{self, Table, meta, migration, only_digest as digest};
use crate::row::{
    self, BlobRow, DeletedManifest, FormerTag, LinkRow, ManifestRow, Moment, RecordRow, RecordSummary,
    RevisionRow, RobotRow, Row, SealedRow, TagRow, VerdictRow,
};
use crate::{proto, replication};

/// Returns whether `key` and `value` form a valid row of `table`. A manifest body must match its digest.
pub(super) fn row(table: Table, key: &[u8], value: &[u8]) -> bool {
    match table {
        Table::Consensus if key == meta::HASH_AT => HashAt::decode(value).is_some(),
        // The consensus layer validates these values.
        Table::Consensus if key == meta::LOG_ID || key == meta::MEMBERSHIP => true,
        Table::Consensus | Table::Meta => number(value).is_some(),
        Table::Member => number(key).is_some_and(|id| row::decode_member(NodeId(id), value).is_ok()),
        Table::Removed => number(key).is_some(),
        Table::Partition => partition(key) && Partition::decode(value).is_some(),
        Table::Blob => digest(key).is_some() && BlobRow::decode(value).is_some(),
        Table::Away | Table::UnlinkedBlob => after_number(key).and_then(digest).is_some(),
        Table::Link => in_repo(key, 1) && LinkRow::decode(value).is_some(),
        Table::LinkedIn | Table::BodyIn => {
            key::split_digest(key).is_some_and(|(_, name)| key::repo_name(name).is_some())
        }
        Table::Use | Table::Child | Table::Referrer => in_repo(key, 2),
        Table::Manifest => in_repo(key, 1) && ManifestRow::decode(value).is_some(),
        Table::Body => digest(key).is_some_and(|found| Digest::of(found.algorithm(), value) == found),
        Table::Tag => {
            key::split_repo(key).is_some_and(|(_, rest)| tag(rest)) && TagRow::decode(value).is_some()
        }
        Table::TagOf => key::split_repo(key)
            .and_then(|(_, rest)| key::split_digest(rest))
            .is_some_and(|(_, rest)| tag(rest)),
        Table::Proposer => number(key).is_some() && proto::Proposer::decode(value).is_ok(),
        Table::Cached => in_repo(key, 1) && number(value).is_some(),
        Table::Pin => key::split_pin(key).is_some(),
        Table::Policy | Table::Retention | Table::Access | Table::Roles | Table::Replication => {
            number(key).is_some()
        }
        Table::Rule
        | Table::RuleRepo
        | Table::Seen
        | Table::Queue
        | Table::QueueOrder
        | Table::PurgeRecord => replication::is_valid(table, key, value),
        Table::Robot => std::str::from_utf8(key).is_ok() && RobotRow::decode(value).is_some(),
        Table::Record | Table::LocalRecord => match std::str::from_utf8(key) {
            Ok(text) if text.contains('\0') => RecordRow::decode(value).is_some(),
            Ok(_) => RecordSummary::decode(value).is_some(),
            Err(_) => false,
        },
        Table::Delivered => std::str::from_utf8(key).is_ok() && number(value).is_some(),
        Table::Revision => key.len() == 9 && RevisionRow::decode(value).is_some(),
        Table::EventAside => std::str::from_utf8(key).is_ok() && std::str::from_utf8(value).is_ok(),
        Table::Verdict => digest(key).is_some() && VerdictRow::decode(value).is_some(),
        Table::VerdictAt => number(key).is_some() && digest(value).is_some(),
        Table::Sealed => std::str::from_utf8(key).is_ok() && SealedRow::decode(value).is_some(),
        Table::UnusedLink => after_number(key).is_some_and(|rest| in_repo(rest, 1)),
        Table::Deleted => key::split_repo_digest(key)
            .zip(DeletedManifest::decode(value))
            .is_some_and(|((_, named), row)| Digest::of(named.algorithm(), &row.body) == named),
        Table::DeletedUse => key::split_digest(key).is_some_and(|(_, rest)| in_repo(rest, 1)),
        Table::FormerTag => key::tag_of_former(key).is_some() && FormerTag::decode(value).is_some(),
        Table::Undo => after_number(key).and_then(key::split_pin).is_some() && number(value).is_some(),
        Table::Purged => after_number(key).and_then(after_number).and_then(digest).is_some(),
        Table::Pulled => (key.is_empty() || digest(key).is_some()) && Moment::decode(value).is_some(),
        Table::Running => {
            RunningImage::decode(value).is_some_and(|row| key::running(&row.digest, &row.via) == key)
        }
        Table::Due => key::split_pin(key).is_some() && Moment::decode(value).is_some(),
        Table::Backup => number(key).is_some() && after_number(value).is_some(),
        Table::Migration => match key.split_first() {
            Some((&(migration::CURSOR | migration::LATE), rest)) => in_repo(rest, 1),
            Some((&migration::RESCUED, rest)) => digest(rest).is_some(),
            _ => false,
        },
        Table::Recent => key.len() == 24 && decode_applied(Bytes::copy_from_slice(value)).is_ok(),
    }
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

fn partition(key: &[u8]) -> bool {
    key.try_into().is_ok_and(|index| PartitionId::new(u16::from_be_bytes(index)).is_some())
}

/// Returns the remainder of `key` after its leading number.
fn after_number(key: &[u8]) -> Option<&[u8]> {
    key::split_number(key).map(|(_, rest)| rest)
}

/// Returns whether `key` consists of a repository followed by exactly `digests` digests.
fn in_repo(key: &[u8], digests: usize) -> bool {
    let Some((_, mut rest)) = key::split_repo(key) else { return false };
    for _ in 0..digests {
        let Some((_, after)) = key::split_digest(rest) else { return false };
        rest = after;
    }
    rest.is_empty()
}

fn tag(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| text.parse::<Tag>().is_ok())
}
