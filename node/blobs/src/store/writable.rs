//! Detects whether new blobs can be stored. A full disk is reported elsewhere.

use parking_lot::Mutex;
use rustix::fs::{Access, access};
use trow_api_admin::text::with_causes;

use super::{Store, StoreError};

/// This many consecutive failures are not transient.
const PERSISTENT_AFTER: u32 = 3;

/// The number of failed writes since a blob was last stored, and the latest error.
#[derive(Default)]
pub struct WriteFailures(Mutex<(u32, String)>);

impl WriteFailures {
    pub(super) fn record(&self, error: &StoreError) {
        if !matches!(error, StoreError::NoSpace) {
            let mut failures = self.0.lock();
            *failures = (failures.0.saturating_add(1), with_causes(error));
        }
    }

    /// Resets the failure count.
    pub fn clear(&self) {
        self.0.lock().0 = 0;
    }

    /// The latest error, if writes keep failing.
    pub fn persistent(&self) -> Option<String> {
        let failures = self.0.lock();
        (failures.0 >= PERSISTENT_AFTER).then(|| failures.1.clone())
    }
}

impl Store {
    /// The recent failures to store a blob.
    pub fn write_failures(&self) -> &WriteFailures {
        &self.inner.write_failures
    }

    /// Checks that files can be created in the store's directories. Blocks.
    ///
    /// # Errors
    /// The first one that is missing or read-only.
    pub fn check_directories(&self) -> Result<(), StoreError> {
        let layout = &self.inner.layout;
        layout.common_dirs().chain([layout.staging()]).try_for_each(|dir| {
            access(&dir, Access::WRITE_OK | Access::EXEC_OK)
                .map_err(|error| StoreError::io("write to", &dir, error.into()))
        })
    }
}
