//! The webhook's certificate authorities in the cluster's state, where they are sealed.
//!
//! When several nodes make an authority at once, one is agreed on, and all go on with that one.

use std::sync::Arc;

use time::OffsetDateTime;
use trow_raft_consensus::ProposeError;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Outcome, Rejection};

use super::authority::{Authorities, AuthorityError};
use super::leaf::LeafError;
use crate::blobs::AgreedState;
use crate::cluster::directory::ClusterDir;
use crate::cluster::sealed::{SealError, Sealer};

/// The name of the sealed row.
pub(super) const NAME: &str = "webhook-ca";

/// There is no authority, or none that can be used.
#[derive(Debug, thiserror::Error)]
pub enum WebhookCaError {
    /// This node belongs to no cluster yet.
    #[error("this node is not a member of a cluster yet")]
    NoCluster,
    /// This node's state cannot be read.
    #[error("failed to read the metadata store")]
    State(#[from] StateError),
    /// The row in the state cannot be opened.
    #[error("this node cannot load the webhook CA: {0}")]
    Sealed(#[from] SealError),
    /// The row holds something else.
    #[error("failed to load the webhook CA: {0}")]
    Authority(#[from] AuthorityError),
    /// No certificate can be made from it.
    #[error(transparent)]
    Leaf(#[from] LeafError),
    /// The change cannot be committed now.
    #[error("failed to create the webhook CA: {0}")]
    Propose(#[from] ProposeError),
    /// The state refuses it.
    #[error("failed to create the webhook CA: {0}")]
    Refused(Rejection),
}

/// The authorities in the state.
pub(super) struct StoredAuthorities {
    pub(super) authorities: Authorities,
    /// The log entry that put them there; 0 if there are none.
    pub(super) index: u64,
}

/// Reads the authorities from the state, and replaces them there.
#[derive(Clone)]
pub(super) struct Keyring {
    pub(super) agreed: AgreedState,
    pub(super) cluster: Arc<ClusterDir>,
}

impl Keyring {
    fn sealer(&self, view: &View) -> Result<Sealer, WebhookCaError> {
        let id = view.first_cluster()?.ok_or(WebhookCaError::NoCluster)?;
        Ok(Sealer::new(&self.cluster, id, NAME))
    }

    /// The authorities in `view`; an empty list if there are none.
    pub(super) fn read(&self, view: &View) -> Result<StoredAuthorities, WebhookCaError> {
        let sealer = self.sealer(view)?;
        let Some(row) = view.sealed(NAME)? else {
            return Ok(StoredAuthorities { authorities: Authorities::default(), index: 0 });
        };
        let authorities = Authorities::decode(&sealer.open(&row.ciphertext)?)?;
        Ok(StoredAuthorities { authorities, index: row.index })
    }

    /// Replaces all authorities by a new one, also if they cannot be opened. Callers that trust only the old ones refuse the
    /// webhook from then on. Returns the log entry, or `None` if another node was faster.
    ///
    /// # Errors
    /// It cannot be agreed on.
    pub(super) async fn replace(
        &self,
        actor: &str,
        now: OffsetDateTime,
    ) -> Result<Option<u64>, WebhookCaError> {
        let base = (self.agreed.view)()?.sealed(NAME)?.map_or(0, |row| row.index);
        self.put(actor, &Authorities::default().with_another(now)?, base).await
    }

    /// Puts `authorities` in the place of those from the log entry `base`. Returns the new log entry, or `None` if another
    /// node has replaced them meanwhile.
    pub(super) async fn put(
        &self,
        actor: &str,
        authorities: &Authorities,
        base: u64,
    ) -> Result<Option<u64>, WebhookCaError> {
        // The view is dropped before the proposal, since it holds memory as long as it lives.
        let ciphertext = self.sealer(&(self.agreed.view)()?)?.seal(&authorities.encode())?;
        let command = Command::PutSealed { name: NAME.to_owned(), base, ciphertext: ciphertext.into() };
        let applied = (self.agreed.propose)(actor, command).await?;
        match applied.outcome {
            Outcome::Done => Ok(Some(applied.index)),
            Outcome::Rejected(Rejection::RevisionDiffers { .. }) => Ok(None),
            Outcome::Rejected(refusal) => Err(WebhookCaError::Refused(refusal)),
        }
    }
}
