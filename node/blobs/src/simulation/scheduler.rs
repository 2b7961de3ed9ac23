//! Runs the tasks of one simulation on this thread, in an order and at times determined by the seed.
//!
//! Time advances only when no task is ready. All randomness comes from this module.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use trow_raft_types::NodeId;

thread_local! {
    static RUNNING: RefCell<Option<Scheduler>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Scheduler {
    now: Duration,
    random: u64,
    spawned: u64,
    tasks: BTreeMap<u64, Task>,
    timers: BTreeMap<Duration, Vec<Waker>>,
    /// A set, since Tokio's channels wake their waiters in no fixed order.
    ready: Arc<Mutex<BTreeSet<u64>>>,
}

struct Task {
    /// The node whose crash cancels the task.
    owner: Option<NodeId>,
    future: BoxFuture<'static, ()>,
    waker: Waker,
}

struct MakeReady(u64, Arc<Mutex<BTreeSet<u64>>>);

impl Wake for MakeReady {
    fn wake(self: Arc<Self>) {
        self.1.lock().insert(self.0);
    }
}

/// Ends all tasks when it is dropped.
pub struct Running;

impl Drop for Running {
    fn drop(&mut self) {
        drop(RUNNING.take());
    }
}

fn with<T>(work: impl FnOnce(&mut Scheduler) -> T) -> T {
    RUNNING.with_borrow_mut(|running| work(running.as_mut().expect("no simulation runs on this thread")))
}

/// Begins a simulation on this thread.
pub fn begin(seed: u64) -> Running {
    RUNNING.set(Some(Scheduler { random: mix(seed), ..Scheduler::default() }));
    Running
}

/// Whether a simulation runs on this thread.
pub fn is_running() -> bool {
    RUNNING.with_borrow(Option::is_some)
}

/// Returns the simulated time since the start.
pub fn now() -> Duration {
    with(|scheduler| scheduler.now)
}

/// Spawns a task, which is cancelled when the process of `owner` ends.
pub fn spawn(owner: Option<NodeId>, future: impl Future<Output = ()> + Send + 'static) {
    with(|scheduler| {
        scheduler.spawned += 1;
        let waker = Waker::from(Arc::new(MakeReady(scheduler.spawned, scheduler.ready.clone())));
        waker.wake_by_ref();
        scheduler.tasks.insert(scheduler.spawned, Task { owner, future: Box::pin(future), waker });
    });
}

/// Cancels all tasks of a node. None of them may call this.
pub fn kill(node: NodeId) {
    let is_its = |_: &u64, task: &mut Task| task.owner == Some(node);
    drop(with(|scheduler| scheduler.tasks.extract_if(.., is_its).collect::<Vec<_>>()));
}

/// Polls one task and returns its owner, or lets time pass until one is woken.
pub fn step() -> Option<NodeId> {
    let ready: Vec<u64> = with(|scheduler| scheduler.ready.lock().iter().copied().collect());
    let Some(id) = pick(&ready) else {
        let (at, wakers) = with(|scheduler| scheduler.timers.pop_first()).expect("all tasks wait for ever");
        with(|scheduler| scheduler.now = at);
        wakers.into_iter().for_each(Waker::wake);
        return None;
    };
    let mut task = with(|scheduler| {
        scheduler.ready.lock().remove(&id);
        scheduler.tasks.remove(&id)
    })?;
    let owner = task.owner;
    if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
        with(|scheduler| scheduler.tasks.insert(id, task));
    }
    owner
}

/// Waits until `at`, and always for at least a microsecond, so that no loop starves the other tasks.
pub async fn wait_until(at: Duration) {
    let (at, mut is_set) = (at.max(now() + Duration::from_micros(1)), false);
    std::future::poll_fn(|context| {
        if !std::mem::replace(&mut is_set, true) {
            with(|scheduler| scheduler.timers.entry(at).or_default().push(context.waker().clone()));
        }
        if now() < at { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
}

/// Occasionally yields to other tasks, to simulate the delay before disk I/O.
pub async fn wait_for_disk() {
    if one_in(8) {
        wait_until(now() + up_to(if one_in(40) { 1000 } else { 10 })).await;
    }
}

/// Waits for work on a real thread, while no task runs and no simulated time passes.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (waker, mut future) = (Waker::from(Arc::new(Unpark(std::thread::current()))), pin!(future));
    let end = std::time::Instant::now() + Duration::from_secs(120);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        assert!(std::time::Instant::now() < end, "work on a real thread does not end");
        std::thread::park_timeout(Duration::from_secs(1));
    }
}

/// The finaliser of SplitMix64, which unlike a library's generator is the same in every version.
pub fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Returns a random number below `end`.
pub fn below(end: u64) -> u64 {
    with(|scheduler| {
        scheduler.random = scheduler.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(scheduler.random) % end
    })
}

/// Returns true with a probability of one in `times`.
pub fn one_in(times: u64) -> bool {
    below(times) == 0
}

/// Returns a random duration below `millis` milliseconds.
pub fn up_to(millis: u64) -> Duration {
    Duration::from_nanos(below(millis * 1_000_000))
}

/// Returns a random element, if there is any.
pub fn pick<T: Clone>(among: &[T]) -> Option<T> {
    (!among.is_empty()).then(|| among[below(among.len() as u64) as usize].clone())
}
