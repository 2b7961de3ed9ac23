//! Limits on sizes and counts.
//!
//! The size limits are nested so that every committed entry can be sent: manifest < entry < batch < RPC.
//! A descriptor may repeat a manifest's annotations, so an entry can be more than twice the size of its
//! manifest.

/// Largest manifest that clients may push, in bytes.
pub const MANIFEST_MAX: usize = 4 << 20;
/// Maximum size of an encoded log entry, in bytes. Larger entries are rejected before they are proposed.
pub const ENTRY_MAX: usize = 10 << 20;
/// Maximum length of an actor's name, in bytes. A tag's history stores several of them.
pub const ACTOR_MAX: usize = 4 << 10;
/// Maximum total size of the entries in one AppendEntries, in bytes, unless it has only one entry.
pub const BATCH_MAX: usize = 12 << 20;
/// Largest gRPC message between peers, in bytes.
pub const RPC_MAX: usize = 16 << 20;
/// Maximum total size of one node's in-flight proposals, in bytes.
pub const PROPOSALS_IN_FLIGHT: usize = 64 << 20;
/// Number of outcomes kept per proposer, which also limits its number of in-flight proposals.
pub const OUTCOMES_PER_PROPOSER: u64 = 1024;
/// Number of previous digests kept in a tag's history.
pub const TAG_HISTORY: usize = 10;
/// Maximum number of links, blobs or manifests that one entry collects, deletes or restores. Pushes wait
/// while the entry is applied.
pub const STEP: usize = 64;
/// Maximum number of pins in the cluster.
pub const PINS_MAX: u64 = 10_000;
/// Largest policy document, in bytes.
pub const POLICY_MAX: usize = 1 << 20;
/// Maximum number of stored signature verification results.
pub const VERDICTS_MAX: u64 = 10_000;
/// Maximum number of keys in one signature verification result.
pub const SIGNERS_MAX: usize = 256;
/// Maximum length of a signing key's name, in bytes.
pub const SIGNER_NAME_MAX: usize = 256;
/// Maximum number of sealed secrets in the cluster.
pub const SEALED_COUNT_MAX: u64 = 16;
/// Maximum length of a sealed secret's name, in bytes.
pub const SEALED_NAME_MAX: usize = 64;
/// Maximum size of a sealed secret, in bytes.
pub const SEALED_MAX: usize = 64 << 10;
/// Duration for which a backup's hold pauses garbage collection unless it is renewed, in milliseconds of
/// cluster time.
pub const BACKUP_HOLD: u64 = 10 * 60 * 1000;
/// Maximum number of concurrent backups.
pub const BACKUPS_MAX: u64 = 64;
/// Maximum number of event sinks.
pub const EVENT_SINKS_MAX: usize = 256;
/// Maximum number of events that are set aside for one sink.
pub const EVENTS_ASIDE_MAX: usize = 1000;
/// Maximum number of records that one command changes.
pub const RECORD_CHANGES_MAX: usize = 64;
/// Maximum length of the name of a kind of record, in bytes.
pub const RECORD_KIND_MAX: usize = 64;
/// Maximum length of a record's key, in bytes.
pub const RECORD_KEY_MAX: usize = 1024;
/// Maximum size of a record's value, in bytes.
pub const RECORD_VALUE_MAX: usize = 1 << 20;

/// Maximum number of voters. Additional members are learners, which also store all metadata.
pub const VOTERS_MAX: usize = 5;
