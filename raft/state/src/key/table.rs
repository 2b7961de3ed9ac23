//! The tables of the metadata store, each with its number, name and class.

use redb::TableDefinition;
use trow_raft_types::RecordClass;

/// A redb table definition with byte keys and values.
pub(crate) type Definition = TableDefinition<'static, &'static [u8], &'static [u8]>;

/// Where the rows of a table belong. The class applies to the whole table, so a secret that must stay out of
/// backups needs a table of its own.
#[derive(Clone, Copy)]
enum Class {
    /// To this node. They are not part of the state hash.
    Local,
    /// To this cluster's nodes. Backups omit them.
    NotBackedUp,
    /// To the registry's content and configuration. Backups include them.
    BackedUp,
}

macro_rules! tables {
    ($($(#[$doc:meta])* $name:ident = ($number:literal, $text:literal, $class:ident),)*) => {
        /// A table of the metadata store. Its number is part of the state hash, snapshots and backups.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(crate) enum Table { $($(#[$doc])* $name = $number,)* }
        impl Table {
            /// All tables, indexed by their numbers.
            pub(crate) const ALL: &'static [Table] = &[$(Table::$name,)*];
            /// Returns the table's name in the database file.
            pub(crate) const fn name(self) -> &'static str { match self { $(Table::$name => $text,)* } }
            const fn class(self) -> Class { match self { $(Table::$name => Class::$class,)* } }
        }
        $(const _: () = assert!(Table::ALL[$number] as u8 == $number, "add a table last, with the next number");)*
    };
}

tables! {
    /// This node's position in the log. Not part of the state hash.
    Consensus = (0, "consensus", Local),
    /// Singleton values: see [`super::meta`].
    Meta = (1, "meta", BackedUp),
    /// node → member.
    Member = (2, "member", NotBackedUp),
    /// node → nothing: members that were removed.
    Removed = (3, "removed", NotBackedUp),
    /// partition → owners and sources.
    Partition = (4, "partition", NotBackedUp),
    /// digest → blob.
    Blob = (5, "blob", BackedUp),
    /// node, digest → nothing.
    Away = (6, "away", NotBackedUp),
    /// repository, digest → link.
    Link = (7, "link", BackedUp),
    /// digest, repository → nothing.
    LinkedIn = (8, "linked_in", BackedUp),
    /// repository, blob, manifest → nothing.
    Use = (9, "use", BackedUp),
    /// repository, child, parent → nothing.
    Child = (10, "child", BackedUp),
    /// repository, digest → manifest.
    Manifest = (11, "manifest", BackedUp),
    /// digest → the manifest's bytes.
    Body = (12, "body", BackedUp),
    /// digest, repository → nothing: the repositories that contain the manifest.
    BodyIn = (13, "body_in", BackedUp),
    /// repository, tag → tag.
    Tag = (14, "tag", BackedUp),
    /// repository, digest, tag → nothing.
    TagOf = (15, "tag_of", BackedUp),
    /// repository, subject, digest → descriptor.
    Referrer = (16, "referrer", BackedUp),
    /// node → boot and highest sequence number.
    Proposer = (17, "proposer", NotBackedUp),
    /// node, boot, seq → the outcome.
    Recent = (18, "recent", NotBackedUp),
    /// repository, digest → cluster time at which a cached manifest was last requested.
    Cached = (19, "cached", BackedUp),
    /// repository, reference → nothing.
    Pin = (20, "pin", BackedUp),
    /// revision → the admission policy.
    Policy = (21, "policy", BackedUp),
    /// digest → the keys of the current policy that signed the manifest.
    Verdict = (22, "verdict", BackedUp),
    /// log index → digest: verdicts ordered by age.
    VerdictAt = (23, "verdict_at", BackedUp),
    /// name → a secret that only the nodes can decrypt.
    Sealed = (24, "sealed", NotBackedUp),
    /// cluster time, repository, digest → [`super::RELEASED`] or nothing: unreferenced links ordered by age.
    UnusedLink = (25, "unused_link", BackedUp),
    /// cluster time, digest → nothing: unlinked blobs ordered by age.
    UnlinkedBlob = (26, "unlinked_blob", BackedUp),
    /// repository, digest → a deleted manifest that can be restored.
    Deleted = (27, "deleted", BackedUp),
    /// blob, repository, manifest → nothing: the blobs of deleted manifests.
    DeletedUse = (28, "deleted_use", BackedUp),
    /// repository, tag, log index → the tag's target before that entry.
    FormerTag = (29, "former_tag", BackedUp),
    /// log index, repository, reference → cluster time: deleted manifests and former tags ordered by age.
    Undo = (30, "undo", BackedUp),
    /// node, log index, digest → nothing: purged blobs whose files the node may still have.
    Purged = (31, "purged", NotBackedUp),
    /// revision → the retention policy.
    Retention = (32, "retention", BackedUp),
    /// digest → time of the last pull. The empty key stores the time until which pulls are unknown.
    Pulled = (33, "pulled", BackedUp),
    /// digest, name → the workloads that run the manifest.
    Running = (34, "running", BackedUp),
    /// repository, reference → the start of its retention notice period.
    Due = (35, "due", BackedUp),
    /// backup → cluster time at which its garbage collection hold expires, and the destination that it locks.
    Backup = (36, "backup", NotBackedUp),
    /// revision → the access policy.
    Access = (37, "access", BackedUp),
    /// revision → the access rules derived from Kubernetes Roles. Only the current revision is kept.
    Roles = (38, "roles", BackedUp),
    /// name → revision and robot account.
    Robot = (39, "robot", BackedUp),
    /// event sink → the log index up to which events have been delivered.
    Delivered = (40, "delivered", NotBackedUp),
    /// Progress of the foreign layer migration: see [`super::migration`].
    Migration = (41, "migration", BackedUp),
    /// policy's table number, revision → the time, actor and size of a revision that is kept.
    Revision = (42, "revision", BackedUp),
    /// event sink, NUL, event ID → an event that the sink has rejected, as JSON.
    EventAside = (43, "event_aside", NotBackedUp),
    /// revision → the replication policy.
    Replication = (44, "replication", BackedUp),
    /// name → the state of a replication rule.
    Rule = (45, "rule", BackedUp),
    /// rule ID, repository → its state under the rule.
    RuleRepo = (46, "rule_repo", BackedUp),
    /// record ID, repository, reference → the source's digest when a rule last handled it, and its deletion here.
    Seen = (47, "seen", BackedUp),
    /// rule ID, repository, optional reference → an item that is waiting or has failed.
    Queue = (48, "queue", BackedUp),
    /// rule ID, lane, position, repository, optional reference → nothing: the queue in order.
    QueueOrder = (49, "queue_order", BackedUp),
    /// record ID, digest → the log index at which the manifest or blob was purged.
    PurgeRecord = (50, "purge_record", BackedUp),
    /// kind, NUL, key → revision and value of a generic record. kind → the kind's last revision and its count.
    Record = (51, "record", BackedUp),
    /// Like [`Table::Record`], for the records that backups omit.
    LocalRecord = (52, "local_record", NotBackedUp),
}

impl Table {
    /// Returns the table for generic records of this class.
    pub(crate) const fn of_records(class: RecordClass) -> Table {
        match class {
            RecordClass::BackedUp => Table::Record,
            RecordClass::ClusterLocal => Table::LocalRecord,
        }
    }

    /// Returns the redb table definition.
    pub(crate) const fn definition(self) -> Definition {
        TableDefinition::new(self.name())
    }

    /// Returns whether the table's rows are included in the state hash.
    pub(crate) const fn is_hashed(self) -> bool {
        !matches!(self.class(), Class::Local)
    }

    /// Returns whether the table is specific to one cluster's nodes. Backups include all other tables.
    pub(crate) const fn is_node_state(self) -> bool {
        matches!(self.class(), Class::NotBackedUp)
    }
}
