//! Records the upstream digests that each namespace admits, so that it keeps them under a minimum release age.
//!
//! This happens under any policy, because a minimum may be enforced later. It never delays or fails a review: if a
//! write is lost, the next admission repeats it.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use trow_api_oci::cooldown::{Releases, Use};
use trow_api_oci::records::{self, Update, UpdateError};
use trow_api_spec::UpstreamName;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{RECORDS_LEVEL, SYSTEM};
use trow_raft_types::{Digest, RecordChange, Tag, clock};

/// The maximum number of writes in progress.
const PENDING_MAX: usize = 1024;
/// The maximum length of a namespace's name in Kubernetes.
const NAMESPACE_MAX: usize = 63;

/// The admission of an upstream image.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AdmittedImage {
    pub name: UpstreamName,
    pub tag: Option<Tag>,
    pub digest: Digest,
    pub how: Use,
}

impl AdmittedImage {
    fn change(&self, view: &View, namespace: &str) -> Result<Option<RecordChange>, StateError> {
        Releases { view, name: &self.name, now: clock::now() }.keep(
            namespace,
            self.digest,
            &self.tag,
            self.how,
        )
    }
}

/// Writes the records in the background. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct AdmissionRecorder {
    pending: Arc<Mutex<HashSet<(String, AdmittedImage)>>>,
}

impl AdmissionRecorder {
    /// Starts recording the images that are not recorded yet.
    pub(super) fn record(
        &self,
        metadata: &Metadata,
        namespace: &str,
        images: Vec<AdmittedImage>,
    ) -> Result<(), StateError> {
        if namespace.len() > NAMESPACE_MAX
            || namespace.contains(' ')
            || metadata.check_level(RECORDS_LEVEL).is_err()
        {
            return Ok(());
        }
        for image in images {
            let (is_new, key) =
                (image.change(&metadata.local(), namespace)?.is_some(), (namespace.to_owned(), image));
            let mut pending = self.pending.lock();
            if !is_new || pending.len() >= PENDING_MAX || !pending.insert(key.clone()) {
                continue;
            }
            let (pending, metadata) = (self.pending.clone(), metadata.clone());
            tokio::spawn(async move {
                let plan = |view: &View| {
                    let changes = Vec::from_iter(key.1.change(view, &key.0)?);
                    Ok::<_, UpdateError>(Update { changes, audit: None, result: () })
                };
                if let Err(error) = records::update(&metadata, SYSTEM, plan).await {
                    tracing::debug!(repo = %key.1.name, namespace = key.0, %error, "failed to record admission");
                }
                pending.lock().remove(&key);
            });
        }
        Ok(())
    }
}
