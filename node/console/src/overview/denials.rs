//! The recent admission denials.

use std::sync::Arc;
use std::time::Duration;

use maud::{Markup, html};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::clock;

use super::{ROWS, TIMEOUT, as_of, failed};
use crate::PageRequest;
use crate::policy::denied::Denials;

/// A result is reused for this many times as long as its query took, and for at most [`REUSE_MAX`].
const REUSE_FACTOR: u32 = 100;
const REUSE_MAX: Duration = Duration::from_secs(60);
/// A gap may be due to a node that is about to return.
const REUSE_WITH_GAPS: Duration = Duration::from_secs(5);

/// The last result of a query, which all users share. The query for denials reads a day of every node's audit log,
/// and must not do so for every visit to the front page.
pub(crate) struct Shared<T>(Mutex<Option<Saved<T>>>);

struct Saved<T> {
    value: Arc<T>,
    /// When the query started, in Unix milliseconds.
    at: u64,
    expires: Instant,
}

impl<T> Shared<T> {
    pub(crate) fn new() -> Self {
        Shared(Mutex::new(None))
    }

    /// Returns the saved result, or else that of `query`, with its time. Only one query runs at a time.
    async fn get<E>(
        &self,
        query: impl Future<Output = Result<T, E>>,
        reuse_max: impl Fn(&T) -> Duration,
    ) -> Result<(Arc<T>, u64), E> {
        let mut saved = self.0.lock().await;
        if let Some(saved) = saved.as_ref().filter(|it| Instant::now() < it.expires) {
            return Ok((saved.value.clone(), saved.at));
        }
        let (began, at) = (Instant::now(), clock::now());
        let value = Arc::new(query.await?);
        let expires = Instant::now() + (began.elapsed() * REUSE_FACTOR).min(reuse_max(&value));
        *saved = Some(Saved { value: value.clone(), at, expires });
        Ok((value, at))
    }
}

pub(super) async fn part(visit: &PageRequest) -> Markup {
    if !visit.may_cluster(ClusterPermission::Audit) {
        return html! {};
    }
    let reuse = |denials: &Denials| if denials.has_gaps() { REUSE_WITH_GAPS } else { REUSE_MAX };
    let (content, at) = match timeout(TIMEOUT, visit.console().denials.get(Denials::read(visit), reuse)).await
    {
        Ok(Ok((denials, at))) => (denials.summary(visit, ROWS), at),
        Ok(Err(error)) => (failed(&error.message), clock::now()),
        Err(_) => (failed("the request timed out"), clock::now()),
    };
    let more = (visit.link("admission/", &[]), "All denials");
    super::part("denials", as_of("Admission denials", at), Some(more), content)
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_result_is_reused_in_proportion_to_its_cost_but_never_for_more_than_a_minute() {
        for (took, reused) in [(10, 1_000), (4_000, 60_000)] {
            let shared = Shared::new();
            let get = async |value: Result<u8, ()>| {
                let query = async {
                    sleep(Duration::from_millis(took)).await;
                    value
                };
                shared.get(query, |_| REUSE_MAX).await.map(|(value, _)| *value)
            };
            assert_eq!(get(Err(())).await, Err(()));
            assert_eq!(tokio::join!(biased; get(Ok(1)), get(Ok(2))), (Ok(1), Ok(1)));
            sleep(Duration::from_millis(reused - 5)).await;
            assert_eq!(get(Ok(3)).await, Ok(1));
            sleep(Duration::from_millis(5)).await;
            assert_eq!(get(Ok(4)).await, Ok(4));
        }
    }
}
