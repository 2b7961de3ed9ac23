//! Rechecks one user: redeems their refresh token, and stores the result.
//!
//! Many providers rotate refresh tokens, and revoke the successor if a token is used twice. A token is therefore
//! read with a quorum, and its successor is stored even if it arrives late, or this node is deposed in the meantime.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use trow_api_admin::audit::record::kind;
use trow_api_oci::auth::sso_user::{RefreshToken, SsoUser};
use trow_api_oci::records::{self, Record as _, Update, UpdateError};
use trow_api_policy::access::AccessRules;
use trow_raft_state::View;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{RecordAudit, clock};

use super::earlier::EarlierTokens;
use super::login::audit_change;
use super::provider::{REQUEST_TIMEOUT, late};
use super::refresh::{Outcome, Redeemed};
use super::{READ_TIMEOUT, Settings, Sso, millis};

/// How often a result is proposed, and the pause in between. This outlasts an election.
const COMMIT_ATTEMPTS: usize = 5;
const COMMIT_PAUSE: Duration = Duration::from_secs(1);
/// How long a recheck waits for the check of an earlier login.
const RESERVATION_WAIT: Duration = Duration::from_secs(2);

/// Marks a user's refresh token as in use, until it is dropped.
pub(super) struct Reservation(pub Sso, pub String);

impl Reservation {
    pub fn new(sso: &Sso, id: &str) -> Option<Reservation> {
        let is_free = sso.0.rechecking.send_if_modified(|ids| ids.insert(id.to_owned()));
        is_free.then(|| Reservation(sso.clone(), id.to_owned()))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Reservation(sso, id) = self;
        sso.0.rechecking.send_if_modified(|ids| ids.remove(id));
    }
}

impl Sso {
    /// Starts no more rechecks, and waits up to `limit` until the running ones have stored their refresh tokens.
    pub async fn finish_rechecks(&self, limit: Duration) {
        self.0.stopping.cancel();
        if timeout(limit, self.0.rechecking.subscribe().wait_for(|ids| ids.is_empty())).await.is_err() {
            tracing::warn!(
                users = self.0.rechecking.borrow().len(),
                "stopping with unfinished single sign-on rechecks"
            );
        }
    }

    /// Rechecks one user. Returns `None` if the user no longer needs it.
    pub(super) async fn recheck(&self, id: &str) -> Result<Option<Outcome>, UpdateError> {
        let outage = |why| Ok(Some(Outcome::Outage(why)));
        let no_response = || outage(late("the provider", REQUEST_TIMEOUT));
        let mut in_use = self.0.rechecking.subscribe();
        let _ = timeout(RESERVATION_WAIT, in_use.wait_for(|ids| !ids.contains(id))).await.map(drop);
        let Some(reservation) = Reservation::new(self, id) else { return no_response() };
        // This follows the reservation, so that `finish_rechecks` cannot miss a recheck.
        if self.0.stopping.is_cancelled() {
            return Ok(None);
        }
        let (waiting, responded) = oneshot::channel();
        // The task outlives both the timeout below and this node's leadership.
        let task = tokio::spawn(async move {
            let Reservation(sso, id) = &reservation;
            sso.redeem_and_store(id, waiting).await
        });
        match timeout(REQUEST_TIMEOUT, responded).await {
            Ok(_) => task.await.unwrap_or_else(|_| outage("the recheck was interrupted".to_owned())),
            Err(_) => no_response(),
        }
    }

