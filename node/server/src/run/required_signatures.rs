//! Tells the cache which signatures the stored image policy requires.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::Policy;
use trow_api_spec::ImageName;
use trow_cache::signatures::RequiredSignatures;
use trow_raft_consensus::Metadata;

/// Evaluates the signature requirements of the stored policy.
pub(super) struct PolicySignatures {
    metadata: Metadata,
    online: Explainer,
    /// Reads only cached and imported content.
    offline: Explainer,
    /// The last policy that was parsed, and its revision.
    parsed: Mutex<Option<(Arc<Policy>, u64)>>,
}

impl PolicySignatures {
    pub(super) fn new(metadata: Metadata, online: Explainer, offline: Explainer) -> PolicySignatures {
        PolicySignatures { metadata, online, offline, parsed: Mutex::default() }
    }

    fn policy(&self) -> Result<Option<(Arc<Policy>, u64)>, String> {
        let Some(row) = self.metadata.local().policy().map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let mut parsed = self.parsed.lock();
        if parsed.as_ref().is_none_or(|(_, revision)| *revision != row.revision) {
            let policy = Policy::parse(&String::from_utf8_lossy(&row.document))
                .map_err(|_| "the image policy is invalid")?;
            *parsed = Some((Arc::new(policy), row.revision));
        }
        Ok(parsed.clone())
    }

    async fn read(
        &self,
        explainer: &Explainer,
        image: ImageName,
        namespaces: Option<&BTreeSet<String>>,
    ) -> Result<(), String> {
        let Some((policy, revision)) = self.policy()? else { return Ok(()) };
        explainer.read_signatures((&policy, revision), &image.to_string(), namespaces).await
    }
}

impl RequiredSignatures for PolicySignatures {
    fn fetch(&self, image: ImageName) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.read(&self.online, image, None))
    }

    fn are_cached<'a>(&'a self, image: ImageName, namespaces: &'a BTreeSet<String>) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.read(&self.offline, image, Some(namespaces)).await.is_ok() })
    }
}
