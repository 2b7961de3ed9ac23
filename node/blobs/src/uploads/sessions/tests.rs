//! Sessions in use stay, others expire, and the limits count what is open.

use std::time::Duration;

use trow_api_oci::ByteStream;

use super::*;
use crate::uploads::body;

const LIMITS: UploadLimits =
    UploadLimits { expiry: Duration::from_secs(10), max_sessions: 2, max_bytes: 100 };

fn session(id: u128, expiry: u64) -> Arc<Session> {
    let status = SessionStatus::new(1, NodeId(1));
    Session::new((UploadId(id), "a".parse().unwrap(), None), status, Content::Gone, expiry)
}

#[test]
fn sessions_and_bytes_are_limited_and_given_back() {
    let sessions = Sessions::new(LIMITS);
    let mut first = sessions.usage.reserve().unwrap();
    let second = sessions.usage.reserve().unwrap();
    assert_eq!(sessions.usage.reserve().err(), Some(Fault::TooMany));
    drop(second);
    let mut second = sessions.usage.reserve().unwrap();
    first.charge(60).unwrap();
    assert_eq!(second.charge(41), Err(Fault::TooMany));
    second.charge(40).unwrap();
    drop(second);
    first.charge(40).unwrap();
    assert_eq!(sessions.usage.reserve().err(), Some(Fault::TooMany), "no byte is left for it");
    drop(first);
    assert!(sessions.usage.reserve().is_ok());
}

#[test]
fn a_session_belongs_to_its_repository_and_ends_at_its_expiry() {
    let sessions = Sessions::new(LIMITS);
    sessions.insert(session(1, 100));
    sessions.insert(session(2, 200));
    assert!(sessions.get(UploadId(1), &"a".parse().unwrap()).is_ok());
    assert_eq!(sessions.get(UploadId(1), &"b".parse().unwrap()).err(), Some(Fault::Unknown));
    assert_eq!(sessions.expire(100), 1);
    assert_eq!(sessions.get(UploadId(1), &"a".parse().unwrap()).err(), Some(Fault::Unknown));
    sessions.get(UploadId(2), &"a".parse().unwrap()).unwrap().extend_expiry(300);
    assert_eq!(sessions.expire(299), 0);
}

#[tokio::test]
async fn a_session_in_use_does_not_expire() {
    let sessions = Sessions::new(LIMITS);
    let busy = session(1, 100);
    sessions.insert(busy.clone());
    let state = busy.lock().await.unwrap();
    assert_eq!(sessions.expire(100), 0);
    assert!(sessions.contains(&busy));
    drop(state);
    assert_eq!(sessions.expire(100), 1);
    assert!(!sessions.contains(&busy));
}

#[test]
fn figures_count_what_is_open() {
    let sessions = Sessions::new(LIMITS);
    for id in 1..=6 {
        let session = session(id, 100);
        session.update(|status| {
            status.coordinator = NodeId(if id == 2 { 2 } else { 1 });
            (status.closed, status.ended) = (id == 5, id == 6);
        });
        sessions.insert(session);
    }
    let mut reservation = sessions.usage.reserve().unwrap();
    reservation.charge(7).unwrap();
    assert_eq!(sessions.stats(NodeId(1)), UploadStats { coordinated: 3, replicated: 1, bytes: 7 });
    drop(reservation);
    assert_eq!(sessions.stats(NodeId(2)), UploadStats { coordinated: 1, replicated: 3, bytes: 0 });
}

#[test]
fn an_older_home_takes_no_mirror_from_a_later_one() {
    let sessions = Sessions::new(LIMITS);
    let of_term = |term| {
        let session = session(1, 100);
        session.update(|status| status.term = term);
        session
    };
    sessions.insert_replica(of_term(2)).unwrap();
    assert_eq!(sessions.insert_replica(of_term(1)), Err(Fault::Stale { term: 2 }));
    sessions.insert_replica(of_term(2)).unwrap();
    sessions.insert_replica(of_term(3)).unwrap();
}

#[test]
fn the_memory_of_closed_sessions_is_bounded() {
    let sessions = Sessions::new(LIMITS);
    for id in 0..CLOSED_MAX as u128 + 5 {
        let session = session(id, 100);
        session.update(|status| status.closed = true);
        sessions.insert(session);
        sessions.record_closed(UploadId(id));
    }
    assert!(sessions.get(UploadId(4), &"a".parse().unwrap()).is_err());
    assert!(sessions.get(UploadId(5), &"a".parse().unwrap()).is_ok());
}

#[tokio::test]
async fn a_second_request_interrupts_a_body_that_does_not_end() {
    let session = session(1, 100);
    let first = session.lock().await.unwrap();
    let mut interrupts = session.interrupts();
    let held = tokio::spawn(async move {
        interrupts.wait_for(|waiting| *waiting > 0).await.unwrap();
        drop(first);
    });
    session.lock().await.unwrap();
    held.await.unwrap();
    assert_eq!(*session.interrupts().borrow(), 0);
}

#[tokio::test]
async fn a_request_that_has_not_begun_to_read_its_body_is_interrupted_as_well() {
    let session = session(1, 100);
    let first = session.lock().await.unwrap();
    let mut second = Box::pin(session.interrupt());
    assert!(futures::poll!(&mut second).is_pending());
    let mut endless: ByteStream = Box::pin(futures::stream::pending());
    let error =
        body::next(&mut endless, &mut session.interrupts(), Duration::from_secs(60)).await.unwrap_err();
    assert!(matches!(error, Fault::Unavailable { .. }), "{error:?}");
    drop(first);
    second.await.unwrap();
}

#[tokio::test]
async fn cut_off_uploads_are_dropped_before_idle_ones_and_active_ones_never() {
    let (dir, repo) = (tempfile::tempdir().unwrap(), "a".parse().unwrap());
    let store = Store::open(dir.path(), trow_raft_types::Planted::NONE).unwrap();
    let sessions = Sessions::new(UploadLimits { max_sessions: 4, ..LIMITS });
    let begin = |id| {
        let staged =
            sessions.stage(&store, (UploadId(id), &repo, None), SessionStatus::new(1, NodeId(1)), 100);
        staged.inspect(|session| sessions.insert(session.clone()))
    };
    let all @ [_, later, earlier, busy] = &[1, 2, 3, 4].map(|id| begin(id).unwrap());
    let open = || all.each_ref().map(|session| sessions.contains(session));
    assert_eq!(begin(5).err(), Some(Fault::TooMany));
    for session in [busy, earlier, later] {
        session.mark_interrupted();
    }
    let _request = busy.lock().await.unwrap();
    begin(5).unwrap();
    assert_eq!(open(), [true, true, false, true]);

    let idle = Instant::now() + abandoned::ABANDONED_AFTER;
    sessions.drop_abandoned(idle, &|| sessions.usage.is_exhausted());
    assert_eq!(sessions.drop_abandoned(Instant::now(), &|| true).files, 0);
    assert_eq!(open(), [true, false, false, true]);
    sessions.drop_abandoned(idle, &|| true);
    assert_eq!(open(), [false, false, false, true]);
}
