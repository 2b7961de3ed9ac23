//! Password checks: limits, and a file of users that changes.

use super::*;
use futures::future::join_all;

const LIMITS: Limits = Limits { running: 1, pending: 6, per_client: 4, wait: Duration::from_secs(60) };

fn file(users: &[(&str, &str)]) -> Htpasswd {
    let line = |(name, password): &(&str, &str)| format!("{name}:{}\n", bcrypt::hash(password, 5).unwrap());
    Htpasswd::parse(&users.iter().map(line).collect::<String>()).unwrap()
}

fn address(last: u8) -> Option<IpAddr> {
    Some([127, 0, 0, last].into())
}

/// How many checks are at work or waiting.
fn waiting(users: &Users) -> usize {
    users.0.lock().pending_from.values().sum()
}

#[tokio::test]
async fn a_changed_file_counts_at_once() {
    let users = Users::with_limits(file(&[("alice", "old"), ("bob", "b")]), LIMITS);
    for _ in 0..2 {
        assert_eq!(users.verify("alice", b"old", None).await, Ok(true));
        assert_eq!(users.verify("alice", b"new", None).await, Ok(false));
    }
    users.replace(file(&[("alice", "new")]));
    assert_eq!(users.verify("alice", b"old", None).await, Ok(false));
    assert_eq!(users.verify("alice", b"new", None).await, Ok(true));
    assert_eq!(users.verify("bob", b"b", None).await, Ok(false));
}

#[tokio::test]
async fn a_check_of_the_old_file_is_not_remembered_for_the_new_one() {
    let users = Users::with_limits(file(&[("alice", "old")]), LIMITS);
    // Nothing can be decided while this is held.
    let slot = users.0.slots.acquire().await.unwrap();
    let (asked, old) = (users.clone(), users.clone());
    let asked = tokio::spawn(async move { asked.verify("alice", b"old", None).await });
    while waiting(&old) == 0 {
        tokio::task::yield_now().await;
    }
    users.replace(file(&[("alice", "new")]));
    drop(slot);
    assert_eq!(asked.await.unwrap(), Ok(true));
    assert_eq!(users.verify("alice", b"old", None).await, Ok(false));
    assert_eq!(waiting(&users), 0);
}

#[test]
fn what_was_given_by_a_line_ends_with_it_and_a_line_to_come_is_believed_for_a_while() {
    let (old, new) = (file(&[("alice", "old"), ("bob", "b")]), file(&[("alice", "new")]));
    let [of_old, of_new] = [&old, &new].map(|file| file.fingerprint("alice").unwrap());
    let bob = old.fingerprint("bob").unwrap();
    let users = Users::with_limits(old, LIMITS);
    let known =
        |name, fingerprint| [Some(u64::MAX), None].map(|loaded| users.accepts(name, fingerprint, loaded));
    assert_eq!(known("alice", of_old), [true, true]);
    assert_eq!(known("alice", of_new), [true, false], "another node has the new file already");
    users.replace(new);
    assert_eq!(known("alice", of_new), [true, true]);
    assert_eq!((known("alice", of_old), known("bob", bob)), ([false; 2], [false; 2]));
    users.replace(Htpasswd::default());
    assert_eq!(known("alice", of_new), [false; 2]);
}

#[tokio::test]
async fn the_same_credentials_are_checked_once() {
    let users = Users::with_limits(file(&[("alice", "a")]), LIMITS);
    // Far more than may wait.
    let all = join_all((0..100).map(|_| users.verify("alice", b"a", address(1)))).await;
    assert!(all.iter().all(|right| *right == Ok(true)), "{all:?}");
    assert_eq!(waiting(&users), 0);
}

#[tokio::test]
async fn a_flood_of_guesses_is_refused_and_the_others_get_in() {
    let users = Users::with_limits(file(&[("alice", "a"), ("bob", "b")]), LIMITS);
    assert_eq!(users.verify("alice", b"a", address(1)).await, Ok(true));
    let slot = users.0.slots.acquire().await.unwrap();
    let guesses = (0..20).map(|n| {
        let users = users.clone();
        tokio::spawn(async move { users.verify("alice", format!("guess {n}").as_bytes(), address(9)).await })
    });
    let guesses: Vec<_> = guesses.collect();
    while waiting(&users) < LIMITS.per_client {
        tokio::task::yield_now().await;
    }
    // Whoever is known does not wait; whoever comes from elsewhere has a place in the queue.
    assert_eq!(users.verify("alice", b"a", address(9)).await, Ok(true));
    let (other, bob) = (users.clone(), "bob");
    let other = tokio::spawn(async move { other.verify(bob, b"b", address(2)).await });
    while waiting(&users) <= LIMITS.per_client {
        tokio::task::yield_now().await;
    }
    drop(slot);
    assert_eq!(other.await.unwrap(), Ok(true));
    let guesses: Vec<_> = join_all(guesses).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(guesses.iter().filter(|guess| **guess == Ok(false)).count(), LIMITS.per_client, "{guesses:?}");
    assert_eq!(guesses.iter().filter(|guess| **guess == Err(Busy)).count(), 20 - LIMITS.per_client);
    assert_eq!(waiting(&users), 0);
}

#[test]
fn a_network_of_ipv6_counts_as_one_address() {
    let network = |address: &str| network(address.parse().unwrap()).to_string();
    assert_eq!(network("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
    assert_eq!(network("192.0.2.7"), "192.0.2.7");
    assert_eq!(network("::ffff:192.0.2.7"), "192.0.2.7");
}

#[tokio::test]
async fn the_queue_is_bounded_for_all_together() {
    let users = Users::with_limits(file(&[("alice", "a")]), LIMITS);
    let slot = users.0.slots.acquire().await.unwrap();
    let ask = |n: u8| {
        let users = users.clone();
        tokio::spawn(async move { users.verify("alice", &[n], address(n)).await })
    };
    let asked: Vec<_> = (0..LIMITS.pending as u8).map(ask).collect();
    while waiting(&users) < LIMITS.pending {
        tokio::task::yield_now().await;
    }
    assert_eq!(users.verify("alice", b"late", address(100)).await, Err(Busy));
    drop(slot);
    for asked in asked {
        assert_eq!(asked.await.unwrap(), Ok(false));
    }
}

#[tokio::test]
async fn nobody_waits_for_ever() {
    let users =
        Users::with_limits(file(&[("alice", "a")]), Limits { wait: Duration::from_millis(20), ..LIMITS });
    let slot = users.0.slots.acquire().await.unwrap();
    assert_eq!(users.verify("alice", b"a", None).await, Err(Busy));
    drop(slot);
    // What was begun is finished all the same.
    while waiting(&users) > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(users.verify("alice", b"a", None).await, Ok(true));
}

#[test]
fn a_revoked_token_stays_revoked_after_a_restart() {
    let before = Users::new(file(&[("alice", "old"), ("bob", "b")]));
    let restarted = Users::new(file(&[("alice", "new")]));
    for name in ["alice", "bob"] {
        let (fingerprint, loaded_at) = before.fingerprint(name).unwrap();
        assert!(!restarted.accepts(name, fingerprint, Some(loaded_at)), "{name}");
    }
}
