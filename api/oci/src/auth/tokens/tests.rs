//! Tokens: who can make and read them, and for how long they count.

use std::collections::BTreeSet;

use trow_raft_consensus::Metadata;
use trow_raft_state::StoredSeed;
use trow_raft_types::command::{CREDENTIALS_LEVEL, SYSTEM};
use trow_raft_types::{Command, Generation, Member, MemberState, NodeId, TokenSeed};

use super::*;
use crate::auth::signing_keys::{LEVEL, SigningKeys};

const HOUR: Duration = Duration::from_secs(3600);

/// The metadata of a cluster whose members know `level`.
async fn cluster(level: u32) -> (Metadata, tempfile::TempDir) {
    let (dir, id) = (tempfile::tempdir().unwrap(), NodeId(1));
    // Without a delay, the leader would raise the feature level automatically.
    let settings = trow_raft_consensus::Settings {
        level_delay: HOUR,
        ..trow_raft_consensus::Settings::single_node(id, dir.path())
    };
    let metadata = Metadata::open(settings).await.unwrap();
    metadata.initialize(BTreeSet::from([id])).await.unwrap();
    let member = Member {
        id,
        name: "n1".to_owned(),
        zone: String::new(),
        state: MemberState::Active,
        generation: Generation(1),
        max_level: level,
        weight: 1,
        client: String::new(),
        peer: String::new(),
    };
    metadata.bootstrap(1, vec![member]).await;
    (metadata, dir)
}

/// Of a node with this secret.
fn keys(metadata: &Metadata, secret: u8) -> SigningKeys {
    SigningKeys::new(metadata.clone(), Arc::new(move |_, log_outs| [secret + log_outs as u8; 32]), HOUR)
}

fn tokens(metadata: &Metadata, secret: u8) -> Signer {
    keys(metadata, secret).signer(0, None, clock::now_seconds).unwrap()
}

fn alice() -> Holder {
    Holder::User {
        name: "alice".to_owned(),
        fingerprint: Fingerprint::from_hash(b"a hash of enough bytes"),
        loaded_at: None,
        ended_at: None,
    }
}

#[tokio::test]
async fn every_node_of_the_cluster_reads_a_token_and_nobody_else_makes_one() {
    let (metadata, _dir) = cluster(LEVEL).await;
    let (made, now) = (tokens(&metadata, 1), SystemTime::now());
    let scopes = vec!["repository:a/b:pull,push".parse().unwrap()];
    let text = made.issue(alice(), &scopes, now, HOUR.as_secs());
    let read = tokens(&metadata, 1).read(&text, false, now).unwrap();
    assert_eq!((read.holder, read.scopes), (alice(), scopes));
    assert_eq!(tokens(&metadata, 2).read(&text, false, now), None);
    assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
    for at in 0..text.len() {
        let mut forged = text.clone().into_bytes();
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        let forged = String::from_utf8(forged).unwrap();
        let read = made.read(&forged, false, now);
        // The last character has bits that mean nothing.
        assert!(read.is_none() || at + 1 == text.len(), "character {at}");
        assert_eq!(made.read(&text[..at], false, now), None);
    }
}

#[tokio::test]
async fn clocks_may_differ_by_minutes_and_a_body_on_its_way_is_let_in() {
    let (metadata, _dir) = cluster(LEVEL).await;
    let (tokens, made) = (tokens(&metadata, 1), SystemTime::now());
    let text = tokens.issue(Holder::Nobody, &[], made, HOUR.as_secs());
    let counts = |now, streams| tokens.read(&text, streams, now).is_some();
    // A reader whose clock is behind does not find it too early.
    assert!(counts(made - HOUR, false));
    for (after, plain, with_body) in [
        (Duration::ZERO, true, true),
        (HOUR + SKEW - Duration::from_secs(2), true, true),
        (HOUR + SKEW + Duration::from_secs(2), false, true),
        (HOUR * 2 - Duration::from_secs(2), false, true),
        (HOUR * 2 + Duration::from_secs(2), false, false),
    ] {
        assert_eq!(
            (counts(made + after, false), counts(made + after, true)),
            (plain, with_body),
            "{after:?}"
        );
    }
}

#[tokio::test]
async fn tokens_are_agreed_once_every_member_knows_them() {
    let (old, _old) = cluster(LEVEL - 1).await;
    assert!(!keys(&old, 1).tokens_supported());
    let (new, _new) = cluster(LEVEL).await;
    assert!(keys(&new, 1).tokens_supported());
}

