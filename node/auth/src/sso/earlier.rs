//! Finds out whether the provider has revoked the refresh token that a login replaces. Otherwise, a login before the
//! next recheck would hide the revocation.
//!
//! The login only stores that token. The leader redeems it, so that a concurrent recheck cannot use it twice.

use std::collections::HashMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use trow_api_admin::audit::record::kind;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::records::{Record, Stored, UnknownFields, Update, UpdateError};
use trow_api_policy::access::OidcProvider;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordAudit, RecordChange, RecordClass, RecordKind, RecordName};

use super::pass::START_DELAY;
use super::recheck::Reservation;
use super::response::ProviderError;
use super::{READ_TIMEOUT, Sso};

/// The maximum number of tokens of one user. There are several only while the provider gives no result.
const TOKENS_MAX: usize = 3;
/// No check starts while this many users have a check or a recheck in progress.
const IN_PROGRESS_MAX: usize = 32;
/// How often the leader looks for new tokens, and a login for the result.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a login waits for the result. A later revocation also ends that login.
const LOGIN_WAIT: Duration = Duration::from_secs(5);

/// The encrypted refresh tokens of a user's earlier logins that are still to be checked. The key is the user's ID.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EarlierTokens {
    sealed: Vec<String>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for EarlierTokens {
    const KIND: RecordKind = RecordKind {
        name: RecordName::SsoEarlier,
        class: RecordClass::ClusterLocal,
        limit: SsoUser::KIND.limit,
    };
}

impl EarlierTokens {
    /// Returns the change that adds a token. At the limit, it replaces the newest one.
    pub fn add(view: &View, id: &str, sealed: String) -> Result<RecordChange, StateError> {
        let Stored { revision, value: mut tokens } = EarlierTokens::get(view, id)?.unwrap_or_default();
        tokens.sealed.truncate(TOKENS_MAX - 1);
        tokens.sealed.push(sealed);
        Ok(tokens.put(id, revision))
    }

    /// Returns the change that removes a token, if it is stored.
    pub fn settle(view: &View, id: &str, sealed: &str) -> Result<Option<RecordChange>, StateError> {
        let Stored { revision, value: mut tokens } = EarlierTokens::get(view, id)?.unwrap_or_default();
        let Some(at) = tokens.sealed.iter().position(|it| it == sealed) else { return Ok(None) };
        tokens.sealed.remove(at);
        Ok(Some(if tokens.sealed.is_empty() {
            EarlierTokens::remove(view, id)?
        } else {
            tokens.put(id, revision)
        }))
    }
}

impl Sso {
    /// Waits for a limited time until the user has no unchecked tokens.
    pub(super) async fn wait_for_earlier_logins(&self, id: &str) {
        let is_pending = || matches!(self.metadata().local().record(EarlierTokens::KIND, id), Ok(Some(_)));
        let wait = async {
            while is_pending() {
                sleep(POLL_INTERVAL / 8).await;
            }
        };
        let _ = timeout(LOGIN_WAIT, wait).await;
    }

    /// Checks new tokens promptly, and those without a result once in each recheck interval. Never returns.
    pub(super) async fn check_earlier_logins(&self) {
        let interval = self.0.settings.recheck_interval;
        // The revision of each user's last attempt, and the time of the next one.
        let mut tried: HashMap<String, (u64, Instant)> = HashMap::new();
        // The previous leader may still be redeeming the tokens that are already stored.
        for (id, revision) in self.users_with_earlier_tokens().await.unwrap_or_default() {
            tried.insert(id, (revision, Instant::now() + START_DELAY));
        }
        loop {
            sleep(POLL_INTERVAL).await;
            let pending = self.users_with_earlier_tokens().await.unwrap_or_default();
            tried.retain(|id, (revision, _)| pending.get(id) == Some(revision));
            for (id, revision) in pending {
                let next = tried.get(&id).map(|(_, next)| *next);
                if next.is_some_and(|next| Instant::now() < next)
                    || self.0.rechecking.borrow().len() >= IN_PROGRESS_MAX
                {
                    continue;
                }
                let Some(reservation) = Reservation::new(self, &id) else { continue };
                if self.0.stopping.is_cancelled() {
                    break;
                }
                tried.insert(id, (revision, Instant::now() + interval));
                // The task outlives this node's leadership.
                tokio::spawn(async move {
                    let Reservation(sso, id) = &reservation;
                    if let Err(cause) = sso.check_user(id, next.is_some()).await {
                        tracing::info!(job = "check an earlier login", %cause, "leader job failed, will retry");
                    }
                });
            }
        }
    }

    async fn users_with_earlier_tokens(&self) -> Result<HashMap<String, u64>, StateError> {
        let (view, mut found) = (self.metadata().local(), HashMap::new());
        if view.record_summary(EarlierTokens::KIND)?.count == 0 || view.is_secondary()? {
            return Ok(found);
        }
        let scan = move || {
            EarlierTokens::scan(&view, |id, tokens| found.extend([(id.to_owned(), tokens.revision)]))?;
            Ok(found)
        };
        blocking(scan).await
    }

    async fn check_user(&self, id: &str, is_retry: bool) -> Result<(), UpdateError> {
        let view = self.metadata().read(READ_TIMEOUT).await?;
        let (user, tokens) = (SsoUser::get(&view, id)?, EarlierTokens::get(&view, id)?.unwrap_or_default());
        drop(view);
        let rules = self.0.auth.parts().rules.get()?;
        let provider = rules.login_provider().filter(|_| user.is_some_and(|it| it.value.is_of(&rules)));
        for sealed in tokens.value.sealed.iter().filter(|_| self.metadata().is_leader()) {
            let is_revoked = match provider {
                Some((provider, _)) => self.is_revoked(provider, sealed, is_retry).await,
                None => Some(false),
            };
            if let Some(is_revoked) = is_revoked {
                self.commit(|view| plan(view, id, sealed, is_revoked)).await?;
            }
        }
        Ok(())
    }

    /// Redeems an encrypted token. Returns `None` if the provider gives no result.
    async fn is_revoked(&self, provider: &OidcProvider, sealed: &str, is_retry: bool) -> Option<bool> {
        let Some(token) = self.open(sealed) else { return Some(true) };
        match self.refresh(provider, &token, None).await {
            Ok(tokens) => tokens.access_token.or(tokens.id_token).map(|_| false),
            Err(ProviderError::User(_)) => Some(false),
            // Dex replaces a user's refresh token at every login, and then rejects the old one like this.
            Err(ProviderError::Grant { code, .. }) if code == "invalid_request" => Some(false),
            // Unlike a suspension, ending the logins cannot be undone, so an unusual error counts only on a retry.
            Err(ProviderError::Grant { code, .. }) => (code == "invalid_grant" || is_retry).then_some(true),
            Err(_) => None,
        }
    }
}

fn plan(view: &View, id: &str, sealed: &str, is_revoked: bool) -> Result<Update<()>, UpdateError> {
    let changes = Vec::from_iter(EarlierTokens::settle(view, id, sealed)?);
    let user = SsoUser::get(view, id)?.filter(|_| is_revoked && !changes.is_empty());
    let mut update = Update { changes, audit: None, result: () };
    if let Some(Stored { revision, value: mut user }) = user {
        user.end_logins();
        update.changes.push(user.put(id, revision));
        update.audit = Some(audit_revoked_login(&user));
    }
    Ok(update)
}

fn audit_revoked_login(user: &SsoUser) -> RecordAudit {
    RecordAudit::new(kind::SSO, &user.name, "logins-ended")
        .with_reason("the provider has rejected an earlier login")
}
