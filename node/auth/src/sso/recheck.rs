//! The leader's task that redeems each user's refresh token, to learn of disabled users and changed groups.
//!
//! Many providers rotate refresh tokens, and revoke the successor if a token is used twice. A token is therefore
//! read with a quorum, and its successor is stored even if it arrives late, or this node is deposed in the meantime.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use trow_api_admin::audit::record::kind;
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::auth::sso_user::{Claims, RefreshToken, SsoUser};
use trow_api_oci::records::{self, Record as _, Stored, Update, UpdateError};
use trow_api_policy::access::{AccessRules, LoginSettings, OidcProvider};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{RecordAudit, clock};

use super::login::audit_change;
use super::provider::{ProviderError, REQUEST_TIMEOUT, late};
use super::{Sso, millis};

const CONCURRENT_RECHECKS: usize = 8;
/// The maximum delay before a new leader's first pass, and before a retry. By then, the requests of the previous
/// leader have ended, unless the provider is slow.
const START_DELAY: Duration = Duration::from_secs(20);
/// How long a late response is still accepted. Proxies commonly give up after the same time.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a result is proposed, and the pause in between. This outlasts an election.
const COMMIT_ATTEMPTS: usize = 5;
const COMMIT_PAUSE: Duration = Duration::from_secs(1);

/// What a recheck learned about a user.
#[derive(Clone, Debug)]
enum Outcome {
    Confirmed(Claims),
    Rejected(String),
    Outage(String),
}

/// Marks a user's refresh token as in use, until it is dropped.
struct Reservation(Sso, String);

impl Reservation {
    fn new(sso: &Sso, id: &str) -> Option<Reservation> {
        let is_free = sso.0.rechecking.lock().insert(id.to_owned());
        is_free.then(|| Reservation(sso.clone(), id.to_owned()))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Reservation(sso, id) = self;
        sso.0.rechecking.lock().remove(id);
    }
}

impl Sso {
    /// Rechecks the users whenever this node is the leader. Never returns.
    pub async fn run_rechecks(self) {
        let interval = self.0.settings.recheck_interval;
        // Passes start at a fixed rate, so that their duration does not add to the interval.
        let repeat = || async {
            let mut next = Instant::now() + interval.min(START_DELAY);
            loop {
                sleep_until(next).await;
                next = Instant::now() + interval;
                if let Err(cause) = self.pass().await {
                    tracing::info!(job = "recheck single sign-on users", %cause, "leader job failed, will retry");
                    next = Instant::now() + interval.min(START_DELAY);
                }
            }
        };
        self.metadata().while_leader(repeat).await;
    }

