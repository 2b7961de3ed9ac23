//! The rows of replication rules, and their keys.

mod record;

use prost::Message as _;
use trow_raft_types::replication::{PUSH_PREFIX, PrimaryPosition, SECONDARY_PREFIX, WorkItem};
use trow_raft_types::{ClusterId, Reference, RepoName};

use crate::StateError;
use crate::key::{self, Table, meta};
pub use crate::proto::{Queued as QueueRow, Rule as RuleRow, RuleRepo as RuleRepoRow};
use crate::row::Row;
use crate::rows::Rows;
pub use record::{Record, Seen};

/// The tables whose keys start with the ID of a rule or a record.
pub(crate) const TABLES: [Table; 5] =
    [Table::RuleRepo, Table::Seen, Table::Queue, Table::QueueOrder, Table::PurgeRecord];

/// A part of a rule's queue. Within each kind of item, a lower number has a higher priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// References that a client is waiting for.
    Urgent = 0,
    /// References in a repository in which a client wants to delete.
    Soon = 1,
    /// All other references.
    Normal = 2,
    /// Listings of repositories in which a client wants to delete.
    UrgentListing = 3,
    /// All other listings.
    Listing = 4,
    /// Failed items, ordered by retry time.
    Failed = 5,
}

impl RuleRow {
    /// Returns the start of the last pass whose images have all arrived, or 0. `caught_up_at` ignores failed images.
    pub fn last_complete_pass(&self) -> u64 {
        self.complete_at.unwrap_or(self.caught_up_at)
    }

    /// Returns whether the rule has `mode: secondary`.
    pub fn is_secondary(&self) -> bool {
        self.identity.starts_with(SECONDARY_PREFIX)
    }

    /// Returns whether this is a `secondary` rule that is finished.
    pub fn is_promoted(&self) -> bool {
        self.is_finished && self.is_secondary()
    }

    /// Returns whether the rule pushes to its remote.
    pub fn is_push(&self) -> bool {
        self.identity.starts_with(PUSH_PREFIX)
    }

    /// Returns whether the rule's passes queue listings. Otherwise, a pass compares the repositories itself.
    pub(crate) fn queues_listings(&self) -> bool {
        !self.is_secondary() && !self.is_push()
    }

    /// Returns the last known position of the primary, once the rule has been approved.
    pub fn primary(&self) -> Option<PrimaryPosition> {
        self.primary_cluster.map(|id| PrimaryPosition {
            cluster: ClusterId(id),
            index: self.primary_index,
            acknowledged: self.primary_acknowledged,
        })
    }
}

impl QueueRow {
    /// Returns whether the item is in this lane.
    pub fn is_in(&self, lane: Lane) -> bool {
        self.lane == lane as u32
    }
}

macro_rules! protobuf_rows {
    ($($row:ty = $table:literal),*) => {$(
        impl Row for $row {
            const TABLE: &'static str = $table;

            fn encode(&self) -> Vec<u8> {
                self.encode_to_vec()
            }

            fn decode(bytes: &[u8]) -> Option<Self> {
                prost::Message::decode(bytes).ok()
            }
        }
    )*};
}

protobuf_rows!(RuleRow = "rule", RuleRepoRow = "rule_repo", QueueRow = "queue");

/// Returns the key of a repository, which is also the prefix of its items.
pub(crate) fn repo_key(rule: u64, repo: &RepoName) -> Vec<u8> {
    key::numbered(rule, &key::repo(repo))
}

pub(crate) fn item_key(rule: u64, item: &WorkItem) -> Vec<u8> {
    key::numbered(rule, &encode_item(item))
}

pub(crate) fn seen_key(rule: u64, repo: &RepoName, reference: &Reference) -> Vec<u8> {
    key::numbered(rule, &key::pin(repo, reference))
}

pub(crate) fn order_key(rule: u64, item: &WorkItem, row: &QueueRow) -> Vec<u8> {
    [key::numbered(rule, &[row.lane as u8]), key::numbered(row.position, &encode_item(item))].concat()
}

fn encode_item(WorkItem { repo, reference }: &WorkItem) -> Vec<u8> {
    reference.as_ref().map_or_else(|| key::repo(repo), |reference| key::pin(repo, reference))
}

pub(crate) fn decode_item(key: &[u8]) -> Option<WorkItem> {
    match key::split_repo(key)? {
        (repo, []) => Some(WorkItem { repo, reference: None }),
        _ => key::split_pin(key).map(|(repo, reference)| WorkItem { repo, reference: Some(reference) }),
    }
}

/// Returns all rules with their names.
pub(crate) fn rules(rows: &impl Rows) -> Result<Vec<(String, RuleRow)>, StateError> {
    rows.collect(Table::Rule, &[], |name, row| {
        Some((String::from_utf8(name.to_vec()).ok()?, Row::decode(row)?))
    })
}

/// Returns the unfinished `secondary` rule with its name, if there is one.
pub(crate) fn secondary(rows: &impl Rows) -> Result<Option<(String, RuleRow)>, StateError> {
    // Every push asks, and most clusters have no rules.
    if rows.number(Table::Meta, meta::REPLICATION)? == 0 {
        return Ok(None);
    }
    Ok(rules(rows)?.into_iter().find(|(_, rule)| rule.is_secondary() && !rule.is_finished))
}

/// Returns the lowest ID that has rows in `table` although no rule uses it.
pub(crate) fn first_orphan(rows: &impl Rows, table: Table) -> Result<Option<u64>, StateError> {
    let ids = |(_, rule): (_, RuleRow)| match table {
        Table::Seen if rule.is_push() => [rule.record().ids, rule.push_record().ids].concat(),
        Table::Seen | Table::PurgeRecord => rule.record().ids,
        _ => vec![rule.id],
    };
    let live: Vec<u64> = rules(rows)?.into_iter().flat_map(ids).collect();
    let mut from = 0;
    loop {
        let mut found = None;
        rows.scan(table, &key::index(from), None, &mut |key, _| {
            found = key::split_number(key).map(|(id, _)| id);
            Ok(false)
        })?;
        match found {
            Some(id) if live.contains(&id) => from = id + 1,
            orphan => return Ok(orphan),
        }
    }
}

/// Returns whether a row from another node can be decoded.
pub(crate) fn is_valid(table: Table, key: &[u8], value: &[u8]) -> bool {
    let rest = key::split_number(key).map(|(_, rest)| rest).unwrap_or_default();
    match table {
        Table::Rule => {
            std::str::from_utf8(key).is_ok()
                && <RuleRow as Row>::decode(value)
                    .is_some_and(|row| row.id < u64::MAX && !row.records.contains(&u64::MAX))
        }
        Table::RuleRepo => {
            decode_item(rest).is_some_and(|item| item.reference.is_none())
                && <RuleRepoRow as Row>::decode(value).is_some()
        }
        Table::Seen => key::split_pin(rest).is_some() && Seen::decode(value).is_some(),
        Table::PurgeRecord => key::only_digest(rest).is_some() && value.len() == 8,
        Table::Queue => decode_item(rest).is_some() && <QueueRow as Row>::decode(value).is_some(),
        Table::QueueOrder => rest.get(9..).and_then(decode_item).is_some(),
        _ => false,
    }
}