    /// Drops `waiting` once the provider has responded.
    async fn redeem_and_store(
        &self,
        id: &str,
        waiting: oneshot::Sender<()>,
    ) -> Result<Option<Outcome>, UpdateError> {
        let view = self.metadata().read(READ_TIMEOUT).await?;
        let (user, token) = (SsoUser::get(&view, id)?, RefreshToken::get(&view, id)?);
        drop(view);
        let rules = self.0.auth.parts().rules.get()?;
        let user = user.map(|it| it.value).filter(|user| user.is_of(&rules) && self.metadata().is_leader());
        let (Some(user), Some(token), Some(provider)) = (user, token, rules.login_provider()) else {
            return Ok(None);
        };
        let Some(secret) = self.open(&token.value.sealed) else {
            return self.discard(id, token.revision).await.map(|()| None);
        };
        let Redeemed { outcome, is_spent, successor, scope } =
            self.redeem_refresh_token((&rules, provider), &user, (&secret, &token.value)).await;
        drop(waiting);
        self.0.metrics.count_recheck(match outcome {
            Outcome::Confirmed(_) => "ok",
            Outcome::Rejected(_) => "rejected",
            Outcome::Incomplete(..) | Outcome::Outage(_) | Outcome::Throttled(..) => "outage",
        });
        let successor = successor.filter(|new| *new != secret).and_then(|new| self.seal(&new));
        let new = RefreshToken {
            sealed: successor.unwrap_or_else(|| token.value.sealed.clone()),
            scope,
            ..token.value.clone()
        };
        let plan = |view: &View| {
            let mut update = self.plan_result(view, &rules, (id, token.revision), &outcome, &new)?;
            // If a login has replaced the token in the meantime, redeeming it again would look like a revocation.
            if is_spent {
                update.changes.extend(EarlierTokens::settle(view, id, &token.value.sealed)?);
            }
            Ok(update)
        };
        self.commit(plan).await.map(|()| Some(outcome))
    }

    /// Stores the result of a redemption, which cannot be repeated.
    pub(super) async fn commit(
        &self,
        plan: impl Fn(&View) -> Result<Update<()>, UpdateError> + Send + Sync,
    ) -> Result<(), UpdateError> {
        for _ in 1..COMMIT_ATTEMPTS {
            if records::update(self.metadata(), SYSTEM, &plan).await.is_ok() {
                return Ok(());
            }
            sleep(COMMIT_PAUSE).await;
        }
        records::update(self.metadata(), SYSTEM, &plan).await.map(drop)
    }

    /// Deletes a refresh token that cannot be decrypted, so that the user is no longer reported as rechecked.
    async fn discard(&self, id: &str, revision: u64) -> Result<(), UpdateError> {
        let plan = |view: &View| {
            let change = RefreshToken::remove(view, id)?;
            let changes = Vec::from_iter((change.base == revision).then_some(change));
            Ok::<_, UpdateError>(Update { changes, audit: None, result: () })
        };
        records::update(self.metadata(), SYSTEM, plan).await.map(drop)
    }

    /// Plans the changes after the refresh token at `revision` was redeemed. `new_token` replaces it.
    fn plan_result(
        &self,
        view: &View,
        rules: &Arc<AccessRules>,
        (id, revision): (&str, u64),
        outcome: &Outcome,
        new_token: &RefreshToken,
    ) -> Result<Update<()>, UpdateError> {
        let mut update = Update { changes: Vec::new(), audit: None, result: () };
        // A login or a block in the meantime supersedes the result.
        let token = RefreshToken::get(view, id)?.filter(|token| token.revision == revision);
        let Some((token, user)) = token.zip(SsoUser::get(view, id)?) else { return Ok(update) };
        update.changes.extend((*new_token != token.value).then(|| new_token.put(id, revision)));
        let new =
            changed_user(&user.value, outcome, clock::now(), &self.0.settings, view.safe_defaults_since()?);
        update.audit = new.as_ref().and_then(|new| match outcome {
            Outcome::Rejected(why) => {
                Some(RecordAudit::new(kind::SSO, &new.name, "suspended").with_reason(why))
            }
            _ => audit_change(rules, Some(&user.value), new),
        });
        update.changes.extend(new.map(|new| new.put(id, user.revision)));
        Ok(update)
    }
}

