//! Rate and concurrency limits for requests to an upstream.
//!
//! Requests are limited by the `concurrency` and `rate` settings, and by the upstream itself through 429
//! responses and rate limit headers. A request queues for a bounded time, then fails with a retry delay.
//!
//! Blobs are treated differently. They leave a quarter of the concurrency to other requests. They are also
//! still requested after a 429 for a manifest, so that a pull in progress can finish.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::error::UnavailableCause;
use super::limit_headers::{is_reserve_reached, remaining, retry_after};

/// The maximum time that a request queues.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(8);
/// The burst size after an idle period, expressed as a duration at the configured rate.
const BURST: Duration = Duration::from_secs(1);
/// The backoff after a 429 response without `Retry-After`.
const DEFAULT_BACKOFF: Duration = Duration::from_secs(5);
/// The delay before a manifest is requested again after the upstream reported an exhausted quota.
const QUOTA_BACKOFF: Duration = Duration::from_secs(60);

/// The classes of requests that are limited separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestClass {
    /// A manifest GET, which Docker Hub and others count as a pull.
    Manifest,
    /// Other requests with small responses.
    Small,
    /// A HEAD of a blob.
    BlobHead,
    /// A GET of a blob.
    Blob,
}

/// The rate limiter of one upstream.
pub(super) struct RateLimiter {
    /// Permits for all requests.
    all: Arc<Semaphore>,
    /// Permits for blob GETs, which also need a permit from `all`.
    blobs: Arc<Semaphore>,
    /// Requests per second; 0 is no limit.
    rate: u64,
    /// The earliest time for the next request.
    free_at: Mutex<Instant>,
    pauses: Mutex<Backoffs>,
    /// Whether the upstream has shown a pull limit. `None` until it has shown one or served a manifest.
    has_pull_limit: Mutex<Option<bool>>,
    /// Notified when a request has to wait for a permit.
    contended: Notify,
}

/// The end of the backoff that the upstream requested, by request class.
#[derive(Clone, Copy, Debug, Default)]
struct Backoffs {
    manifests: Option<Instant>,
    /// Manifests and other requests with small responses.
    small: Option<Instant>,
    blob_heads: Option<Instant>,
    /// GETs and HEADs of blobs.
    blobs: Option<Instant>,
}

/// A permit for one request, which must be held until the response has been read.
pub(super) struct Permit {
    _permits: Vec<OwnedSemaphorePermit>,
}

/// The error for a request that exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RateLimited {
    /// The message for the client.
    pub(super) why: &'static str,
    /// The suggested retry delay.
    pub(super) retry: Duration,
    /// Distinguishes the upstream's limit from the configured ones.
    pub(super) cause: UnavailableCause,
}

impl RateLimiter {
    pub(super) fn new(rate: u64, concurrency: u64) -> RateLimiter {
        let all = usize::try_from(concurrency).unwrap_or(usize::MAX).clamp(1, Semaphore::MAX_PERMITS);
        RateLimiter {
            all: Arc::new(Semaphore::new(all)),
            blobs: Arc::new(Semaphore::new((all - all / 4).max(1))),
            rate,
            free_at: Mutex::new(Instant::now()),
            pauses: Mutex::default(),
            has_pull_limit: Mutex::default(),
            contended: Notify::new(),
        }
    }

    /// Returns a limiter with new settings that preserves any backoff requested by the upstream.
    pub(super) fn resized(&self, rate: u64, concurrency: u64) -> RateLimiter {
        let pauses = *self.pauses.lock();
        RateLimiter { pauses: Mutex::new(pauses), ..RateLimiter::new(rate, concurrency) }
    }

    /// Waits until the limits allow a request.
    pub(super) async fn acquire(&self, class: RequestClass) -> Result<Permit, RateLimited> {
        self.check_backoff(class)?;
        let busy = RateLimited {
            why: "too many concurrent requests (upstream.concurrency)",
            retry: Duration::from_secs(1),
            cause: UnavailableCause::Other,
        };
        if !self.has_permit(class) {
            self.contended.notify_waiters();
        }
        let permits = async {
            let mut permits = Vec::with_capacity(2);
            if class == RequestClass::Blob {
                permits.push(self.blobs.clone().acquire_owned().await.ok()?);
            }
            permits.push(self.all.clone().acquire_owned().await.ok()?);
            Some(permits)
        };
        let permits = timeout(QUEUE_TIMEOUT, permits).await.ok().flatten().ok_or(busy)?;
        if self.rate > 0 {
            let now = Instant::now();
            let turn = self.reserve(now)?;
            if turn > now {
                sleep_until(turn).await;
            }
        }
        // Another request may have received a 429 in the meantime.
        self.check_backoff(class)?;
        Ok(Permit { _permits: permits })
    }

