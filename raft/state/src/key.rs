//! The metadata store's tables and key encodings.
//!
//! Rows are sorted bytewise by key. Repository names contain no NUL, so keys of the form `name NUL rest` sort
//! by name and each repository's rows are contiguous. A digest is encoded as an algorithm byte followed by its
//! raw bytes, so a partition's digests are contiguous within each algorithm.

mod table;

use trow_raft_types::{Algorithm, Digest, NodeId, PartitionId, Reference, RepoName, Tag};

pub(super) use table::Table;

/// Marks a link that is unreferenced because its manifest was deleted, and has not been requested since.
pub(super) const RELEASED: &[u8] = &[1];

/// Keys of singleton values: first those in [`Table::Meta`], then those in [`Table::Consensus`].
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
    pub(crate) const REPLICATION: &[u8] = b"replication";
    pub(crate) const RUNNING_AT: &[u8] = b"running_at";
    pub(crate) const ACCESS: &[u8] = b"access";
    pub(crate) const ROLES: &[u8] = b"roles";
    pub(crate) const ROBOTS: &[u8] = b"robots";
    pub(crate) const LOG_OUTS: &[u8] = b"log_outs";
    pub(crate) const KEPT_ACCESS: &[u8] = b"kept_access";
    pub(crate) const PUBLIC_IMPORTS_UNTIL: &[u8] = b"public_imports_until";
    pub(crate) const SAFE_DEFAULTS_SINCE: &[u8] = b"safe_defaults_since";
    /// The completion time of the last successful backup, in Unix milliseconds.
    pub(crate) const BACKED_UP_AT: &[u8] = b"backed_up_at";
    /// Present during a restore: the ID of the node that finishes it, or 0.
    pub(crate) const RESTORING: &[u8] = b"restoring";
    /// The prefix of the following keys. Builds at lower feature levels preserve unknown singleton values, so
    /// recovery does not depend on the feature level.
    pub(crate) const ORIGIN: &[u8] = b"origin/";
    /// The node that bootstrapped this cluster from another cluster's metadata.
    pub(crate) const FOUNDER: &[u8] = b"origin/founder";
    /// Followed by a replaced cluster's ID: the index of the last entry inherited from that cluster.
    pub(crate) const REPLACED: &[u8] = b"origin/replaced/";
    /// Followed by the same ID: that entry's term and leader, and the last index known to be committed.
    pub(crate) const REPLACED_TERM: &[u8] = b"origin/term/";
    pub(crate) const REPLACED_LEADER: &[u8] = b"origin/leader/";
    pub(crate) const REPLACED_COMMITTED: &[u8] = b"origin/committed/";
    /// This cluster's bootstrap time by the founder's clock, in Unix milliseconds.
    pub(crate) const BEGAN_AT: &[u8] = b"origin/began_at";
    /// Followed by the ID of a node that a recovery declared lost: the cluster that the recovery created.
    pub(crate) const DECLARED_LOST: &[u8] = b"origin/lost/";
    /// Followed by the ID of a cluster whose backup was restored: the backup's ID.
    pub(crate) const RESTORED: &[u8] = b"origin/restored/";

    /// Returns the key for `cluster` under one of these prefixes.
    pub(crate) fn of_cluster(prefix: &[u8], cluster: u64) -> Vec<u8> {
        [prefix, &cluster.to_be_bytes()].concat()
    }

    pub(crate) const APPLIED: &[u8] = b"applied";
    pub(crate) const LOG_ID: &[u8] = b"log_id";
    pub(crate) const MEMBERSHIP: &[u8] = b"membership";
    pub(crate) const HASH: &[u8] = b"hash";
    pub(crate) const HASH_AT: &[u8] = b"hash_at";
}

/// Key prefixes of [`Table::Migration`], whose rows have empty values.
pub(super) mod migration {
    /// Precedes the repository and digest of the last manifest that was scanned.
    pub(crate) const CURSOR: u8 = 0;
    /// Precedes the repository and digest of a manifest that was stored without its foreign layers after the
    /// feature level rose. The scan may have passed it.
    pub(crate) const LATE: u8 = 1;
    /// Precedes the digest of a layer that the migration found without any link.
    pub(crate) const RESCUED: u8 = 2;

    /// Returns the key for `rest` under one of these prefixes.
    pub(crate) fn key(prefix: u8, rest: &[u8]) -> Vec<u8> {
        [&[prefix], rest].concat()
    }
}

/// Appends the encoded digest to `key`.
pub(super) fn push_digest(key: &mut Vec<u8>, digest: &Digest) {
    key.push(match digest.algorithm() {
        Algorithm::Sha256 => 1,
        Algorithm::Sha512 => 2,
    });
    key.extend_from_slice(digest.as_bytes());
}

/// Splits `key` into its leading digest and the remainder.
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

