//! The leader's task that rechecks all users, to learn of disabled users and changed groups.
//!
//! A pass starts with the user who has waited longest for a result, and is paced, so that a rate limit at the provider
//! does not keep delaying the same users.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};
use trow_api_oci::auth::recipients;
use trow_api_oci::auth::sso_user::{RefreshToken, SsoUser};
use trow_api_oci::records::{self, Record as _, Stored, Update, UpdateError};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::clock;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::limits::RECORD_CHANGES_MAX;

use super::earlier::EarlierTokens;
use super::refresh::Outcome;
use super::{READ_TIMEOUT, Sso, millis};

const CONCURRENT_RECHECKS: usize = 8;
/// The maximum delay before a new leader's first pass, and before a retry. By then, the requests of the previous
/// leader have ended, unless the provider is slow.
pub(super) const START_DELAY: Duration = Duration::from_secs(20);
/// The maximum time between the starts of two rechecks in a pass.
const SPACING_MAX: Duration = Duration::from_secs(1);
/// The maximum pause after a 429 without `Retry-After`.
const THROTTLE_PAUSE: Duration = Duration::from_secs(10);
/// The limits of the longest pause of all rechecks. A longer `Retry-After` applies only to the user who got it.
const PAUSE_LIMITS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(60));
/// How often one pass tries a user for whom the provider returns 429.
const ATTEMPTS_MAX: u32 = 3;
/// How often a long pass stores failures and suspensions.
const STATUS_INTERVAL: Duration = Duration::from_secs(30);

/// The cause for a user whom a pass has not reached within the interval.
pub(super) const OVERDUE: &str =
    "the provider responds too slowly or limits its rate, so rechecks are overdue";

/// What a leader remembers between passes.
struct History {
    /// The time of each user's last result in Unix milliseconds, by user ID.
    results: HashMap<String, u64>,
    /// The cause for each user whose last recheck failed.
    failures: HashMap<String, String>,
    /// The end of each long `Retry-After`.
    deferred: HashMap<String, Instant>,
    /// The earliest start of the next recheck.
    next_start: Instant,
}

/// The work of one pass.
#[derive(Default)]
struct Work {
    /// The users to recheck, each with the earliest time at which the provider can have last confirmed them.
    due: Vec<(String, u64)>,
    /// The users whose refresh token is no longer needed, each with their revision.
    unneeded: Vec<(String, u64)>,
    /// The users whose access lasts longer than `auth.sso.max_login_age` allows.
    too_long: Vec<String>,
}

impl Sso {
    /// Rechecks the users whenever this node is the leader. Never returns.
    pub async fn run_rechecks(self) {
        let interval = self.0.settings.recheck_interval;
        // Passes start at a fixed rate, so that their duration does not add to the interval.
        let repeat = || async {
            let mut next = Instant::now() + interval.min(START_DELAY);
            let mut history = History {
                results: HashMap::new(),
                failures: HashMap::new(),
                deferred: HashMap::new(),
                next_start: next,
            };
            loop {
                sleep_until(next).await;
                next = Instant::now() + interval;
                match self.0.stopping.run_until_cancelled(self.pass(&mut history)).await {
                    None => return,
                    Some(Ok(())) => {}
                    Some(Err(cause)) => {
                        tracing::info!(job = "recheck single sign-on users", %cause, "leader job failed, will retry");
                        next = Instant::now() + interval.min(START_DELAY);
                    }
                }
            }
        };
        let check = || self.check_earlier_logins();
        tokio::join!(self.metadata().while_leader(repeat), self.metadata().while_leader(check));
    }

    async fn pass(&self, history: &mut History) -> Result<(), UpdateError> {
        if self.metadata().local().record_summary(SsoUser::KIND)?.revision == 0 {
            return Ok(());
        }
        let (view, this) = (self.metadata().read(READ_TIMEOUT).await?, self.clone());
        if view.is_secondary()? {
            drop(view);
            history.failures.clear();
            self.forget_all().await?;
            return self.store_status(&history.failures, Duration::ZERO).await;
        }
        let Work { mut due, unneeded, too_long } = blocking(move || this.find_work(&view)).await?;
        for id in &too_long {
            self.limit_login_age(id).await?;
        }
        for (id, revision) in &unneeded {
            self.forget(id, *revision).await?;
        }
        let ids: HashSet<&String> = due.iter().map(|(id, _)| id).collect();
        history.results.retain(|id, _| ids.contains(id));
        history.failures.retain(|id, _| ids.contains(id));
        history.deferred.retain(|_, until| Instant::now() < *until);
        due.retain(|(id, _)| !history.deferred.contains_key(id));
        due.sort_by_key(|(id, confirmed)| {
            history.results.get(id).map_or(*confirmed, |at| *at.max(confirmed))
        });
        self.recheck_all(due.into_iter().map(|(id, _)| (id, 1)).collect(), history).await
    }

