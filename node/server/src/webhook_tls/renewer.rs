//! Maintains this node's webhook certificate: loads or creates the cluster's CA, issues a certificate from it
//! and renews both before they expire.
//!
//! A CA that this node cannot decrypt is left unchanged, and the error is logged.

use std::net::IpAddr;

use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;
use trow_raft_consensus::ProposeError;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;

use super::keyring::{Keyring, NAME, StoredAuthorities, WebhookCaError};
use super::leaf::{Leaf, Names};
use super::served::ServedCertificate;

/// The poll intervals before and after a certificate is available.
const STARTUP_POLL: std::time::Duration = std::time::Duration::from_millis(100);
const POLL: std::time::Duration = std::time::Duration::from_secs(1);
/// The number of consecutive failures for lack of a leader before one is logged.
const NO_LEADER_ATTEMPTS: u32 = 3;
/// The same limit for a low feature level. A new cluster stays at level 1 until all members have joined.
const LOW_LEVEL_ATTEMPTS: u32 = 100;
/// The interval between warnings that clients need a new CA bundle.
const REMIND: time::Duration = time::Duration::DAY;
/// The subject names of this node's certificate, in addition to the member names.
#[derive(Clone, Debug)]
pub struct ServerNames {
    /// `<service>.<namespace>`.
    pub service: String,
    /// Additional host names.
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

/// Renews the [`ServedCertificate`].
pub(super) struct Renewer {
    pub(super) keyring: Keyring,
    pub(super) names: ServerNames,
    pub(super) served: ServedCertificate,
    /// The last decrypted CAs, cached between checks.
    pub(super) stored: Option<StoredAuthorities>,
}

impl Renewer {
    /// Creates a CA and renews the certificate if either is due at `now`.
    pub(super) async fn check(&mut self, now: OffsetDateTime) -> Result<(), WebhookCaError> {
        let stored = self.read()?;
        let made =
            if stored.authorities.needs_successor(now) { self.create_authority(now).await } else { Ok(()) };
        self.renew_leaf(now)?;
        made
    }

    /// Reads the CAs from the metadata, unless the cached ones are current.
    fn read(&mut self) -> Result<&StoredAuthorities, WebhookCaError> {
        let view = self.keyring.state.view()?;
        let index = view.sealed(NAME)?.map_or(0, |row| row.index);
        let stored = self.stored.take().filter(|stored| stored.index == index && index > 0);
        let stored = stored.map_or_else(|| self.keyring.read(&view), Ok)?;
        Ok(self.stored.insert(stored))
    }

    /// Creates a CA, unless another node does so first, and reads the committed result.
    async fn create_authority(&mut self, now: OffsetDateTime) -> Result<(), WebhookCaError> {
        let stored = self.keyring.read(&self.keyring.state.view()?)?;
        let (base, with_another) = (stored.index, stored.authorities.with_new_authority(now)?);
        if self.keyring.put(SYSTEM, &with_another, base).await?.is_some() {
            tracing::info!("created webhook CA");
        }
        self.read().map(drop)
    }

    /// Issues a new certificate if one is due. Does nothing without a signing CA.
    fn renew_leaf(&mut self, now: OffsetDateTime) -> Result<(), WebhookCaError> {
        let names = self.names.all(&self.keyring.state.view()?)?;
        let Some(authority) = self.stored.as_ref().and_then(|stored| stored.authorities.signing(now)) else {
            return Ok(());
        };
        if self.served.leaf().is_none_or(|leaf| leaf.needs_renewal(&names, authority, now)) {
            let leaf = Leaf::issue(&names, authority, now)?;
            tracing::info!(names = ?leaf.names(), ends = %leaf.not_after, "issued webhook certificate");
            self.served.replace(leaf, authority.not_after);
        }
        Ok(())
    }

    /// Returns the time when a successor replaces the signing CA, if there is one.
    pub(super) fn next_rotation(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        self.stored.as_ref()?.authorities.next_rotation(now)
    }

    /// Checks periodically until `closing`.
    pub(super) async fn run(mut self, closing: CancellationToken) {
        let (mut failures, mut reminded) = (Failures::default(), None::<OffsetDateTime>);
        loop {
            let now = OffsetDateTime::now_utc();
            let outcome = self.check(now).await;
            if let Some(at) = self.next_rotation(now)
                && reminded.is_none_or(|last| now - last >= REMIND || now < last)
            {
                reminded = Some(now);
                tracing::warn!(%at, "webhook CA rotation is due, update caBundle from `trow webhook ca`");
            }
            let is_served = self.served.leaf().is_some();
            failures.note(outcome, is_served);
            if is_served || failures.are_persistent {
                self.served.set_initialized();
            }
            tokio::select! {
                () = closing.cancelled() => return,
                () = tokio::time::sleep(if is_served || failures.are_persistent { POLL } else { STARTUP_POLL }) => {}
            }
        }
    }
}

/// Consecutive failed checks. A repeated error is logged once.
#[derive(Default)]
struct Failures {
    count: u32,
    /// Whether the failures are unlikely to resolve shortly.
    are_persistent: bool,
    logged: Option<String>,
}

impl Failures {
    fn note(&mut self, outcome: Result<(), WebhookCaError>, is_served: bool) {
        let error = match outcome {
            Ok(()) => {
                *self = Failures::default();
                return;
            }
            // The node is still joining, which is logged elsewhere.
            Err(WebhookCaError::NoCluster) => return,
            Err(error) => error,
        };
        self.count += 1;
        self.are_persistent = self.count >= failure_threshold(&error);
        let text = error.to_string();
        if self.are_persistent && self.logged.as_ref() != Some(&text) {
            if is_served {
                tracing::warn!(cause = text, "failed to renew webhook certificate or CA, will retry");
            } else {
                tracing::error!(cause = text, "webhook has no certificate and is unavailable, will retry");
            }
            self.logged = Some(text);
        }
    }
}

/// Returns the number of consecutive failures after which `error` counts as persistent.
fn failure_threshold(error: &WebhookCaError) -> u32 {
    use ProposeError::{Busy, Level, NoLeader, Unknown};
    match error {
        WebhookCaError::Propose(NoLeader | Busy | Unknown(_)) => NO_LEADER_ATTEMPTS,
        WebhookCaError::Propose(Level { .. }) => LOW_LEVEL_ATTEMPTS,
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
            failures.note(Err(ProposeError::Level { needs: 3, active: 1, rise: None }.into()), false);
            failures.are_persistent
        };
        let waited = STARTUP_POLL * (0..1000).take_while(|_| !gives_up()).count() as u32;
        assert!((5..30).contains(&waited.as_secs()), "{waited:?}");
    }
}
