//! Records the upstream digests that each namespace admits, so that it keeps them under a minimum release age.
//!
//! This happens under any policy, because a minimum may be enforced later. It never delays or fails a review: if a
//! write is lost, the next admission repeats it.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use trow_api_oci::cooldown::{Releases, Use};
use trow_api_oci::records::{self, Update, UpdateError};
use trow_api_spec::UpstreamName;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::{RECORDS_LEVEL, SYSTEM};
use trow_raft_types::{Digest, Reference, Tag, clock};

use crate::facts::FactSources;

/// The maximum number of admissions that are being recorded.
const PENDING_MAX: usize = 4096;
/// The maximum length of a namespace's name in Kubernetes.
const NAMESPACE_MAX: usize = 63;
/// How often, and how many times, the cached tag of a Pod without a digest is read. Its node pulls it after the review.
const FOLLOW: (Duration, usize) = (Duration::from_millis(500), 120);

/// The admission of an upstream image.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AdmittedImage {
    pub name: UpstreamName,
    pub tag: Option<Tag>,
    /// The digest, unless the review did not need it.
    pub digest: Option<Digest>,
    pub how: Use,
    /// Whether the policy has a minimum for it in some namespace.
    pub has_minimum: bool,
}

impl AdmittedImage {
    async fn record(&self, sources: &FactSources, namespace: &str) -> Result<(), UpdateError> {
        let metadata = &sources.metadata;
        let (Some(tag), None) = (&self.tag, self.digest) else {
            return self.keep(metadata, namespace, self.digest).await;
        };
        let (policy, mut recorded) = (metadata.local().policy_revision()?, None);
        // A new label can enforce that minimum at any moment, so only the first digest counts.
        if self.has_minimum
            && let Ok(pulled) =
                sources.upstreams.manifest(&self.name, &Reference::Tag(tag.clone()), true).await
        {
            return self.keep(metadata, namespace, Some(pulled.digest)).await;
        }
        for _ in 0..FOLLOW.1 {
            let cached = metadata.local().tag(self.name.as_stored(), tag)?.map(|row| row.digest);
            // Under a new minimum, a pull must confer nothing.
            if metadata.local().policy_revision()? != policy || (self.has_minimum && recorded.is_some()) {
                break;
            }
            if std::mem::replace(&mut recorded, cached) != cached {
                self.keep(metadata, namespace, cached).await?;
            }
            tokio::time::sleep(FOLLOW.0).await;
        }
        Ok(())
    }

    async fn keep(
        &self,
        metadata: &Metadata,
        namespace: &str,
        digest: Option<Digest>,
    ) -> Result<(), UpdateError> {
        let Some(digest) = digest else { return Ok(()) };
        let plan = |view: &View| {
            let change = Releases { view, name: &self.name, now: clock::now() }.keep(
                namespace,
                digest,
                &[(self.tag.as_ref(), 0)],
                self.how,
            )?;
            Ok::<_, UpdateError>(Update { changes: Vec::from_iter(change), audit: None, result: () })
        };
        // Most admissions change nothing, and need no quorum to find that out.
        if !plan(&metadata.local())?.changes.is_empty() {
            records::update(metadata, SYSTEM, plan).await?;
        }
        Ok(())
    }
}

/// Writes the records in the background. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct AdmissionRecorder {
    pending: Arc<Mutex<HashSet<(String, AdmittedImage)>>>,
}

impl AdmissionRecorder {
    /// Starts recording the images.
    pub(super) fn record(&self, sources: &FactSources, namespace: &str, images: Vec<AdmittedImage>) {
        if namespace.len() > NAMESPACE_MAX
            || namespace.contains(' ')
            || sources.metadata.check_level(RECORDS_LEVEL).is_err()
        {
            return;
        }
        for image in images {
            // The admissions that wait for a pull must not displace the others.
            let limit = if image.digest.is_some() { PENDING_MAX } else { PENDING_MAX / 2 };
            let (key, mut pending) = ((namespace.to_owned(), image), self.pending.lock());
            if pending.len() >= limit || !pending.insert(key.clone()) {
                continue;
            }
            let (pending, sources) = (self.pending.clone(), sources.clone());
            tokio::spawn(async move {
                if let Err(error) = key.1.record(&sources, &key.0).await {
                    tracing::debug!(repo = %key.1.name, namespace = key.0, %error, "failed to record admission");
                }
                pending.lock().remove(&key);
            });
        }
    }
}