    /// Rechecks the users in `queue`, which has the number of each attempt, and stores the status.
    async fn recheck_all(
        &self,
        mut queue: VecDeque<(String, u32)>,
        history: &mut History,
    ) -> Result<(), UpdateError> {
        let (interval, began) = (self.0.settings.recheck_interval, Instant::now());
        // Half of the interval is left for retries.
        let spacing = (interval / 2 / (queue.len().max(1) as u32)).min(SPACING_MAX);
        let pause_max = (interval / 4).clamp(PAUSE_LIMITS.0, PAUSE_LIMITS.1);
        let (mut running, mut next_status) = (FuturesUnordered::new(), began + STATUS_INTERVAL);
        let (mut has_rejection, mut failure) = (false, None);
        while !(queue.is_empty() && running.is_empty()) {
            tokio::select! {
                () = sleep_until(history.next_start), if !queue.is_empty() && running.len() < CONCURRENT_RECHECKS => {
                    history.next_start = Instant::now() + spacing;
                    running.extend(queue.pop_front().map(|(id, attempt)| async move {
                        (self.recheck(&id).await, id, attempt)
                    }));
                }
                Some((result, id, attempt)) = running.next() => match result {
                    Ok(Some(Outcome::Throttled(cause, wait))) => {
                        let wait = wait.unwrap_or((interval / 4).min(THROTTLE_PAUSE));
                        history.next_start = history.next_start.max(Instant::now() + wait.min(pause_max));
                        if wait > pause_max {
                            history.deferred.insert(id.clone(), Instant::now() + wait);
                        } else if attempt < ATTEMPTS_MAX {
                            queue.push_back((id.clone(), attempt + 1));
                        }
                        history.failures.insert(id, cause);
                    }
                    Ok(Some(Outcome::Outage(cause) | Outcome::Incomplete(_, cause))) => {
                        history.failures.insert(id, cause);
                    }
                    Ok(outcome) => {
                        has_rejection |= matches!(outcome, Some(Outcome::Rejected(_)));
                        history.failures.remove(&id);
                        history.results.insert(id, clock::now());
                    }
                    Err(error) => failure = Some(error),
                },
                () = sleep_until(next_status) => {
                    // The users whom a slow pass has not reached in time have no result either.
                    for (id, _) in queue.iter().filter(|_| began.elapsed() > interval) {
                        history.failures.entry(id.clone()).or_insert_with(|| OVERDUE.to_owned());
                    }
                    if std::mem::take(&mut has_rejection) || !history.failures.is_empty() {
                        failure = self.store_status(&history.failures, began.elapsed()).await.err().or(failure);
                    }
                    next_status = Instant::now() + STATUS_INTERVAL;
                }
            }
        }
        failure.map_or(Ok(()), Err)?;
        self.store_status(&history.failures, began.elapsed()).await
    }

    fn find_work(&self, view: &View) -> Result<Work, StateError> {
        let (now, grace, mut work) = (clock::now(), millis(self.0.settings.grace), Work::default());
        let (since, mut with_token) = (view.safe_defaults_since()?, HashSet::new());
        RefreshToken::scan(view, |id, _| with_token.extend([id.to_owned()]))?;
        let secrets = recipients::valid_secrets(view, now)?.into_iter();
        let with_robot: HashSet<String> = secrets.filter_map(|secret| Some(secret.recipient?.name)).collect();
        // An upload can use a bearer token for one more lifetime after it has expired.
        let margin = millis(self.0.auth.parts().settings.token_life).max(60_000);
        SsoUser::scan(view, |id, Stored { revision, value: user }| {
            if user.valid_until > self.0.settings.login_limit(user.last_login, since).max(now) {
                work.too_long.push(id.to_owned());
            }
            let has_credentials = now < user.session_until.saturating_add(margin)
                || user.has_tokens(now)
                || with_robot.contains(&user.name);
            let may_resume = user.suspended_at.is_none_or(|at| now < at.saturating_add(grace));
            let confirmed = user.valid_until.saturating_sub(grace).max(user.last_login);
            match with_token.contains(id) {
                // Suspended users have no access to lose, so they come last.
                true if has_credentials && may_resume => {
                    work.due.push((id.to_owned(), user.suspended_at.map_or(confirmed, |_| now)));
                }
                true => work.unneeded.push((id.to_owned(), revision)),
                false => {}
            }
        })?;
        Ok(work)
    }

    /// Deletes a refresh token, unless the user has changed since `revision`.
    async fn forget(&self, id: &str, revision: u64) -> Result<(), UpdateError> {
        let plan = |view: &View| {
            let is_same = view.record(SsoUser::KIND, id)?.is_some_and(|row| row.revision == revision);
            let changes = if is_same { vec![RefreshToken::remove(view, id)?] } else { Vec::new() };
            Ok::<_, UpdateError>(Update { changes, audit: None, result: () })
        };
        records::update(self.metadata(), SYSTEM, plan).await.map(drop)
    }

    /// Deletes all refresh tokens, because the users of a secondary are its primary's.
    async fn forget_all(&self) -> Result<(), UpdateError> {
        let plan = |view: &View| {
            let mut changes = Vec::new();
            for kind in [RefreshToken::KIND, EarlierTokens::KIND] {
                view.scan_records(kind, "", &mut |id, row| {
                    changes.push(kind.change(id, row.revision, None));
                    Ok(())
                })?;
            }
            // A switchover can be given up until the rule is approved.
            let rule = view.secondary_rule()?;
            let is_following = rule.map(|(_, row)| view.is_held(&row)).transpose()? == Some(false);
            changes.truncate(if is_following { RECORD_CHANGES_MAX } else { 0 });
            Ok::<_, UpdateError>(Update { result: changes.is_empty(), changes, audit: None })
        };
        while !records::update(self.metadata(), SYSTEM, plan).await?.0 {}
        Ok(())
    }

    /// Applies a new or shorter `auth.sso.max_login_age` to a user, whether or not the provider responds.
    async fn limit_login_age(&self, id: &str) -> Result<(), UpdateError> {
        let plan = |view: &View| {
            let since = view.safe_defaults_since()?;
            let change = SsoUser::get(view, id)?.map(|Stored { revision, value: user }| {
                let valid_until = user.valid_until.min(self.0.settings.login_limit(user.last_login, since));
                SsoUser { valid_until, ..user }.put(id, revision)
            });
            Ok::<_, UpdateError>(Update { changes: Vec::from_iter(change), audit: None, result: () })
        };
        records::update(self.metadata(), SYSTEM, plan).await.map(drop)
    }
}
