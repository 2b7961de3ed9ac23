//! Which policy is in force around a pause, with a clock that the tests set.

use std::collections::BTreeSet;

use bytes::Bytes;
use trow_raft_consensus::Settings;
use trow_raft_types::{Command, Generation, Member, MemberState, NodeId, Outcome};

use super::super::pause::PAUSE_THRESHOLD;
use super::super::pause::tests::TestClock;
use super::*;

const BOUND: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const OLD: &str = "version: 1\ndefault: allow\n";
const NEW: &str = "version: 1\ndefault: deny\n";

/// A time after the end of every test.
fn later() -> Instant {
    Instant::now() + HOUR
}

/// A node's metadata, and its current policy.
struct World {
    dir: tempfile::TempDir,
    clock: TestClock,
    current: CurrentPolicy,
}

impl World {
    async fn born() -> World {
        let (dir, me, clock) = (tempfile::tempdir().unwrap(), NodeId(1), TestClock::default());
        let metadata = Metadata::open(Settings::single_node(me, dir.path())).await.unwrap();
        metadata.initialize(BTreeSet::from([me])).await.unwrap();
        let member = Member {
            id: me,
            name: "n1".into(),
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(1),
            max_level: trow_raft_types::command::LEVEL,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        };
        tokio::time::timeout(BOUND, metadata.bootstrap(1, vec![member])).await.unwrap();
        let current = CurrentPolicy {
            after_pause_wait: BOUND,
            ..CurrentPolicy::with_pause_detector(clock.detector(), metadata, Some(HOUR))
        };
        let world = World { dir, clock, current };
        world.set(OLD).await;
        world
    }

    async fn set(&self, policy: &'static str) {
        let document = Bytes::from_static(policy.as_bytes());
        let command = Command::SetPolicy { base: None, document };
        assert_eq!(self.current.metadata.propose("test", command).await.unwrap().outcome, Outcome::Done);
    }

    /// The policy in force, confirmed by a quorum. On a busy machine that may take longer than a review waits.
    async fn confirmed(&self) -> PolicySnapshot {
        let snapshot = async {
            loop {
                if let Ok(snapshot) = self.current.snapshot(later()).await
                    && snapshot.active.stale.is_none()
                {
                    return snapshot;
                }
            }
        };
        tokio::time::timeout(BOUND, snapshot).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_seen_before_a_pause_or_another_policy_is_not_decided_by() {
    let world = World::born().await;
    let snapshot = world.confirmed().await;
    world.clock.pass(PAUSE_THRESHOLD - Duration::from_millis(1));
    assert!(world.current.is_still_current(&snapshot).unwrap(), "a busy machine is no pause");
    world.clock.pass(PAUSE_THRESHOLD);
    assert!(!world.current.is_still_current(&snapshot).unwrap(), "somebody may have set a policy meanwhile");
    let again = world.confirmed().await;
    assert!(world.current.is_still_current(&again).unwrap(), "it was asked for after the pause");
    assert_eq!(again.active.revision, snapshot.active.revision);
    world.set(NEW).await;
    assert!(!world.current.is_still_current(&again).unwrap(), "another policy is here");
    let last = world.confirmed().await;
    assert!(last.active.revision > again.active.revision && world.current.is_still_current(&last).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn how_old_a_policy_may_be_is_measured_from_the_question_and_again_after_the_decision() {
    let mut world = World::born().await;
    world.confirmed().await;
    world.current.metadata.shutdown().await;
    for _ in 0..(HOUR.as_millis() / PAUSE_THRESHOLD.as_millis()) {
        world.clock.pass(PAUSE_THRESHOLD - Duration::from_millis(1));
        world.current.pauses.now();
    }
    let snapshot = world.current.snapshot(later()).await.unwrap();
    let age = snapshot.active.stale.and_then(|Staleness(age)| age).expect("nobody confirmed it");
    assert!(age > HOUR - Duration::from_secs(30) && age < HOUR, "{age:?}");
    assert!(world.current.is_still_current(&snapshot).unwrap());
    while world.current.expiry(world.current.staleness()).is_none() {
        world.clock.pass(PAUSE_THRESHOLD / 2);
        world.current.pauses.now();
    }
    assert!(!world.current.is_still_current(&snapshot).unwrap(), "it is too old by now");
    let why = world.current.snapshot(later()).await.unwrap().expired.unwrap();
    assert!(why.contains("3600 s, longer than webhook.max_staleness"), "{why}");

    // As when the machine slept: the real age counts.
    *world.current.confirmed.get_mut() = Some(world.current.pauses.now());
    world.current.after_pause_wait = Duration::ZERO;
    assert_eq!(world.current.snapshot(later()).await.unwrap().expired, None);
    world.clock.pass(HOUR);
    assert!(world.current.snapshot(later()).await.unwrap().expired.is_some());
    world.current.max_staleness = None;
    assert_eq!(world.current.snapshot(later()).await.unwrap().expired, None, "by default there is no limit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_pause_it_is_waited_for_a_quorum_and_without_one_only_for_a_while() {
    let World { dir, clock, current } = World::born().await;
    current.metadata.shutdown().await;
    let CurrentPolicy { metadata, .. } = current;
    drop(metadata);
    // The node starts again as a member. The election takes longer than a review usually waits.
    let metadata = Metadata::open(Settings::single_node(NodeId(1), dir.path())).await.unwrap();
    let mut current = CurrentPolicy {
        after_pause_wait: BOUND,
        ..CurrentPolicy::with_pause_detector(clock.detector(), metadata, Some(HOUR))
    };
    *current.confirmed.get_mut() = Some(current.pauses.now());
    clock.pass(2 * PAUSE_THRESHOLD);
    assert_eq!(current.confirm_wait(later()), BOUND);
    let snapshot = current.snapshot(later()).await.unwrap();
    assert_eq!(snapshot.active.stale, None, "it decides by what it had before the pause");

    current.after_pause_wait = AFTER_PAUSE_WAIT;
    assert_eq!(current.confirm_wait(later()), AFTER_PAUSE_WAIT);
    assert_eq!(current.confirm_wait(Instant::now()), CONFIRM_WAIT, "nobody waits that long");
    let step = Duration::from_millis(100);
    for passed in 1..AFTER_PAUSE_WAIT.as_millis() / step.as_millis() {
        clock.pass(step);
        assert_eq!(
            current.confirm_wait(later()),
            (AFTER_PAUSE_WAIT - step * passed as u32).max(CONFIRM_WAIT)
        );
    }
    clock.pass(step);
    assert_eq!(current.confirm_wait(later()), CONFIRM_WAIT);
}
