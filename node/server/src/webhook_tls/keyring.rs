//! Stores the webhook's CAs, encrypted, in the metadata.
//!
//! If several nodes create a CA concurrently, one is committed and all nodes use it.

use std::sync::Arc;

use time::OffsetDateTime;
use trow_blobs::ClusterState;
use trow_cluster::directory::ClusterDir;
use trow_cluster::sealed::{SealError, Sealer};
use trow_raft_consensus::ProposeError;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Outcome, Rejection};

use super::authority::{Authorities, AuthorityError};
use super::leaf::LeafError;

/// The name of the sealed row.
pub(super) const NAME: &str = "webhook-ca";

/// An error in loading or creating the webhook CA.
#[derive(Debug, thiserror::Error)]
pub enum WebhookCaError {
    /// This node has not joined a cluster yet.
    #[error("this node is not a member of a cluster yet")]
    NoCluster,
    /// The metadata store cannot be read.
    #[error("failed to read the metadata store")]
    State(#[from] StateError),
    /// The stored row cannot be decrypted.
    #[error("this node cannot load the webhook CA: {0}")]
    Sealed(#[from] SealError),
    /// The stored CA is invalid.
    #[error("failed to load the webhook CA: {0}")]
    Authority(#[from] AuthorityError),
    /// The CA cannot issue a certificate.
    #[error(transparent)]
    Leaf(#[from] LeafError),
    /// The change cannot be committed now.
    #[error("failed to create the webhook CA: {0}")]
    Propose(#[from] ProposeError),
    /// The state machine rejected the change.
    #[error("failed to create the webhook CA: {0}")]
    Refused(Rejection),
}

/// The CAs stored in the metadata.
pub(super) struct StoredAuthorities {
    pub(super) authorities: Authorities,
    /// The log index at which they were stored, or 0 if there are none.
    pub(super) index: u64,
}

/// Reads and replaces the CAs in the metadata.
#[derive(Clone)]
pub(super) struct Keyring {
    pub(super) state: ClusterState,
    pub(super) cluster: Arc<ClusterDir>,
}

impl Keyring {
    fn sealer(&self, view: &View) -> Result<Sealer, WebhookCaError> {
        let id = view.first_cluster()?.ok_or(WebhookCaError::NoCluster)?;
        Ok(Sealer::new(&self.cluster, id, NAME))
    }

    /// Returns the CAs in `view`, which may be none.
    pub(super) fn read(&self, view: &View) -> Result<StoredAuthorities, WebhookCaError> {
        let sealer = self.sealer(view)?;
        let Some(row) = view.sealed(NAME)? else {
            return Ok(StoredAuthorities { authorities: Authorities::default(), index: 0 });
        };
        let authorities = Authorities::decode(&sealer.open(&row.ciphertext)?)?;
        Ok(StoredAuthorities { authorities, index: row.index })
    }

    /// Replaces all CAs with a new one, even if they cannot be decrypted. Clients that trust only the old CAs then
    /// reject the webhook. Returns the log index, or `None` after a concurrent change.
    ///
    /// # Errors
    /// Fails if the change cannot be committed.
    pub(super) async fn replace(
        &self,
        actor: &str,
        now: OffsetDateTime,
    ) -> Result<Option<u64>, WebhookCaError> {
        let base = self.state.view()?.sealed(NAME)?.map_or(0, |row| row.index);
        self.put(actor, &Authorities::default().with_new_authority(now)?, base).await
    }

    /// Stores `authorities` if the current ones are from log index `base`. Returns the new log index, or `None`
    /// after a concurrent change.
    pub(super) async fn put(
        &self,
        actor: &str,
        authorities: &Authorities,
        base: u64,
    ) -> Result<Option<u64>, WebhookCaError> {
        // The view is dropped before the proposal, since it holds memory as long as it lives.
        let ciphertext = self.sealer(&self.state.view()?)?.seal(&authorities.encode())?;
        let command = Command::PutSealed { name: NAME.to_owned(), base, ciphertext: ciphertext.into() };
        let applied = self.state.propose(actor, command).await?;
        match applied.outcome {
            Outcome::Done => Ok(Some(applied.index)),
            Outcome::Rejected(Rejection::RevisionDiffers { .. }) => Ok(None),
            Outcome::Rejected(rejection) => Err(WebhookCaError::Refused(rejection)),
        }
    }
}
