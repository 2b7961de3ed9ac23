//! The tables of the state and how their keys are made.
//!
//! Rows are read in the byte order of their keys. A repository name has no NUL in it, so keys of the form
//! `name NUL rest` are sorted by name, and rows of different repositories are never mixed. A digest is one
//! byte for the algorithm and then its raw bytes, so the digests of a partition are contiguous within an
//! algorithm.

use redb::TableDefinition;
use trow_raft_types::{Algorithm, Digest, NodeId, PartitionId, Reference, RepoName, Tag};

/// A table's definition: bytes to bytes.
pub(super) type Definition = TableDefinition<'static, &'static [u8], &'static [u8]>;

macro_rules! tables {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// One table of the state.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub(super) enum Table { $($(#[$doc])* $name,)* }
        impl Table {
            /// All of them. A table's number is its place here, and part of the state hash and of snapshots.
            pub(super) const ALL: &'static [Table] = &[$(Table::$name,)*];
            /// The name in the file.
            pub(super) const fn name(self) -> &'static str { match self { $(Table::$name => $text,)* } }
        }
    };
}

tables! {
    /// This node's position in the log. Not part of the state hash.
    Consensus = "consensus",
    /// Single values: see [`meta`].
    Meta = "meta",
    /// node → member.
    Member = "member",
    /// node → nothing: members that were removed.
    Removed = "removed",
    /// partition → owners and sources.
    Partition = "partition",
    /// digest → blob.
    Blob = "blob",
    /// node, digest → nothing.
    Away = "away",
    /// repository, digest → link.
    Link = "link",
    /// digest, repository → nothing.
    LinkedIn = "linked_in",
    /// repository, blob, manifest → nothing.
    Use = "use",
    /// repository, child, parent → nothing.
    Child = "child",
    /// repository, digest → manifest.
    Manifest = "manifest",
    /// digest → the manifest's bytes.
    Body = "body",
    /// digest, repository → nothing: the repositories that have the manifest.
    BodyIn = "body_in",
    /// repository, tag → tag.
    Tag = "tag",
    /// repository, digest, tag → nothing.
    TagOf = "tag_of",
    /// repository, subject, digest → descriptor.
    Referrer = "referrer",
    /// node → boot and highest sequence number.
    Proposer = "proposer",
    /// node, boot, seq → the outcome.
    Recent = "recent",
    /// repository, digest → state time: when a manifest of an upstream registry was last requested.
    Cached = "cached",
    /// repository, reference → nothing.
    Pin = "pin",
    /// revision → the policy's document. Only the current one.
    Policy = "policy",
    /// digest → which keys of the current policy signed it.
    Verdict = "verdict",
    /// log index → digest: the verdicts by their age.
    VerdictAt = "verdict_at",
    /// name → a secret that only the nodes can decrypt.
    Sealed = "sealed",
    /// state time, repository, digest → [`RELEASED`] or nothing: links that no manifest uses, by their age.
    UnusedLink = "unused_link",
    /// state time, digest → nothing: blobs without a link, by their age.
    UnlinkedBlob = "unlinked_blob",
    /// repository, digest → a deleted manifest that can be put back.
    Deleted = "deleted",
    /// blob, repository, manifest → nothing: the blobs of deleted manifests.
    DeletedUse = "deleted_use",
    /// repository, tag, log index → where the tag was until that entry.
    FormerTag = "former_tag",
    /// log index, repository, reference → state time: deleted manifests and former tags by their age.
    Undo = "undo",
    /// node, log index, digest → nothing: purged blobs whose files the node may still have.
    Purged = "purged",
    /// revision → the rules of retention. Only the current ones.
    Retention = "retention",
    /// digest → when the manifest was last pulled. Under the empty key: until when pulls are not known.
    Pulled = "pulled",
    /// digest, name → who runs the manifest.
    Running = "running",
    /// repository, reference → when its notice began.
    Due = "due",
    /// backup → state time until which it keeps blobs from being reclaimed.
    Backup = "backup",
    /// revision → the access document. Only the current one.
    Access = "access",
    /// revision → the rules that the Roles of Kubernetes amount to. Only the current ones.
    Roles = "roles",
    /// name → revision and robot.
    Robot = "robot",
    /// receiver of events → the log index up to which it has them.
    Delivered = "delivered",
    /// Progress of the migration of foreign layers: see [`migration`].
    Migration = "migration",
}