    async fn pass(&self) -> Result<(), UpdateError> {
        if self.metadata().local().record_summary(SsoUser::KIND)?.revision == 0 {
            return Ok(());
        }
        let (view, this) = (self.metadata().read(READ_TIMEOUT).await?, self.clone());
        let due = blocking(move || this.users_with_refresh_tokens(&view)).await?;
        let process = async |(id, revision, is_needed): (String, u64, bool)| {
            if is_needed { self.recheck(id).await } else { self.forget(&id, revision).await }
        };
        let mut results = stream::iter(due).map(process).buffer_unordered(CONCURRENT_RECHECKS);
        let (mut outages, mut failure) = (Vec::new(), None);
        while let Some(result) = results.next().await {
            match result {
                Ok(outage) => outages.extend(outage),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(()), Err)?;
        self.store_status(outages).await
    }

    /// Returns the ID and the revision of each user with a refresh token, and whether that token is still needed.
    fn users_with_refresh_tokens(&self, view: &View) -> Result<Vec<(String, u64, bool)>, StateError> {
        let (now, mut with_token, mut with_robot, mut due) =
            (clock::now(), HashSet::new(), HashSet::new(), Vec::new());
        RefreshToken::scan(view, |id, _| with_token.extend([id.to_owned()]))?;
        ScopedRobot::scan(view, |_, account| {
            with_robot.extend(account.value.secrets_at(now).map(|secret| secret.issued_to.clone()));
        })?;
        // An upload can use a bearer token for one more lifetime after it has expired.
        let margin = millis(self.0.auth.parts().settings.token_life).max(60_000);
        SsoUser::scan(view, |id, Stored { revision, value: user }| {
            let has_credentials = now < user.session_until.saturating_add(margin)
                || user.tokens.iter().any(|token| now < token.expires_at)
                || with_robot.contains(&user.name);
            let may_resume = user.suspended_at.is_none_or(|at| now < at.saturating_add(self.grace_ms()));
            due.extend(
                with_token.contains(id).then(|| (id.to_owned(), revision, has_credentials && may_resume)),
            );
        })?;
        Ok(due)
    }

    /// Deletes a refresh token, unless the user has changed since `revision`.
    async fn forget(&self, id: &str, revision: u64) -> Result<Option<String>, UpdateError> {
        let plan = |view: &View| {
            let is_same = view.record(SsoUser::KIND, id)?.is_some_and(|row| row.revision == revision);
            let changes = if is_same { vec![RefreshToken::remove(view, id)?] } else { Vec::new() };
            Ok::<_, UpdateError>(Update { changes, audit: None, result: None })
        };
        Ok(records::update(self.metadata(), SYSTEM, plan).await?.0)
    }

    /// Rechecks one user. Returns the cause if the provider gave no result.
    async fn recheck(&self, id: String) -> Result<Option<String>, UpdateError> {
        let no_response = || Ok(Some(late("the provider", REQUEST_TIMEOUT)));
        let Some(reservation) = Reservation::new(self, &id) else { return no_response() };
        let (waiting, responded) = oneshot::channel();
        // The task outlives both the timeout below and this node's leadership.
        let task = tokio::spawn(async move {
            let Reservation(sso, id) = &reservation;
            sso.redeem_and_store(id, waiting).await
        });
        match timeout(REQUEST_TIMEOUT, responded).await {
            Ok(_) => task.await.unwrap_or_else(|_| Ok(Some("the recheck was interrupted".to_owned()))),
            Err(_) => no_response(),
        }
    }

    /// Drops `waiting` once the provider has responded.
    async fn redeem_and_store(
        &self,
        id: &str,
        waiting: oneshot::Sender<()>,
    ) -> Result<Option<String>, UpdateError> {
        let view = self.metadata().read(READ_TIMEOUT).await?;
        let (user, token) = (SsoUser::get(&view, id)?, RefreshToken::get(&view, id)?);
        drop(view);
        let rules = self.0.auth.parts().rules.get()?;
        let user = user.map(|it| it.value).filter(|user| user.is_of(&rules) && self.metadata().is_leader());
        let (Some(user), Some(token), Some(provider)) = (user, token, rules.login_provider()) else {
            return Ok(None);
        };
        let Some(secret) = self.open(&token.value) else { return self.discard(id, token.revision).await };
        let (outcome, successor) = self.ask(provider, &user, &secret).await;
        drop(waiting);
        self.0.metrics.count_recheck(match outcome {
            Outcome::Confirmed(_) => "ok",
            Outcome::Rejected(_) => "rejected",
            Outcome::Outage(_) => "outage",
        });
        let successor = successor.filter(|new| *new != secret).and_then(|new| self.seal(&new));
        let plan = |view: &View| {
            self.plan_result(view, &rules, (id, token.revision), &outcome, successor.as_deref())
        };
        for attempts_left in (0..COMMIT_ATTEMPTS).rev() {
            match records::update(self.metadata(), SYSTEM, plan).await {
                Ok(_) => break,
                Err(error) if attempts_left == 0 => return Err(error),
                Err(_) => sleep(COMMIT_PAUSE).await,
            }
        }
        Ok(if let Outcome::Outage(cause) = outcome { Some(cause) } else { None })
    }

    /// Deletes a refresh token that cannot be decrypted, so that the user is no longer reported as rechecked.
    async fn discard(&self, id: &str, revision: u64) -> Result<Option<String>, UpdateError> {
        let plan = |view: &View| {
            let change = RefreshToken::remove(view, id)?;
            Ok::<_, UpdateError>(Update {
                changes: Vec::from_iter((change.base == revision).then_some(change)),
                audit: None,
                result: None,
            })
        };
        Ok(records::update(self.metadata(), SYSTEM, plan).await?.0)
    }

    /// Redeems the refresh token, and returns the outcome with the token's successor.
    async fn ask(
        &self,
        provider: (&OidcProvider, &LoginSettings),
        user: &SsoUser,
        token: &str,
    ) -> (Outcome, Option<String>) {
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token)];
        let tokens = match self.0.connector.redeem(provider.0, &grant, LATE_RESPONSE_TIMEOUT).await {
            Ok(tokens) => tokens,
            Err(ProviderError::Rejected(why)) => return (Outcome::Rejected(why), None),
            Err(ProviderError::Outage(why)) => return (Outcome::Outage(why), None),
        };
        let outcome = match self.profile(provider, &tokens, None).await {
            Err(error) => Outcome::Outage(error.to_string()),
            Ok(profile) if profile.sub != user.sub => {
                Outcome::Outage("the provider returned another sub".to_owned())
            }
            // The rules for a name apply only while the provider confirms that name.
            Ok(profile) => match profile.check_size().and_then(|()| profile.name(provider)) {
                Ok(name) if name == user.name => Outcome::Confirmed(profile.claims),
                Ok(name) => Outcome::Rejected(format!("the username has changed to {name}")),
                Err(why) => Outcome::Rejected(why),
            },
        };
        (outcome, tokens.refresh_token)
    }

    /// Plans the changes after the refresh token at `revision` was redeemed.
    fn plan_result(
        &self,
        view: &View,
        rules: &Arc<AccessRules>,
        (id, revision): (&str, u64),
        outcome: &Outcome,
        successor: Option<&str>,
    ) -> Result<Update<()>, UpdateError> {
        let mut update = Update { changes: Vec::new(), audit: None, result: () };
        // A login or a block in the meantime supersedes the result.
        let token = RefreshToken::get(view, id)?.filter(|token| token.revision == revision);
        let Some((token, user)) = token.zip(SsoUser::get(view, id)?) else { return Ok(update) };
        update.changes.extend(
            successor
                .map(|sealed| RefreshToken { sealed: sealed.to_owned(), ..token.value }.put(id, revision)),
        );
        if let Some(new) = changed_user(&user.value, outcome, clock::now(), self.grace_ms()) {
            update.changes.push(new.put(id, user.revision));
            update.audit = match outcome {
                Outcome::Rejected(why) => {
                    Some(RecordAudit::new(kind::SSO, &new.name, "suspended").with_reason(why))
                }
                _ => audit_change(rules, Some(&user.value), &new),
            };
        }
        Ok(update)
    }
}

