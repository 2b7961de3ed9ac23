//! Errors of the store and of peers as faults, which nodes tell each other, and faults as errors for clients.

use std::error::Error;
use std::io;

use tracing::error;
use trow_api_oci::UploadError;

use crate::blobs::peers::PeerError;
use crate::blobs::peers::wire::Fault;
use crate::blobs::store::{HoldError, StoreError};

/// A failure of the store, which is logged here.
pub(super) fn store_fault(error: StoreError) -> Fault {
    match error {
        StoreError::NoSpace => Fault::NoSpace,
        error => {
            error!(error = &error as &dyn Error, "blob store failed during upload");
            Fault::unavailable("blob store error; see the node's log")
        }
    }
}

/// The reason why bytes cannot be held.
pub(super) fn hold_fault(error: HoldError) -> Fault {
    match error {
        HoldError::DigestMismatch { .. } => Fault::DigestMismatch,
        HoldError::Store(error) => store_fault(error),
    }
}

/// What a peer answered, or that it cannot be reached.
pub(super) fn peer_fault(error: PeerError) -> Fault {
    match error {
        PeerError::Fault(fault) => fault,
        PeerError::Unreachable { .. } => Fault::unavailable(error),
    }
}

/// What the client is told.
pub(super) fn upload_error(fault: Fault) -> UploadError {
    match fault {
        Fault::Unknown | Fault::Stale { .. } => UploadError::Unknown,
        Fault::OutOfOrder { have } => UploadError::OutOfOrder { have, token: None },
        Fault::DigestMismatch => UploadError::DigestMismatch,
        Fault::NoSpace => UploadError::NoSpace,
        Fault::TooMany => UploadError::TooMany,
        Fault::BrokeOff { why } => UploadError::ClientGone(io::Error::other(why)),
        Fault::Unavailable { why } | Fault::Upstream { why, .. } => UploadError::Unavailable(why),
    }
}
