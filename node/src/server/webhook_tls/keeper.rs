//! Keeps this node's certificate for the webhook: finds or makes the cluster's authority, has a certificate signed by it, and
//! renews both in time.
//!
//! What this node cannot open is left as it is, and logged.

use std::net::IpAddr;

use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;
use trow_raft_consensus::ProposeError;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;

use super::keyring::{Keyring, NAME, StoredAuthorities, WebhookCaError};
use super::leaf::{Leaf, Names};
use super::served::ServedCertificate;

/// How often the state is checked: before there is a certificate, and after.
const SOON: std::time::Duration = std::time::Duration::from_millis(100);
const POLL: std::time::Duration = std::time::Duration::from_secs(1);
/// How many checks in a row may fail for lack of a leader before that is logged.
const PATIENCE: u32 = 3;
/// The same for a feature level that is too low. A new cluster starts at level 1, and rises once all members have joined.
const LEVEL_PATIENCE: u32 = 100;
/// How often it is logged that callers need a new bundle.
const REMIND: time::Duration = time::Duration::DAY;
/// The names in this node's certificate, beside those of the members.
#[derive(Clone, Debug)]
pub struct ServerNames {
    /// `<service>.<namespace>`.
    pub service: String,
    /// Further names.
    pub hostnames: Vec<String>,
    /// This node's name.
    pub node: String,
    /// The listener's address.
    pub listen: IpAddr,
}

impl ServerNames {
    fn all(&self, view: &View) -> Result<Names, StateError> {
        let members = view.members()?.into_iter().map(|member| member.name);
        let loopback = ["localhost".to_owned(), "127.0.0.1".to_owned(), self.listen.to_string()];
        let loopback = loopback.into_iter().filter(|_| self.listen.is_loopback());
        let service = [format!("{}.svc", self.service), self.node.clone()];
        Ok(Names::of(
            service.into_iter().chain(members).chain(self.hostnames.iter().cloned()).chain(loopback),
        ))
    }
}

/// Keeps the [`ServedCertificate`].
pub(super) struct Keeper {
    pub(super) keyring: Keyring,
    pub(super) names: ServerNames,
    pub(super) served: ServedCertificate,
    /// The authorities that were opened last, so that they are not opened again at each check.
    pub(super) stored: Option<StoredAuthorities>,
}

impl Keeper {
    /// Checks once, and does what is due at `now`.
    pub(super) async fn check(&mut self, now: OffsetDateTime) -> Result<(), WebhookCaError> {
        let stored = self.read()?;
        let made = if stored.authorities.is_due(now) { self.make(now).await } else { Ok(()) };
        self.renew_leaf(now)?;
        made
    }

    /// Reads the authorities from the state, unless they are the ones that are known.
    fn read(&mut self) -> Result<&StoredAuthorities, WebhookCaError> {
        let view = (self.keyring.agreed.view)()?;
        let index = view.sealed(NAME)?.map_or(0, |row| row.index);
        let stored = self.stored.take().filter(|stored| stored.index == index && index > 0);
        let stored = stored.map_or_else(|| self.keyring.read(&view), Ok)?;
        Ok(self.stored.insert(stored))
    }

    /// Makes another authority, unless another node is faster, and reads what is agreed then.
    async fn make(&mut self, now: OffsetDateTime) -> Result<(), WebhookCaError> {
        let stored = self.keyring.read(&(self.keyring.agreed.view)()?)?;
        let (base, with_another) = (stored.index, stored.authorities.with_another(now)?);
        if self.keyring.put(SYSTEM, &with_another, base).await?.is_some() {
            tracing::info!("created webhook CA");
        }
        self.read().map(drop)
    }

    /// Makes a new certificate if one is due. Nothing happens without an authority that can sign it.
    fn renew_leaf(&mut self, now: OffsetDateTime) -> Result<(), WebhookCaError> {
        let names = self.names.all(&(self.keyring.agreed.view)()?)?;
        let Some(authority) = self.stored.as_ref().and_then(|stored| stored.authorities.signing(now)) else {
            return Ok(());
        };
        if self.served.leaf().is_none_or(|leaf| leaf.is_due(&names, authority, now)) {
            let leaf = Leaf::mint(&names, authority, now)?;
            tracing::info!(names = ?leaf.names(), ends = %leaf.to, "issued webhook certificate");
            self.served.replace(leaf, authority.to);
        }
        Ok(())
    }

    /// When a successor takes over from the authority that signs now, if there is one.
    pub(super) fn hands_over(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        self.stored.as_ref()?.authorities.hands_over(now)
    }

    /// Checks again and again until `closing`.
    pub(super) async fn run(mut self, closing: CancellationToken) {
        let (mut failures, mut reminded) = (Failures::default(), None::<OffsetDateTime>);
        loop {
            let now = OffsetDateTime::now_utc();
            let outcome = self.check(now).await;
            if let Some(at) = self.hands_over(now)
                && reminded.is_none_or(|last| now - last >= REMIND || now < last)
            {
                reminded = Some(now);
                tracing::warn!(%at, "webhook CA rotation is due, update caBundle from `trow webhook ca`");
            }
            let is_served = self.served.leaf().is_some();
            failures.note(outcome, is_served);
            if is_served || failures.are_lasting {
                self.served.set_looked();
            }
            tokio::select! {
                () = closing.cancelled() => return,
                () = tokio::time::sleep(if is_served || failures.are_lasting { POLL } else { SOON }) => {}
            }
        }
    }
}

/// Checks that failed one after another. The same error is logged once.
#[derive(Default)]
struct Failures {
    count: u32,
    /// Waiting a little longer is not likely to help.
    are_lasting: bool,
    logged: Option<String>,
}

impl Failures {
    fn note(&mut self, outcome: Result<(), WebhookCaError>, is_served: bool) {
        let error = match outcome {
            Ok(()) => {
                *self = Failures::default();
                return;
            }
            // The node is still becoming a member, which is logged there.
            Err(WebhookCaError::NoCluster) => return,
            Err(error) => error,
        };
        self.count += 1;
        self.are_lasting = self.count >= patience(&error);
        let text = error.to_string();
        if self.are_lasting && self.logged.as_ref() != Some(&text) {
            if is_served {
                tracing::warn!(cause = text, "failed to renew webhook certificate or CA, will retry");
            } else {
                tracing::error!(cause = text, "webhook has no certificate and is unavailable, will retry");
            }
            self.logged = Some(text);
        }
    }
}

/// After how many failed checks in a row the error is unlikely to go away by itself.
fn patience(error: &WebhookCaError) -> u32 {
    use ProposeError::{Busy, Level, NoLeader, Unknown};
    match error {
        WebhookCaError::Propose(NoLeader | Busy | Unknown(_)) => PATIENCE,
        WebhookCaError::Propose(Level { .. }) => LEVEL_PATIENCE,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_waits_for_the_feature_level_of_a_new_cluster_but_not_for_ever() {
        let mut failures = Failures::default();
        let mut gives_up = || {
            failures.note(Err(ProposeError::Level { needs: 3, agreed: 1, rise: None }.into()), false);
            failures.are_lasting
        };
        let waited = SOON * (0..1000).take_while(|_| !gives_up()).count() as u32;
        assert!((5..30).contains(&waited.as_secs()), "{waited:?}");
    }
}
