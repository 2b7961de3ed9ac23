//! Updates the built-in trust roots from their TUF repositories. A failed refresh changes nothing.

use std::time::Duration;

use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::trust_root::RefreshTrustRoots;
use trow_api_admin::types::trust_root::{RefreshResponse, RefreshedRoot};
use trow_api_oci::records::{self, Record, Update};
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::signature::sigstore::tuf::{Download, TufMetadata};
use trow_api_policy::signature::sigstore::{BUILT_IN, BuiltInRoot};
use trow_raft_consensus::{Job, blocking};
use trow_raft_types::command::{SYSTEM, TRUST_LEVEL};
use trow_raft_types::{Digest, RecordAudit, RecordClass, RecordKind, RecordName, clock};

use super::TrustRoots;
use crate::error::AdminError;
use crate::metadata::{READ_BEFORE_WRITE_TIMEOUT, propagate};
use crate::request::Request;

/// The longest interval at which the leader looks for roots that are due, and retries a failed refresh.
const CHECK_INTERVAL: Duration = Duration::from_secs(900);
/// The time limit for downloading an update.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(20);

/// The TUF metadata of a refreshed root. The key is the root's name. Reviews do not need to parse it.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredTuf(TufMetadata);

impl Record for StoredTuf {
    const KIND: RecordKind =
        RecordKind { name: RecordName::TrustRootTuf, class: RecordClass::BackedUp, limit: 8 };
}

/// Handles `POST trust-roots/refresh`.
pub(super) async fn refresh(
    r: Request<RefreshTrustRoots, TrustRoots>,
) -> Result<RefreshResponse, AdminError> {
    r.metadata.check_level(TRUST_LEVEL)?;
    let refreshes = BUILT_IN.iter().map(|root| async {
        let result = r.state.refresh(root, r.actor(), Duration::ZERO).await.transpose()?;
        let (has_changed, error) = (matches!(result, Ok(true)), result.err().map(|why| why.to_string()));
        Some(RefreshedRoot { name: root.name.to_owned(), has_changed, error })
    });
    let refreshes: Vec<_> = refreshes.collect();
    Ok(RefreshResponse { roots: futures::future::join_all(refreshes).await.into_iter().flatten().collect() })
}

impl TrustRoots {
    /// Refreshes the roots that the image policy uses while this node is the leader, unless that is disabled.
    pub async fn run(self) {
        let interval = self.refresh_interval.min(CHECK_INTERVAL);
        let job = Job { name: "refresh trust roots", interval, level: TRUST_LEVEL };
        self.metadata.every(job, || self.refresh_due().boxed()).await;
    }

    async fn refresh_due(&self) -> Result<(), AdminError> {
        // A secondary has the roots of its primary.
        if self.metadata.local().is_secondary()? {
            return Ok(());
        }
        let this = self.clone();
        let used = blocking(move || this.used(&this.metadata.local())).await?;
        for root in BUILT_IN.iter().filter(|root| used.contains(root.name) && !self.registries.is_offline()) {
            // Returning the error would repeat it every minute in a cluster without internet access.
            if let Err(cause) = self.refresh(root, SYSTEM, self.refresh_interval).await {
                tracing::warn!(root = root.name, %cause, "failed to refresh trust root");
            }
        }
        Ok(())
    }

    /// Refreshes a root, and returns whether it changed. Returns `None` if it was imported or is younger than `min_age`.
    pub(crate) async fn refresh(
        &self,
        root: &BuiltInRoot,
        actor: &str,
        min_age: Duration,
    ) -> Result<Option<bool>, AdminError> {
        let (stored, tuf) = {
            let view = self.metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
            (StoredRoot::get(&view, root.name)?, StoredTuf::get(&view, root.name)?)
        };
        let is_recent = |at| u128::from(clock::now().abs_diff(at)) < min_age.as_millis();
        if stored.as_ref().is_some_and(|stored| stored.value.is_imported || is_recent(stored.value.at)) {
            return Ok(None);
        }
        let (base, tuf_base) =
            (stored.as_ref().map_or(0, |it| it.revision), tuf.as_ref().map_or(0, |it| it.revision));
        let trusted = tuf.map_or_else(|| TufMetadata::initial(root.tuf_root), |stored| stored.value.0);
        let update = tokio::time::timeout(DOWNLOAD_TIMEOUT, trusted.update(self.download(root))).await;
        let update = update.unwrap_or_else(|_| Err(format!("{} timed out", root.tuf_host)));
        let (json, tuf) = update.map_err(AdminError::Unavailable)?;
        let has_changed = json != stored.as_ref().map_or(root.json, |stored| &stored.value.json);
        let digest = Digest::sha256(json.as_bytes()).to_string();
        let audit = has_changed
            .then(|| RecordAudit::new(kind::TRUST_ROOT, root.name, "refreshed").with_reason(digest));
        let new = StoredRoot { json, at: clock::now(), ..StoredRoot::default() };
        let changes = vec![new.put(root.name, base), StoredTuf(tuf).put(root.name, tuf_base)];
        let ((), index) = records::update(&self.metadata, actor, |view| {
            if view.record(StoredRoot::KIND, root.name)?.map_or(0, |row| row.revision) != base {
                return Err(AdminError::Conflict(
                    "the root was changed in the meantime: try again".to_owned(),
                ));
            }
            Ok(Update { changes: changes.clone(), audit: audit.clone(), result: () })
        })
        .await?;
        propagate(&self.metadata, index).await;
        Ok(Some(has_changed))
    }

    fn download(&self, root: &BuiltInRoot) -> Download {
        let (registries, host) = (self.registries.clone(), root.tuf_host);
        Box::new(move |path, max| {
            let registries = registries.clone();
            Box::pin(async move {
                let host = host.parse().expect("the built-in hosts are valid");
                let file = registries.tuf_file(&host, &path, max).await.map_err(|why| why.to_string())?;
                Ok(file.map(Vec::from))
            })
        })
    }
}