/// Returns the user's new record, if it needs to be written.
fn changed_user(
    user: &SsoUser,
    outcome: &Outcome,
    now: u64,
    settings: &Settings,
    safe_defaults_since: Option<u64>,
) -> Option<SsoUser> {
    let new = match outcome {
        Outcome::Confirmed(claims) => {
            let (grace, limit) =
                (millis(settings.grace), settings.login_limit(user.last_login, safe_defaults_since));
            let valid_until = now.saturating_add(grace).min(limit);
            let is_due = *claims != user.claims
                || user.suspended_at.is_some()
                || valid_until == limit
                || valid_until.abs_diff(user.valid_until) >= grace / 10;
            is_due.then(|| SsoUser {
                claims: claims.clone(),
                valid_until,
                suspended_at: None,
                ..user.clone()
            })
        }
        Outcome::Incomplete(claims, _) if user.suspended_at.is_none() => {
            Some(SsoUser { claims: claims.clone(), ..user.clone() })
        }
        Outcome::Rejected(_) if user.suspended_at.is_none() => {
            Some(SsoUser { valid_until: 0, suspended_at: Some(now), ..user.clone() })
        }
        Outcome::Incomplete(..) | Outcome::Rejected(_) | Outcome::Outage(_) | Outcome::Throttled(..) => None,
    };
    new.filter(|new| new != user)
}

#[cfg(test)]
mod tests {
    use trow_api_oci::auth::sso_user::Claims;

    use super::*;

    const GRACE: u64 = 1000;

    fn settings(grace: u64, max_login_age: Option<u64>) -> Settings {
        Settings {
            client_secret_file: None,
            recheck_interval: Duration::ZERO,
            grace: Duration::from_millis(grace),
            max_login_age: max_login_age.map(Duration::from_millis),
            check_earlier_logins: true,
        }
    }

    #[test]
    fn no_recheck_extends_access_past_the_maximum_login_age() {
        let user = SsoUser { last_login: 4000, valid_until: 6000, ..SsoUser::default() };
        let until = |user: &SsoUser, now| {
            changed_user(user, &Outcome::Confirmed(Claims::new()), now, &settings(GRACE, Some(2050)), None)
                .map(|new| new.valid_until)
        };
        assert_eq!(until(&user, 5060), Some(6050));
        assert_eq!(until(&SsoUser { valid_until: 6050, ..user.clone() }, 9000), None);
    }

    #[test]
    fn a_user_is_rewritten_only_for_a_change_or_after_a_tenth_of_the_grace_period() {
        let user = SsoUser { valid_until: 5000 + GRACE, ..SsoUser::default() };
        let (same, other) = (
            Outcome::Confirmed(Claims::new()),
            Outcome::Confirmed([("groups".to_owned(), Vec::new())].into()),
        );
        let until = |outcome, now, grace| {
            changed_user(&user, outcome, now, &settings(grace, None), None).map(|new| new.valid_until)
        };
        assert_eq!(until(&same, 5099, GRACE), None);
        assert_eq!(until(&same, 5100, GRACE), Some(6100));
        assert_eq!(until(&other, 5001, GRACE), Some(6001));
        assert_eq!(until(&same, 5001, 100), Some(5101), "a shorter grace period applies at the next recheck");
        assert_eq!(until(&Outcome::Outage(String::new()), 9000, GRACE), None);
    }

    #[test]
    fn a_suspension_keeps_its_start_until_the_provider_confirms_the_user() {
        let rejected = Outcome::Rejected(String::new());
        let suspended = changed_user(
            &SsoUser { valid_until: 6000, ..SsoUser::default() },
            &rejected,
            5000,
            &settings(GRACE, None),
            None,
        )
        .unwrap();
        assert_eq!((suspended.valid_until, suspended.suspended_at), (0, Some(5000)));
        assert_eq!(changed_user(&suspended, &rejected, 5500, &settings(GRACE, None), None), None);
        let resumed =
            changed_user(&suspended, &Outcome::Confirmed(Claims::new()), 5600, &settings(GRACE, None), None)
                .unwrap();
        assert_eq!((resumed.valid_until, resumed.suspended_at), (6600, None));
    }

    #[test]
    fn the_default_login_age_is_30_days_from_the_login_or_the_upgrade() {
        let (default, month) = (settings(GRACE, None), 30 * 24 * 3600 * 1000);
        assert_eq!(default.login_limit(7, None), u64::MAX);
        assert_eq!(default.login_limit(7, Some(0)), 7 + month);
        assert_eq!(default.login_limit(7, Some(900)), 900 + month);
        assert_eq!(settings(GRACE, Some(10)).login_limit(7, Some(900)), 17);
    }
}