/// Returns, for each algorithm, the key prefix of the digests that start with `bytes`.
pub(super) fn digest_prefixes(bytes: &[u8]) -> [Vec<u8>; 2] {
    [1, 2].map(|algorithm| [&[algorithm], bytes].concat())
}

pub(super) fn node(node: NodeId) -> [u8; 8] {
    node.0.to_be_bytes()
}

pub(super) fn partition(partition: PartitionId) -> [u8; 2] {
    partition.index().to_be_bytes()
}

/// Returns the prefix of all keys of a repository.
pub(super) fn repo(repo: &RepoName) -> Vec<u8> {
    let mut key = Vec::with_capacity(repo.as_str().len() + 1 + 2 * 65);
    key.extend_from_slice(repo.as_str().as_bytes());
    key.push(0);
    key
}

/// Splits `key` into its leading repository name and the remainder after the NUL.
pub(super) fn split_repo(key: &[u8]) -> Option<(RepoName, &[u8])> {
    let end = key.iter().position(|byte| *byte == 0)?;
    Some((std::str::from_utf8(&key[..end]).ok()?.parse().ok()?, &key[end + 1..]))
}

pub(super) fn repo_digest(name: &RepoName, digest: &Digest) -> Vec<u8> {
    let mut key = repo(name);
    push_digest(&mut key, digest);
    key
}

/// Encodes a key of `use` (blob, manifest), `child` (child, parent) or `referrer` (subject, manifest).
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

/// Encodes a repository and a reference. Tags contain no colon, so they cannot be confused with digests.
pub(super) fn pin(name: &RepoName, reference: &Reference) -> Vec<u8> {
    let mut key = repo(name);
    key.extend_from_slice(reference.to_string().as_bytes());
    key
}

/// Decodes a key created by [`pin`].
pub(super) fn split_pin(key: &[u8]) -> Option<(RepoName, Reference)> {
    let (name, rest) = split_repo(key)?;
    Some((name, std::str::from_utf8(rest).ok()?.parse().ok()?))
}

/// Encodes a log index, for rows sorted by age.
pub(super) fn index(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// Encodes a key that sorts first by a log index, cluster time or node ID.
pub(super) fn numbered(number: u64, rest: &[u8]) -> Vec<u8> {
    [&number.to_be_bytes(), rest].concat()
}

/// Splits `key` into its leading number and the remainder.
pub(super) fn split_number(key: &[u8]) -> Option<(u64, &[u8])> {
    key.split_first_chunk().map(|(number, rest)| (u64::from_be_bytes(*number), rest))
}

/// Decodes a key that consists of exactly one digest.
pub(super) fn only_digest(key: &[u8]) -> Option<Digest> {
    split_digest(key).filter(|(_, rest)| rest.is_empty()).map(|(digest, _)| digest)
}

/// Decodes a key that consists of exactly a repository and a digest.
pub(super) fn split_repo_digest(key: &[u8]) -> Option<(RepoName, Digest)> {
    split_repo(key).and_then(|(name, rest)| Some((name, only_digest(rest)?)))
}

pub(super) fn deleted_use(blob: &Digest, name: &RepoName, manifest: &Digest) -> Vec<u8> {
    [digest(blob), repo_digest(name, manifest)].concat()
}

/// Returns the key prefix of a tag's previous targets.
pub(super) fn former_tags(name: &RepoName, of: &Tag) -> Vec<u8> {
    [tag(name, of), vec![0]].concat()
}

pub(super) fn former_tag(name: &RepoName, of: &Tag, until: u64) -> Vec<u8> {
    [&former_tags(name, of)[..], &index(until)].concat()
}

/// Extracts the tag from a [`Table::FormerTag`] key.
pub(super) fn tag_of_former(key: &[u8]) -> Option<Tag> {
    let (name, _) = split_repo(key)?.1.split_last_chunk::<9>()?;
    std::str::from_utf8(name).ok()?.parse().ok()
}

/// Encodes a revision of the policy that is stored in `table`.
pub(super) fn revision(table: Table, revision: u64) -> Vec<u8> {
    [&[table as u8][..], &index(revision)].concat()
}

/// Encodes an event of a sink. With an empty `id`, it is the prefix of all the sink's events.
pub(super) fn event(sink: &str, id: &str) -> Vec<u8> {
    [sink, "\0", id].concat().into_bytes()
}

/// Encodes a generic record. With an empty `key`, it is the prefix of all records of the kind.
pub(super) fn record(kind: &str, key: &str) -> Vec<u8> {
    [kind, "\0", key].concat().into_bytes()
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

/// Returns the exclusive upper bound of the keys that start with `prefix`, if there is one.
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

/// Returns the half-open key range of a partition's digests for one algorithm.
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

/// Decodes the repository name at the end of a key.
pub(super) fn repo_name(bytes: &[u8]) -> Option<RepoName> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}