#[tokio::test]
async fn a_token_fits_a_header_whatever_it_was_asked_for() {
    let (metadata, _dir) = cluster(LEVEL).await;
    let (tokens, now) = (tokens(&metadata, 1), SystemTime::now());
    let scope = |n: usize| format!("repository:team/some-application-{n}:pull,push").parse().unwrap();
    let scopes: Vec<Scope> = (0..1000).map(scope).collect();
    let text = tokens.issue(alice(), &scopes, now, HOUR.as_secs());
    assert!(text.len() < 7 << 10, "{} bytes", text.len());
    let read = tokens.read(&text, false, now).unwrap().scopes;
    assert!(read.contains(&scopes[999]) && read.contains(&scopes[0]) && read.len() > 20, "{}", read.len());
    // A push that mounts from many repositories, wherever its client puts the one that it writes to.
    let reads = |n: usize| format!("repository:team/some-application-{n}:pull").parse().unwrap();
    for place in [0, 500, 999] {
        let mut scopes: Vec<Scope> = (0..1000).map(reads).collect();
        scopes[place] = scope(place);
        let text = tokens.issue(alice(), &scopes, now, HOUR.as_secs());
        let read = tokens.read(&text, false, now).unwrap().scopes;
        assert!(read.contains(&scopes[place]), "the scope to write at {place} is left out");
    }
}

#[tokio::test]
async fn a_login_ends_on_time_and_neither_kind_of_token_passes_for_the_other() {
    let (metadata, _dir) = cluster(LEVEL).await;
    let (keys, now) = (keys(&metadata, 1), SystemTime::now());
    let signer = keys.signer(0, None, clock::now_seconds).unwrap();
    let (login, token) = (signer.issue_login(alice(), now, 60), signer.issue(alice(), &[], now, 60));
    assert!(signer.read_login(&login, now + Duration::from_secs(58)).is_some());
    assert_eq!(signer.read_login(&login, now + Duration::from_secs(61)), None);
    assert_eq!(signer.read_login(&format!("{LOGIN_PREFIX}{token}"), now), None);
    assert_eq!(signer.read(&login[LOGIN_PREFIX.len()..], false, now), None);
    let after_log_out = keys.signer(1, None, clock::now_seconds).unwrap();
    assert_eq!((after_log_out.read_login(&login, now), after_log_out.read(&token, false, now)), (None, None));
}

#[tokio::test]
async fn a_head_may_use_the_write_scopes_of_a_token_as_long_as_a_push() {
    let (metadata, _dir) = cluster(LEVEL).await;
    let (signer, now) = (tokens(&metadata, 1), SystemTime::now());
    let [push, pull] =
        ["repository:a:pull,push", "repository:b:pull"].map(|scope| scope.parse::<Scope>().unwrap());
    let scopes_after = |scopes: &[Scope], minutes: u32| {
        let token = signer.issue(alice(), scopes, now, HOUR.as_secs());
        signer.read_for_head(&token, now + HOUR / 60 * minutes).map(|token| token.scopes)
    };
    let both = [push.clone(), pull.clone()];
    assert_eq!(scopes_after(&both, 59).as_deref(), Some(&both[..]));
    assert_eq!(scopes_after(&both, 119), Some(vec![push]));
    assert_eq!((scopes_after(&both, 121), scopes_after(&[pull], 70)), (None, None));
}

#[tokio::test]
async fn a_new_cluster_never_accepts_the_key_without_a_seed_and_a_revocation_replaces_the_seed() {
    let ((metadata, _dir), now) = (cluster(CREDENTIALS_LEVEL).await, SystemTime::now());
    let seed = || StoredSeed::read(&metadata.local()).unwrap().unwrap();
    let (first, forged) = (seed(), tokens(&metadata, 1).issue_login(alice(), now, 60));
    let signer = keys(&metadata, 1).signer(0, Some(first), clock::now_seconds).unwrap();
    assert_eq!(signer.read_login(&forged, now), None);
    metadata.propose(SYSTEM, Command::LogOut).await.unwrap();
    assert_ne!(seed().seed, first.seed);
}

#[tokio::test]
async fn after_an_upgrade_the_old_key_ends_with_the_longest_login_whatever_a_token_claims() {
    let (metadata, _dir) = cluster(LEVEL).await;
    let (keys, old, raised) = (keys(&metadata, 1), tokens(&metadata, 1), SystemTime::now());
    let (start, hour) = (clock::seconds(raised), HOUR.as_secs());
    let seed = StoredSeed { revision: 1, seed: TokenSeed([7; 32]), added_at: Some(start * 1000) };
    let after = |seconds: u64| keys.signer(0, Some(seed), || start + seconds).unwrap();
    let is_old = |signer: Signer| old.read_login(&signer.issue_login(alice(), raised, 60), raised).is_some();
    assert!(is_old(after(0)), "a node that has not applied the seed accepts the first tokens");
    assert!(!is_old(after(5)));
    let session = old.issue_session(alice(), raised, 60);
    assert_eq!(after(5).csrf_token(&session), old.csrf_token(&session));
    for forged in
        [old.issue_login(alice(), raised, u64::MAX), old.issue_login(alice(), raised + 100 * HOUR, 60)]
    {
        assert_eq!(after(5).read_login(&forged, raised).unwrap().expires_at(), start + hour);
    }
    let bearer = old.issue(alice(), &[], raised, u64::MAX);
    assert!(after(hour - 1).read(&bearer, true, raised).is_some());
    assert_eq!(after(hour).read(&bearer, true, raised), None);
}
