//! Entry points for fuzz targets. Each accepts any bytes, asserts invariants, and returns whether the input was
//! valid.
//!
//! The tests run them on the corpus in `chaos-tests/fuzz/corpus`.

use std::cell::RefCell;

use bytes::Bytes;
use prost::Message as _;
use trow_raft_types::Tag;
use trow_raft_types::codec::{self, CodecError};
use trow_raft_types::command::NewManifest;
use trow_raft_types::name::{REPO_NAME_MAX, TAG_MAX};
use trow_raft_types::{
    ClusterId, Command, Digest, Envelope, Evidence, Generation, Member, MemberState, NodeId, Planted,
    Reference, RepoName,
};

use crate::apply::batch;
use crate::{ApplyEntry, State, key};

/// A repository name and a tag: exactly the spec's grammar, in one spelling.
pub fn names(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let (repo, tag) = (text.parse::<RepoName>(), text.parse::<Tag>());
    assert_eq!(repo.is_ok(), is_repo_name(text), "{text:?} is a repository name or it is not");
    assert_eq!(tag.is_ok(), is_tag(text), "{text:?} is a tag or it is not");
    if let Ok(repo) = &repo {
        assert_eq!((repo.as_str(), repo.to_string().as_str()), (text, text));
        assert!(!text.starts_with('/') && text.split('/').all(|part| !part.is_empty() && part != ".."));
        repo_keys(repo);
    }
    if let Ok(tag) = &tag {
        assert_eq!((tag.as_str(), tag.to_string().as_str()), (text, text));
        assert!(!text.contains(['/', ':', '%', '?', '#']) && text != "..", "{text:?} changes a path");
    }
    repo.is_ok() || tag.is_ok()
}

/// A digest: one spelling, whole, and the same through every form that it takes.
pub fn digests(bytes: &[u8]) -> bool {
    let raw = codec::digest_from(bytes);
    if let Ok(digest) = raw {
        assert_eq!(codec::digest_bytes(&digest), bytes);
        assert_eq!(digest.to_string().parse(), Ok(digest));
    }
    let parsed = std::str::from_utf8(bytes).ok().and_then(|text| Some((text, text.parse::<Digest>().ok()?)));
    let Some((text, digest)) = parsed else { return raw.is_ok() };
    assert_eq!(digest.to_string(), text);
    let hex = text.split_once(':').map(|(_, hex)| hex);
    assert_eq!(hex, Some(digest.hex().as_str()));
    assert_eq!(digest.hex().len(), 2 * digest.algorithm().size());
    assert_eq!(Digest::new(digest.algorithm(), digest.as_bytes()), Ok(digest));
    assert_eq!(codec::digest_from(&codec::digest_bytes(&digest)), Ok(digest));
    let ten_bits = u16::from_be_bytes([digest.as_bytes()[0], digest.as_bytes()[1]]) >> 6;
    assert_eq!(digest.partition().index(), ten_bits);
    digest_keys(&digest);
    true
}

/// Checks that commands and outcomes survive re-encoding, and that applying a command never fails.
pub fn commands(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(applied) = codec::decode_applied(bytes.clone()) {
        assert_eq!(codec::decode_applied(codec::encode_applied(&applied)).ok(), Some(applied));
    }
    let envelope = match codec::decode_envelope(bytes.clone()) {
        Ok(envelope) => envelope,
        Err(CodecError::Corrupt(_)) => {
            assert!(trow_raft_types::proto::Envelope::decode(bytes).is_err());
            return false;
        }
        Err(_) => return false,
    };
    let again = codec::encode_envelope(&envelope);
    assert_eq!(again.len(), bytes.len(), "a field was lost or made up");
    assert_eq!(codec::decode_envelope(again).ok().as_ref(), Some(&envelope));
    apply(envelope);
    true
}

thread_local! {
    static SEEDED: RefCell<Option<State>> = const { RefCell::new(None) };
}

/// The applied index of the seeded store.
const LAST: u64 = 11;

/// Applies a command to a store seeded with a variety of rows. Panics unless it produces an outcome, because
/// an error would terminate every node that applies the command.
fn apply(envelope: Envelope) {
    SEEDED.with_borrow_mut(|seeded| {
        let state = seeded.get_or_insert_with(seed);
        let entry =
            ApplyEntry { index: LAST + 1, log_id: Bytes::new(), envelope: Some(envelope), membership: None };
        // Apply it twice to simulate a retry.
        let again = ApplyEntry { index: LAST + 2, ..entry.clone() };
        match batch(state.overlay(), &[entry, again], &state.versions, Planted::NONE) {
            Ok((outcomes, ..)) => assert_eq!(outcomes.len(), 2),
            Err(error) => panic!("a command ends every process: {error}"),
        }
    });
}

/// Checks that a repository name round-trips through keys that start or end with it.
fn repo_keys(repo: &RepoName) {
    let digest = Digest::sha256(b"");
    let key = key::repo_digest(repo, &digest);
    let split = key::split_repo(&key).and_then(|(name, rest)| Some((name, key::split_digest(rest)?.0)));
    assert_eq!(split, Some((repo.clone(), digest)));
    let key = key::digest_repo(&digest, repo);
    let (_, rest) = key::split_digest(&key).expect("a digest");
    assert_eq!(key::repo_name(rest).as_ref(), Some(repo));
}