/// Marks a link that is unused because its manifest was deleted, and that no client has asked for since.
pub(super) const RELEASED: &[u8] = &[1];

impl Table {
    /// The definition for redb.
    pub(super) const fn definition(self) -> Definition {
        TableDefinition::new(self.name())
    }

    /// Whether its rows are part of the state hash.
    pub(super) const fn is_agreed(self) -> bool {
        !matches!(self, Table::Consensus)
    }

    /// Whether its rows are about the nodes of one cluster, and so are in no backup. All other tables are.
    pub(super) const fn is_about_nodes(self) -> bool {
        use Table::{Away, Backup, Delivered, Member, Partition, Proposer, Purged, Recent, Removed, Sealed};
        matches!(
            self,
            Member | Removed | Partition | Away | Proposer | Recent | Sealed | Purged | Backup | Delivered
        )
    }
}

/// Keys of single values: first those of [`Table::Meta`], then those of [`Table::Consensus`].
pub(super) mod meta {
    pub(crate) const CLUSTER: &[u8] = b"cluster";
    pub(crate) const LEVEL: &[u8] = b"level";
    pub(crate) const RF: &[u8] = b"rf";
    pub(crate) const TIME: &[u8] = b"time";
    pub(crate) const PARTITIONS_BASE: &[u8] = b"partitions_base";
    pub(crate) const BLOBS: &[u8] = b"blobs";
    pub(crate) const BLOB_BYTES: &[u8] = b"blob_bytes";
    pub(crate) const AWAY: &[u8] = b"away";
    pub(crate) const LOST: &[u8] = b"lost";
    pub(crate) const PINS: &[u8] = b"pins";
    pub(crate) const CACHED_BYTES: &[u8] = b"cached_bytes";
    pub(crate) const POLICY: &[u8] = b"policy";
    pub(crate) const VERDICTS: &[u8] = b"verdicts";
    pub(crate) const INDEXED_AT: &[u8] = b"indexed_at";
    /// Present once all manifests stored at lower feature levels have references to their foreign layers.
    pub(crate) const LAYERS_MIGRATED: &[u8] = b"layers_migrated";
    pub(crate) const RETENTION: &[u8] = b"retention";
    pub(crate) const RUNNING_AT: &[u8] = b"running_at";
    pub(crate) const ACCESS: &[u8] = b"access";
    pub(crate) const ROLES: &[u8] = b"roles";
    pub(crate) const ROBOTS: &[u8] = b"robots";
    pub(crate) const LOG_OUTS: &[u8] = b"log_outs";
    /// When the last successful backup ended, in milliseconds since 1970.
    pub(crate) const BACKED_UP_AT: &[u8] = b"backed_up_at";
    /// There while a restore runs: the node that finishes it, or 0.
    pub(crate) const RESTORING: &[u8] = b"restoring";
    /// The prefix of the keys below. Programs of lower levels keep any single value, so a recovery needs no level.
    pub(crate) const ORIGIN: &[u8] = b"origin/";
    /// The node that began this cluster from another one's state.
    pub(crate) const FOUNDER: &[u8] = b"origin/founder";
    /// Before the id of a cluster whose nodes this one took over: the last entry that it has of that one.
    pub(crate) const REPLACED: &[u8] = b"origin/replaced/";
    /// Before the same id: the term and the leader of that entry, and the last entry known to be committed.
    pub(crate) const REPLACED_TERM: &[u8] = b"origin/term/";
    pub(crate) const REPLACED_LEADER: &[u8] = b"origin/leader/";
    pub(crate) const REPLACED_COMMITTED: &[u8] = b"origin/committed/";
    /// When this cluster began, by its founder's clock, in milliseconds since 1970.
    pub(crate) const BEGAN_AT: &[u8] = b"origin/began_at";
    /// Before the id of a node that a recovery declared lost: the cluster that began with that recovery.
    pub(crate) const DECLARED_LOST: &[u8] = b"origin/lost/";
    /// Before the id of a cluster whose backup was restored: which backup.
    pub(crate) const RESTORED: &[u8] = b"origin/restored/";

