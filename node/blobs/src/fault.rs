//! Converts store and peer errors to the faults that nodes exchange, and faults to client errors.

use std::error::Error;
use std::io;

use tracing::error;
use trow_api_oci::UploadError;

use crate::peers::PeerError;
use crate::peers::wire::Fault;
use crate::store::{PersistError, StoreError};

/// Converts a store error, and logs it unless the disk is full.
pub(crate) fn store_fault(error: StoreError) -> Fault {
    match error {
        StoreError::NoSpace => Fault::NoSpace,
        error => {
            error!(error = &error as &dyn Error, "blob store failed during upload");
            Fault::unavailable("blob store error; see the node's log")
        }
    }
}

/// Converts an error from persisting a staged blob.
pub(crate) fn persist_fault(error: PersistError) -> Fault {
    match error {
        PersistError::DigestMismatch { .. } => Fault::DigestMismatch,
        PersistError::Store(error) => store_fault(error),
    }
}

/// Returns the peer's fault, or `Unavailable` if the peer is unreachable.
pub(crate) fn peer_fault(error: PeerError) -> Fault {
    match error {
        PeerError::Fault(fault) => fault,
        PeerError::Unreachable { .. } => Fault::unavailable(error),
    }
}

/// Converts a fault to the error that the client receives.
pub(crate) fn upload_error(fault: Fault) -> UploadError {
    match fault {
        Fault::Unknown | Fault::Stale { .. } => UploadError::Unknown,
        Fault::OutOfOrder { have } => UploadError::OutOfOrder { have, token: None },
        Fault::DigestMismatch => UploadError::DigestMismatch,
        Fault::NoSpace => UploadError::NoSpace,
        Fault::TooMany => UploadError::TooMany,
        Fault::TooLarge { limit } => UploadError::TooLarge { limit },
        Fault::BrokeOff { why } => UploadError::ClientGone(io::Error::other(why)),
        Fault::Unavailable { why } | Fault::Upstream { why, .. } => UploadError::Unavailable(why),
    }
}