/// Checks that a digest round-trips through its key, and that the key is in its partition's range.
fn digest_keys(digest: &Digest) {
    let key = key::digest(digest);
    assert_eq!(key::split_digest(&key), Some((*digest, &[][..])));
    let (from, to) = key::partition_range(digest.algorithm(), digest.partition());
    assert!(from <= key && key < to);
}

fn seed() -> State {
    let state = State::in_memory().expect("in memory");
    let (node, repo) = (NodeId(1), "a".parse::<RepoName>().expect("a name"));
    let cached = "f/h/a".parse::<RepoName>().expect("a name");
    let (blob, generation) = (Digest::sha256(b"blob"), Generation(1));
    let member = Member {
        id: node,
        name: "n1".to_owned(),
        zone: String::new(),
        state: MemberState::Joining,
        generation,
        max_level: trow_raft_types::command::LEVEL,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    };
    let manifest = NewManifest {
        digest: Digest::sha256(b"manifest"),
        media_type: "m".to_owned(),
        artifact_type: None,
        bytes: Bytes::from_static(b"manifest"),
        blobs: vec![blob],
        children: Vec::new(),
        subject: Some(Digest::sha256(b"subject")),
        descriptor: Some(Bytes::from_static(b"{}")),
        foreign_layers: None,
        source_order: None,
        marks: Default::default(),
    };
    let owners = (0..2).filter_map(trow_raft_types::PartitionId::new).map(|id| (id, vec![node])).collect();
    let commands = [
        Command::Bootstrap { cluster: ClusterId(1), rf: 1, level: trow_raft_types::command::LEVEL },
        Command::ChangeMember { member },
        Command::SetMemberState { node, state: MemberState::Active },
        Command::SetPartitions { owners, base: 0 },
        Command::CommitBlob {
            repo: repo.clone(),
            digest: blob,
            size: 4,
            evidence: vec![Evidence { node, generation }],
        },
        Command::PutCached {
            repo: cached.clone(),
            manifest: manifest.clone(),
            tag: Some(("t".parse().expect("a tag"), 0)),
        },
        Command::SetPins {
            add: vec![(cached, Reference::Tag("t".parse().expect("a tag")))],
            remove: Vec::new(),
        },
        Command::PutManifest {
            repo,
            manifest,
            tags: vec!["t".parse().expect("a tag")],
            condition: None,
            sparse: false,
        },
        Command::SetPolicy { base: Some(0), document: Bytes::from_static(b"version: 1") },
        Command::PutVerdict { digest: blob, revision: 9, signed_by: vec!["k".to_owned()] },
        Command::PutSealed { name: "s".to_owned(), base: 0, ciphertext: Bytes::from_static(b"x") },
    ];
    let entries: Vec<ApplyEntry> =
        (1..).zip(commands).map(|(index, command)| entry(node, index, command)).collect();
    let outcomes = state.apply(&entries).expect("in memory");
    assert!(outcomes.iter().all(|applied| applied.outcome == trow_raft_types::Outcome::Done), "{outcomes:?}");
    assert_eq!(entries.len() as u64, LAST);
    state
}

fn entry(node: NodeId, index: u64, command: Command) -> ApplyEntry {
    let level = command.level();
    let envelope = Envelope {
        node,
        boot: 1,
        seq: index,
        now: 0,
        actor: "x".to_owned(),
        level,
        command,
        request: Default::default(),
    };
    ApplyEntry { index, log_id: Bytes::new(), envelope: Some(envelope), membership: None }
}

/// `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(\/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*`, read from the left.
fn is_repo_name(text: &str) -> bool {
    let word =
        |text: &str| text.trim_start_matches(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit()).len();
    let mut rest = text;
    loop {
        let left = word(rest);
        if left == rest.len() {
            return false;
        }
        rest = &rest[rest.len() - left..];
        if rest.is_empty() {
            return text.len() <= REPO_NAME_MAX;
        }
        let dashes = rest.len() - rest.trim_start_matches('-').len();
        let separator = match rest.as_bytes() {
            [b'/' | b'.', ..] => 1,
            [b'_', b'_', ..] => 2,
            [b'_', ..] => 1,
            _ if dashes > 0 => dashes,
            _ => return false,
        };
        rest = &rest[separator..];
    }
}

/// `[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}`.
fn is_tag(text: &str) -> bool {
    let mut characters = text.chars();
    let word = |c: char| matches!(c, 'a'..='z' | 'A'..='Z' | '0'..='9' | '_');
    let first = characters.next().is_some_and(word);
    first && text.len() <= TAG_MAX && characters.all(|c| word(c) || c == '.' || c == '-')
}

#[cfg(test)]
#[path = "../../../chaos-tests/fuzz/replay.rs"]
mod replay;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_of_names_is_read_as_the_spec_says() {
        replay::corpus("names", names);
    }

    #[test]
    fn the_corpus_of_digests_is_read_in_one_spelling() {
        replay::corpus("digests", digests);
    }

    #[test]
    fn the_corpus_of_log_entries_is_decoded_and_applied_without_a_panic() {
        replay::corpus("log_entries", commands);
    }
}
