//! The fetcher's side of a list request. It relays the upstream's list, or lists the cache if that fails.
//!
//! A list from the cache is always marked as possibly stale or incomplete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;
use trow_api_oci::upstreams::{PullError, UpstreamList};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::wire::List;
use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

use super::index::{descriptors, index};
use super::referrers_tag::{self, referrers_tag};
use crate::cache::errors;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::manifests::Manifests;
use crate::cache::refresh::RETRY;
use crate::cache::refresh::freshness::RepoRules;
use crate::upstream::{ListPage, Registries, UnavailableCause, UpstreamError, last_entry};

/// How long to wait for the upstream before the cache is listed instead. It is slightly longer than the default
/// `upstream.timeout`, so that the client records an unreachable upstream first.
const UPSTREAM_TIMEOUT: Duration = Duration::from_millis(10_500);
/// The maximum number of entries in a list.
const PAGE_MAX: usize = 10_000;
/// The size limit for the descriptors in a list, in bytes. Clients accept an index of up to 4 MiB.
const PAGE_BYTES: usize = 4_000_000;

/// Fetches upstream lists on behalf of all nodes.
pub struct ListFetcher {
    pub registries: Registries,
    pub local: Arc<LocalManifests>,
    pub manifests: Arc<Manifests>,
}

/// A fetcher's list.
#[derive(Clone)]
pub struct Listed {
    pub list: UpstreamList,
    /// Whether it is the cached list, for a reason that may be specific to this node.
    pub is_egress: bool,
}

impl From<UpstreamList> for Listed {
    fn from(list: UpstreamList) -> Listed {
        Listed { list, is_egress: false }
    }
}

impl ListFetcher {
    /// Returns the upstream's list, or the cached one if the upstream request fails.
    pub async fn list(&self, name: &UpstreamName, list: &List) -> Result<Listed, PullError> {
        match list {
            List::Tags { n, last } => self.tags(name, *n, last.as_deref()).await,
            List::Referrers { subject, artifact_type } => {
                self.referrers(name, subject, artifact_type.as_deref()).await
            }
            List::ReferrersFrom { subject, artifact_type, last } => {
                let asked = self.registries.referrers(name, subject, artifact_type.as_deref(), Some(last));
                self.query_upstream(name, asked).await?.map(Listed::from).map_err(|none| none.error)
            }
        }
    }

    async fn tags(
        &self,
        name: &UpstreamName,
        n: Option<usize>,
        last: Option<&str>,
    ) -> Result<Listed, PullError> {
        let none = match self.query_upstream(name, self.registries.tags(name, n, last)).await? {
            Ok(relayed) => return Ok(relayed.into()),
            Err(none) => none,
        };
        let (limit, last) = (n.unwrap_or(PAGE_MAX).min(PAGE_MAX), last.and_then(last_entry));
        let tags = self.local.state()?.tags(name.as_stored(), last, limit + 1);
        let mut tags = tags.map_err(errors::from_state)?;
        if tags.is_empty() && last.is_none() {
            return Err(none.error);
        }
        let more = tags.len() > limit;
        tags.truncate(limit);
        let next = tags.last().filter(|_| more).map(|tag| tag.as_str().to_owned());
        let json = json!({ "name": name.repo(), "tags": tags }).to_string().into();
        Ok(none.cached(UpstreamList { json, next, filtered: false, stale: None }))
    }