    /// The key for `cluster` after one of these prefixes.
    pub(crate) fn of_cluster(prefix: &[u8], cluster: u64) -> Vec<u8> {
        [prefix, &cluster.to_be_bytes()].concat()
    }

    pub(crate) const APPLIED: &[u8] = b"applied";
    pub(crate) const LOG_ID: &[u8] = b"log_id";
    pub(crate) const MEMBERSHIP: &[u8] = b"membership";
    pub(crate) const HASH: &[u8] = b"hash";
    pub(crate) const HASH_AT: &[u8] = b"hash_at";
}

/// Prefixes of the keys of [`Table::Migration`]. Its rows have no value.
pub(super) mod migration {
    /// Precedes the repository and digest of the last manifest that was scanned.
    pub(crate) const CURSOR: u8 = 0;
    /// Precedes the repository and digest of a manifest that was stored without its foreign layers after the
    /// feature level rose. The scan may have passed it.
    pub(crate) const LATE: u8 = 1;
    /// Precedes the digest of a layer that the migration found without any link.
    pub(crate) const RESCUED: u8 = 2;

    /// The key of `rest` under one of these prefixes.
    pub(crate) fn key(prefix: u8, rest: &[u8]) -> Vec<u8> {
        [&[prefix], rest].concat()
    }
}

/// The digest as a key's part.
pub(super) fn push_digest(key: &mut Vec<u8>, digest: &Digest) {
    key.push(match digest.algorithm() {
        Algorithm::Sha256 => 1,
        Algorithm::Sha512 => 2,
    });
    key.extend_from_slice(digest.as_bytes());
}

/// The digest at the beginning of `key`, and what follows it.
pub(super) fn split_digest(key: &[u8]) -> Option<(Digest, &[u8])> {
    let (first, rest) = key.split_first()?;
    let algorithm = match first {
        1 => Algorithm::Sha256,
        2 => Algorithm::Sha512,
        _ => return None,
    };
    let (bytes, rest) = rest.split_at_checked(algorithm.size())?;
    Some((Digest::new(algorithm, bytes).ok()?, rest))
}

pub(super) fn digest(digest: &Digest) -> Vec<u8> {
    let mut key = Vec::with_capacity(65);
    push_digest(&mut key, digest);
    key
}

/// What the keys of digests that begin with `bytes` begin with, for each algorithm.
pub(super) fn digest_prefixes(bytes: &[u8]) -> [Vec<u8>; 2] {
    [1, 2].map(|algorithm| [&[algorithm], bytes].concat())
}

pub(super) fn node(node: NodeId) -> [u8; 8] {
    node.0.to_be_bytes()
}

pub(super) fn partition(partition: PartitionId) -> [u8; 2] {
    partition.index().to_be_bytes()
}

/// The prefix of all keys of a repository.
pub(super) fn repo(repo: &RepoName) -> Vec<u8> {
    let mut key = Vec::with_capacity(repo.as_str().len() + 1 + 2 * 65);
    key.extend_from_slice(repo.as_str().as_bytes());
    key.push(0);
    key
}

/// The name at the beginning of `key`, and what follows its NUL.
pub(super) fn split_repo(key: &[u8]) -> Option<(RepoName, &[u8])> {
    let end = key.iter().position(|byte| *byte == 0)?;
    Some((std::str::from_utf8(&key[..end]).ok()?.parse().ok()?, &key[end + 1..]))
}

pub(super) fn repo_digest(name: &RepoName, digest: &Digest) -> Vec<u8> {
    let mut key = repo(name);
    push_digest(&mut key, digest);
    key
}

/// A key of `use` (blob, manifest), `child` (child, parent) or `referrer` (subject, manifest).
pub(super) fn edge(name: &RepoName, to: &Digest, from: &Digest) -> Vec<u8> {
    let mut key = repo_digest(name, to);
    push_digest(&mut key, from);
    key
}

pub(super) fn digest_repo(of: &Digest, name: &RepoName) -> Vec<u8> {
    let mut key = digest(of);
    key.extend_from_slice(name.as_str().as_bytes());
    key
}

