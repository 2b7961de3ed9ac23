//! Limits on sizes and counts.
//!
//! The limits in bytes are nested, so that every committed entry can be sent: manifest < entry < batch < RPC.
//! A descriptor may repeat a manifest's annotations, so an entry may be more than twice as large as its
//! manifest.

/// Largest manifest that clients may push, in bytes.
pub const MANIFEST_MAX: usize = 4 << 20;
/// Largest encoded log entry, in bytes. A larger one is refused before it is proposed.
pub const ENTRY_MAX: usize = 10 << 20;
/// Longest name of an actor, in bytes. A tag remembers several of them.
pub const ACTOR_MAX: usize = 4 << 10;
/// Largest size of all entries in one AppendEntries, in bytes, unless it is a single entry.
pub const BATCH_MAX: usize = 12 << 20;
/// Largest gRPC message between peers, in bytes.
pub const RPC_MAX: usize = 16 << 20;
/// Bytes of proposals that one node may have in flight.
pub const PROPOSALS_IN_FLIGHT: usize = 64 << 20;
/// Outcomes remembered per proposer, and so the most proposals that it may have in flight.
pub const OUTCOMES: u64 = 1024;
/// Earlier digests of a tag that are remembered.
pub const TAG_HISTORY: usize = 10;
/// How many links, blobs or manifests one entry reclaims, deletes or restores. Pushes wait while it is applied.
pub const STEP: usize = 64;
/// Most pins in the cluster.
pub const PINS_MAX: u64 = 10_000;
/// Most bytes of the state that cached manifests and their tags may take together, as
/// [`trow_raft_state::View::cached_weight`] counts them. Everybody who may pull can add to them, and every node
/// has them all on its disk. An image needs some KiB, so there is room for more images than a cluster runs.
pub const CACHED_MAX: u64 = if cfg!(test) { 1 << 20 } else { 1 << 30 };
/// Most tags of one cached manifest. They are all removed with it in one step.
pub const CACHED_TAGS_MAX: u64 = if cfg!(test) { 20 } else { 1000 };
/// After removing this many tags, one `ReclaimCached` leaves the rest to the next.
pub const RECLAIMED_TAGS: u64 = 10 * CACHED_TAGS_MAX;
/// Largest policy document, in bytes.
pub const POLICY_MAX: usize = 1 << 20;
/// Most verdicts on signatures that the cluster remembers.
pub const VERDICTS_MAX: u64 = 10_000;
/// Most keys in one verdict, and the longest of their names in bytes.
pub const SIGNERS_MAX: usize = 256;
/// See [`SIGNERS_MAX`].
pub const SIGNER_MAX: usize = 256;
/// Most sealed secrets in the cluster, the longest of their names, and the largest of them in bytes.
pub const SEALED_COUNT_MAX: u64 = 16;
/// See [`SEALED_COUNT_MAX`].
pub const SEALED_NAME_MAX: usize = 64;
/// See [`SEALED_COUNT_MAX`].
pub const SEALED_MAX: usize = 64 << 10;
/// How long a backup keeps blobs from being reclaimed unless it renews its hold, in milliseconds of state time.
pub const BACKUP_HOLD: u64 = 10 * 60 * 1000;
/// Most backups at once.
pub const BACKUPS_MAX: u64 = 64;
/// Most robots in the cluster.
pub const ROBOTS_MAX: u64 = if cfg!(test) { 5 } else { 10_000 };
/// Most receivers of events.
pub const RECEIVERS_MAX: usize = 256;
/// Most voters. Further members are learners, which have the full state too.
pub const VOTERS_MAX: usize = 5;