    async fn referrers(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<Listed, PullError> {
        let asked =
            self.query_upstream(name, self.registries.referrers(name, subject, artifact_type, None)).await?;
        let none = match asked {
            Ok(relayed) => return Ok(relayed.into()),
            Err(ListFailure { error: PullError::NotFound, .. }) => {
                match referrers_tag::referrers(&self.manifests, name, subject).await {
                    Ok(relayed) => return Ok(relayed.into()),
                    Err(error) => ListFailure::new(name, error),
                }
            }
            Err(none) => none,
        };
        let cached = cached_referrers(&self.local.state()?, name, subject, artifact_type);
        let cached = cached.map_err(errors::from_state)?;
        if cached.is_empty() {
            return Err(none.error);
        }
        let filtered = artifact_type.is_some();
        Ok(none.cached(UpstreamList { json: index(cached), next: None, filtered, stale: None }))
    }

    /// Runs an upstream request with a timeout, if the configuration allows it.
    async fn query_upstream(
        &self,
        name: &UpstreamName,
        asked: impl Future<Output = Result<ListPage, UpstreamError>>,
    ) -> Result<Result<UpstreamList, ListFailure>, PullError> {
        if RepoRules::of(&self.registries, name)?.offline {
            return Ok(Err(ListFailure::new(name, PullError::Offline)));
        }
        let answer = timeout(UPSTREAM_TIMEOUT, asked).await.unwrap_or_else(|_| {
            let why =
                format!("upstream {}: listing timed out after {} s", name.host(), UPSTREAM_TIMEOUT.as_secs());
            Err(UpstreamError::Unavailable { why, retry: RETRY, cause: UnavailableCause::Unreachable })
        });
        Ok(match answer {
            Ok(ListPage { json, next, filtered }) => Ok(UpstreamList { json, next, filtered, stale: None }),
            Err(error) if error.is_rejection() && self.registries.is_anonymous() => {
                return Err(PullError::LoginNeeded);
            }
            Err(error) => Err(ListFailure::new(name, errors::from_upstream(error))),
        })
    }
}

/// A failure to get a list from the upstream.
struct ListFailure {
    /// The error to return if nothing is cached.
    error: PullError,
    /// The warning for the cached list that is served instead.
    stale: String,
}

impl ListFailure {
    fn new(name: &UpstreamName, error: PullError) -> ListFailure {
        let host = name.host();
        let stale = match &error {
            PullError::Offline => format!("upstream {host}: requests are disabled, upstream.offline = true"),
            PullError::NotFound => format!("upstream {host}: it is not there any more"),
            PullError::Unavailable { why, .. }
            | PullError::Egress { why, .. }
            | PullError::Bad(why)
            | PullError::Denied(why) => why.clone(),
            PullError::LoginNeeded
            | PullError::InCooldown { .. }
            | PullError::Range { .. }
            | PullError::Failed => {
                format!("upstream {host}: not queried")
            }
        };
        ListFailure { error, stale }
    }

    /// Marks the cached list that is served instead.
    fn cached(self, list: UpstreamList) -> Listed {
        let is_egress = matches!(self.error, PullError::Egress { .. });
        Listed { list: UpstreamList { stale: Some(self.stale), ..list }, is_egress }
    }
}

/// Returns the distinct descriptors of the cached referrers, up to the size limit of a list.
fn cached_referrers(
    state: &View,
    name: &UpstreamName,
    subject: &Digest,
    wanted: Option<&str>,
) -> Result<Vec<String>, StateError> {
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    let mut bytes = 0;
    let is_wanted = |one: &Value| {
        wanted.is_none_or(|wanted| one.get("artifactType").and_then(Value::as_str) == Some(wanted))
    };
    state.referrers(name.as_stored(), subject, None, &mut |digest, descriptor| {
        let one = serde_json::from_slice::<Value>(descriptor).ok().filter(is_wanted);
        if let Some(text) = one.map(|one| one.to_string()) {
            bytes += text.len() + 1;
            found.insert(digest.to_string(), text);
        }
        Ok(bytes < PAGE_BYTES && found.len() < PAGE_MAX)
    })?;
    // Add the entries of a cached index under the subject's referrers tag.
    let row = match referrers_tag(subject) {
        Some(tag) => state.tag(name.as_stored(), &tag)?,
        None => None,
    };
    let list = match row {
        Some(row) => state.body(&row.digest)?,
        None => None,
    };
    let list = list.and_then(|bytes| descriptors(&bytes, subject));
    for one in list.into_iter().flatten().filter(is_wanted) {
        let Some(digest) = one.get("digest").and_then(Value::as_str) else { continue };
        if bytes >= PAGE_BYTES
            || found.contains_key(digest)
            || !referrers_tag::may_refer(state, name, subject, &one)?
        {
            continue;
        }
        let text = one.to_string();
        bytes += text.len() + 1;
        found.insert(digest.to_owned(), text);
    }
    Ok(found.into_values().collect())
}