/// Returns the user's new record, if it needs to be written.
fn changed_user(user: &SsoUser, outcome: &Outcome, now: u64, grace: u64) -> Option<SsoUser> {
    match outcome {
        Outcome::Confirmed(claims) => {
            let valid_until = now.saturating_add(grace);
            let is_due = *claims != user.claims || valid_until.abs_diff(user.valid_until) >= grace / 10;
            is_due.then(|| SsoUser {
                claims: claims.clone(),
                valid_until,
                suspended_at: None,
                ..user.clone()
            })
        }
        Outcome::Rejected(_) if user.suspended_at.is_none() => {
            Some(SsoUser { valid_until: 0, suspended_at: Some(now), ..user.clone() })
        }
        Outcome::Rejected(_) | Outcome::Outage(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: u64 = 1000;

    #[test]
    fn a_user_is_rewritten_only_for_a_change_or_after_a_tenth_of_the_grace_period() {
        let user = SsoUser { valid_until: 5000 + GRACE, ..SsoUser::default() };
        let (same, other) = (
            Outcome::Confirmed(Claims::new()),
            Outcome::Confirmed([("groups".to_owned(), Vec::new())].into()),
        );
        let until = |outcome, now, grace| changed_user(&user, outcome, now, grace).map(|new| new.valid_until);
        assert_eq!(until(&same, 5099, GRACE), None);
        assert_eq!(until(&same, 5100, GRACE), Some(6100));
        assert_eq!(until(&other, 5001, GRACE), Some(6001));
        assert_eq!(until(&same, 5001, 100), Some(5101), "a shorter grace period applies at the next recheck");
        assert_eq!(until(&Outcome::Outage(String::new()), 9000, GRACE), None);
    }

    #[test]
    fn a_suspension_keeps_its_start_until_the_provider_confirms_the_user() {
        let rejected = Outcome::Rejected(String::new());
        let suspended =
            changed_user(&SsoUser { valid_until: 6000, ..SsoUser::default() }, &rejected, 5000, GRACE)
                .unwrap();
        assert_eq!((suspended.valid_until, suspended.suspended_at), (0, Some(5000)));
        assert_eq!(changed_user(&suspended, &rejected, 5500, GRACE), None);
        let resumed = changed_user(&suspended, &Outcome::Confirmed(Claims::new()), 5600, GRACE).unwrap();
        assert_eq!((resumed.valid_until, resumed.suspended_at), (6600, None));
    }
}