    fn has_permit(&self, class: RequestClass) -> bool {
        self.all.available_permits() > 0
            && (class != RequestClass::Blob || self.blobs.available_permits() > 0)
    }

    /// Returns whether a download would have to queue behind other requests.
    pub(super) fn is_busy(&self) -> bool {
        !self.has_permit(RequestClass::Blob) || *self.free_at.lock() > Instant::now()
    }

    /// Waits until a request finds no free permit.
    pub(super) async fn until_contended(&self) {
        self.contended.notified().await;
    }

    /// Like [`Self::acquire`], but waits as long as the configured limits require. Fails only during a backoff.
    pub(super) async fn acquire_patiently(&self, class: RequestClass) -> Result<Permit, RateLimited> {
        loop {
            self.check_backoff(class)?;
            match self.acquire(class).await {
                Ok(permit) => return Ok(permit),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Pauses manifest requests while a response shows that at most a fifth of the quota is left. Once a quota is
    /// known, a HEAD request, which is not counted, precedes each of them and extends the pause.
    pub(super) fn keep_reserve(&self, headers: &HeaderMap) {
        if is_reserve_reached(headers) {
            let mut pauses = self.pauses.lock();
            pauses.manifests = pauses.manifests.max(Some(Instant::now() + QUOTA_BACKOFF));
        }
    }

    /// Records whether the response to a manifest request shows a pull limit, by its headers or by 429.
    pub(super) fn record_pull_limit(&self, status: StatusCode, headers: &HeaderMap) {
        let mut has_limit = self.has_pull_limit.lock();
        if remaining(headers).is_some() || status == StatusCode::TOO_MANY_REQUESTS {
            *has_limit = Some(true);
        } else if status.is_success() {
            has_limit.get_or_insert(false);
        }
    }

    /// Returns whether the upstream has served a manifest, and has never shown a pull limit.
    pub(super) fn has_unlimited_pulls(&self) -> bool {
        *self.has_pull_limit.lock() == Some(false)
    }

    /// Reserves a slot for a request arriving at `now`, and returns the time at which it may be sent.
    fn reserve(&self, now: Instant) -> Result<Instant, RateLimited> {
        let mut free_at = self.free_at.lock();
        let burst =
            BURST.saturating_sub(Duration::from_secs(1) / u32::try_from(self.rate).unwrap_or(u32::MAX));
        let turn = (*free_at).max(now.checked_sub(burst).unwrap_or(now));
        let wait = turn.saturating_duration_since(now);
        if wait > QUEUE_TIMEOUT {
            return Err(RateLimited {
                why: "too many queued requests (upstream.rate)",
                retry: wait,
                cause: UnavailableCause::Other,
            });
        }
        *free_at = turn + Duration::from_secs_f64(1.0 / self.rate as f64);
        Ok(turn)
    }

    /// Fails while requests of this class are in a backoff period.
    pub(super) fn check_backoff(&self, class: RequestClass) -> Result<(), RateLimited> {
        let pauses = *self.pauses.lock();
        let until = match class {
            RequestClass::Manifest => pauses.manifests.max(pauses.small),
            RequestClass::Small => pauses.small,
            RequestClass::BlobHead => pauses.blobs.max(pauses.blob_heads),
            RequestClass::Blob => pauses.blobs,
        };
        let left = until.map(|until| until.saturating_duration_since(Instant::now()));
        match left.filter(|left| !left.is_zero()) {
            Some(left) => Err(RateLimited {
                why: "rate limit exceeded",
                retry: left,
                cause: UnavailableCause::RateLimited,
            }),
            None => Ok(()),
        }
    }

    /// Updates the backoff periods from a response.
    pub(super) fn record_response(&self, class: RequestClass, status: StatusCode, headers: &HeaderMap) {
        let mut pauses = self.pauses.lock();
        let now = Instant::now();
        if status == StatusCode::TOO_MANY_REQUESTS {
            let until = Some(now + retry_after(headers).unwrap_or(DEFAULT_BACKOFF));
            pauses.small = pauses.small.max(until);
            match class {
                RequestClass::Manifest | RequestClass::Small => {}
                RequestClass::BlobHead => pauses.blob_heads = pauses.blob_heads.max(until),
                RequestClass::Blob => pauses.blobs = pauses.blobs.max(until),
            }
        }
        if class == RequestClass::Manifest && remaining(headers) == Some(0) {
            pauses.manifests = pauses.manifests.max(Some(now + QUOTA_BACKOFF));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (http::HeaderName::from_static(name), value.parse().unwrap()))
            .collect()
    }

    #[tokio::test]
    async fn a_429_stops_what_is_small_but_not_the_blobs_of_a_pull() {
        let budget = RateLimiter::new(0, 8);
        budget.record_response(
            RequestClass::Manifest,
            StatusCode::TOO_MANY_REQUESTS,
            &headers(&[("retry-after", "7")]),
        );
        for class in [RequestClass::Manifest, RequestClass::Small] {
            let exhausted = budget.acquire(class).await.err().unwrap();
            assert!(
                exhausted.retry > Duration::from_secs(5) && exhausted.retry <= Duration::from_secs(7),
                "{exhausted:?}"
            );
        }
        assert!(budget.acquire(RequestClass::Blob).await.is_ok());
        assert!(budget.acquire(RequestClass::BlobHead).await.is_ok());
        budget.record_response(RequestClass::BlobHead, StatusCode::TOO_MANY_REQUESTS, &headers(&[]));
        assert!(budget.acquire(RequestClass::BlobHead).await.is_err());
        assert!(budget.acquire(RequestClass::Blob).await.is_ok(), "sizes are limited, and not the bytes");
        budget.record_response(
            RequestClass::Blob,
            StatusCode::TOO_MANY_REQUESTS,
            &headers(&[("retry-after", "soon")]),
        );
        assert!(budget.acquire(RequestClass::Blob).await.is_err());
        assert!(
            budget.resized(5, 5).acquire(RequestClass::Blob).await.is_err(),
            "other settings do not lift it"
        );
    }

    #[tokio::test]
    async fn the_last_of_a_window_stops_manifests_alone() {
        let budget = RateLimiter::new(0, 8);
        budget.record_response(
            RequestClass::Manifest,
            StatusCode::OK,
            &headers(&[("ratelimit-remaining", "1;w=21600")]),
        );
        assert!(budget.acquire(RequestClass::Manifest).await.is_ok());
        budget.record_response(
            RequestClass::Manifest,
            StatusCode::OK,
            &headers(&[("ratelimit-remaining", "0;w=21600")]),
        );
        assert!(budget.acquire(RequestClass::Manifest).await.is_err());
        assert!(budget.acquire(RequestClass::Small).await.is_ok());
        assert!(budget.acquire(RequestClass::Blob).await.is_ok());
    }

    #[tokio::test]
    async fn bodies_leave_room_for_what_is_small() {
        let budget = RateLimiter::new(0, 4);
        let waits = async |class| timeout(Duration::from_millis(20), budget.acquire(class)).await.is_err();
        let mut bodies = Vec::new();
        for _ in 0..3 {
            bodies.push(budget.acquire(RequestClass::Blob).await.ok().unwrap());
        }
        assert!(waits(RequestClass::Blob).await);
        let small = budget.acquire(RequestClass::Small).await.ok().unwrap();
        assert!(waits(RequestClass::Small).await);
        drop((bodies.pop(), small));
        assert!(budget.acquire(RequestClass::Blob).await.is_ok());
    }

    #[tokio::test]
    async fn a_rate_holds_beyond_a_burst_and_does_not_queue_without_end() {
        let budget = RateLimiter::new(10, 1000);
        let start = Instant::now() + Duration::from_secs(100);
        let turns: Vec<_> = (0..91).map_while(|_| budget.reserve(start).ok()).collect();
        assert_eq!(turns.len(), 90, "a burst of 10, and what 8 s allow");
        assert!(turns[9] <= start && turns[10] > start);
        assert!(turns[89] > start + Duration::from_millis(7900) && turns[89] <= start + QUEUE_TIMEOUT);
        let later = start + Duration::from_secs(60);
        assert_eq!((0..11).filter(|_| budget.reserve(later).unwrap() <= later).count(), 10);
    }
}