pub(super) fn tag(name: &RepoName, tag: &Tag) -> Vec<u8> {
    let mut key = repo(name);
    key.extend_from_slice(tag.as_str().as_bytes());
    key
}

pub(super) fn tag_of(name: &RepoName, digest: &Digest, tag: &Tag) -> Vec<u8> {
    let mut key = repo_digest(name, digest);
    key.extend_from_slice(tag.as_str().as_bytes());
    key
}

/// A tag has no colon, so the text says which of the two it is.
pub(super) fn pin(name: &RepoName, reference: &Reference) -> Vec<u8> {
    let mut key = repo(name);
    key.extend_from_slice(reference.to_string().as_bytes());
    key
}

/// The repository and the reference of a pin.
pub(super) fn split_pin(key: &[u8]) -> Option<(RepoName, Reference)> {
    let (name, rest) = split_repo(key)?;
    Some((name, std::str::from_utf8(rest).ok()?.parse().ok()?))
}

/// A log index, for rows that are sorted by age.
pub(super) fn index(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// A key that is sorted by a log index, a state time or a node first.
pub(super) fn numbered(number: u64, rest: &[u8]) -> Vec<u8> {
    [&number.to_be_bytes(), rest].concat()
}

/// The number at the beginning of `key`, and what follows it.
pub(super) fn split_number(key: &[u8]) -> Option<(u64, &[u8])> {
    key.split_first_chunk().map(|(number, rest)| (u64::from_be_bytes(*number), rest))
}

/// The digest that `key` is.
pub(super) fn only_digest(key: &[u8]) -> Option<Digest> {
    split_digest(key).filter(|(_, rest)| rest.is_empty()).map(|(digest, _)| digest)
}

/// The repository and the digest that `key` is.
pub(super) fn split_repo_digest(key: &[u8]) -> Option<(RepoName, Digest)> {
    split_repo(key).and_then(|(name, rest)| Some((name, only_digest(rest)?)))
}

pub(super) fn deleted_use(blob: &Digest, name: &RepoName, manifest: &Digest) -> Vec<u8> {
    [digest(blob), repo_digest(name, manifest)].concat()
}

/// The prefix of all former places of a tag.
pub(super) fn former_tags(name: &RepoName, of: &Tag) -> Vec<u8> {
    [tag(name, of), vec![0]].concat()
}

pub(super) fn former_tag(name: &RepoName, of: &Tag, until: u64) -> Vec<u8> {
    [&former_tags(name, of)[..], &index(until)].concat()
}

/// The tag in a key of [`Table::FormerTag`].
pub(super) fn tag_of_former(key: &[u8]) -> Option<Tag> {
    let (name, _) = split_repo(key)?.1.split_last_chunk::<9>()?;
    std::str::from_utf8(name).ok()?.parse().ok()
}

pub(super) fn running(of: &Digest, via: &str) -> Vec<u8> {
    [&digest(of), via.as_bytes()].concat()
}

pub(super) fn away(node: NodeId, digest: &Digest) -> Vec<u8> {
    let mut key = node.0.to_be_bytes().to_vec();
    push_digest(&mut key, digest);
    key
}

pub(super) fn recent(node: NodeId, boot: u64, seq: u64) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&node.0.to_be_bytes());
    key[8..16].copy_from_slice(&boot.to_be_bytes());
    key[16..].copy_from_slice(&seq.to_be_bytes());
    key
}

/// The first key after all that begin with `prefix`, if there is one.
pub(super) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return Some(end);
        }
        end.pop();
    }
    None
}

/// The keys of one algorithm's digests in one partition: the first, and the end, which is not included.
pub(super) fn partition_range(algorithm: Algorithm, partition: PartitionId) -> (Vec<u8>, Vec<u8>) {
    let number = match algorithm {
        Algorithm::Sha256 => 1,
        Algorithm::Sha512 => 2,
    };
    let bound = |ten_bits: u32| match u16::try_from(ten_bits << 6) {
        Ok(prefix) => [&[number], &prefix.to_be_bytes()[..]].concat(),
        Err(_) => vec![number + 1],
    };
    let index = u32::from(partition.index());
    (bound(index), bound(index + 1))
}

/// The repository name at the end of a key.
pub(super) fn repo_name(bytes: &[u8]) -> Option<RepoName> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}
