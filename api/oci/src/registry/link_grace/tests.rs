//! Renewals of links, with and without a leader.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use trow_raft_types::Outcome;

use super::*;

/// What was proposed, and whether there is a leader.
#[derive(Default)]
struct Log {
    entries: Mutex<Vec<Vec<Link>>>,
    leaderless: AtomicBool,
    slow: AtomicBool,
    busy: AtomicBool,
}

fn link_grace(log: &Arc<Log>) -> LinkGrace {
    let log = log.clone();
    let propose: Propose = Arc::new(move |command| {
        let log = log.clone();
        Box::pin(async move {
            let Command::WantLinks { links } = command else { panic!("{command:?}") };
            if log.slow.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_secs(60)).await;
            }
            if log.leaderless.load(Ordering::Relaxed) {
                return Err(ProposeError::NoLeader);
            }
            if log.busy.load(Ordering::Relaxed) {
                return Err(ProposeError::Busy);
            }
            // Long enough for others to come meanwhile.
            tokio::time::sleep(Duration::from_millis(20)).await;
            log.entries.lock().push(links);
            Ok(Applied { index: 1, outcome: Outcome::Done })
        })
    });
    LinkGrace::with_proposer(propose, Duration::from_secs(10))
}

fn link(n: usize) -> Link {
    (format!("r{}", n % 7).parse().unwrap(), Digest::sha256(&[n as u8]))
}

#[tokio::test]
async fn questions_that_come_together_share_an_entry() {
    let log = Arc::new(Log::default());
    let link_grace = link_grace(&log);
    let asks = (0..300).map(|n| {
        let (link_grace, (repo, digest)) = (link_grace.clone(), link(n % 100));
        async move { link_grace.renew(&repo, &digest).await }
    });
    assert!(futures::future::join_all(asks).await.into_iter().all(|renewed| renewed));
    let entries = log.entries.lock();
    assert!(entries.len() <= 3, "{} entries for what came at once", entries.len());
    let all: BTreeSet<Link> = entries.iter().flatten().cloned().collect();
    assert_eq!(all.len(), (0..100).map(link).collect::<BTreeSet<_>>().len());
}

#[tokio::test]
async fn without_a_leader_the_answer_does_not_wait_and_the_link_is_wanted_later() {
    let log = Arc::new(Log::default());
    log.leaderless.store(true, Ordering::Relaxed);
    let link_grace = link_grace(&log);
    let (repo, digest) = link(1);
    let began = Instant::now();
    assert!(link_grace.renew(&repo, &digest).await, "nothing is reclaimed without a leader");
    assert!(began.elapsed() < Duration::from_millis(500) && log.entries.lock().is_empty());
    log.leaderless.store(false, Ordering::Relaxed);
    while log.entries.lock().is_empty() {
        assert!(began.elapsed() < RETRY_INTERVAL * 10, "it is forgotten");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(*log.entries.lock(), [vec![(repo, digest)]]);
}

#[tokio::test]
async fn an_answer_waits_for_a_bounded_while() {
    let log = Arc::new(Log::default());
    log.slow.store(true, Ordering::Relaxed);
    let link_grace = link_grace(&log);
    let (repo, digest) = link(1);
    let pending = tokio::time::timeout(WAIT + Duration::from_millis(100), link_grace.renew(&repo, &digest));
    assert_eq!(pending.await, Ok(false), "a slow quorum is taken for none");
}

#[tokio::test]
async fn a_leader_that_is_busy_is_asked_again_before_the_client_hears() {
    let log = Arc::new(Log::default());
    log.busy.store(true, Ordering::Relaxed);
    let link_grace = link_grace(&log);
    let (repo, digest) = link(1);
    let asked = tokio::spawn(async move { link_grace.renew(&repo, &digest).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!asked.is_finished(), "a busy leader is taken for none");
    log.busy.store(false, Ordering::Relaxed);
    assert!(asked.await.unwrap());
    assert_eq!(log.entries.lock().len(), 1);
}
