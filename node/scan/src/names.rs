//! Resolves the name of an image in a request, and authorizes access to its results.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use trow_api_admin::endpoints::scan::GetScanDecision;
use trow_api_oci::upstreams::PullError;
use trow_api_policy::access::Permissions;
use trow_api_spec::image::{self, imported};
use trow_api_spec::reference::is_registry_host;
use trow_api_spec::repository_resolver::Namespace;
use trow_api_spec::upstream_name::{ROOT, normalized};
use trow_api_spec::{Repository, UpstreamName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use crate::{ScanError, Scans};

/// How long a request waits for an upstream's manifest to appear in the metadata.
const CACHE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the name by which the images of a stored repository are pulled.
pub fn pull_name(repo: &RepoName) -> RepoName {
    UpstreamName::from_imported(repo).map_or_else(|| repo.clone(), |name| name.as_stored().clone())
}

/// Returns whether the caller may see the scan results of a stored repository.
pub fn may_read(permissions: &Permissions, repo: &RepoName) -> bool {
    permissions.may_inspect(&pull_name(repo))
}

/// Splits `REPO`, `REPO:TAG` or `REPO@DIGEST`.
pub(crate) fn split(text: &str) -> Result<(RepoName, Option<Reference>), String> {
    let text = normalized(text);
    let (name, digest) = text.split_once('@').map_or((&*text, None), |(name, digest)| (name, Some(digest)));
    let (repo, tag) = name.split_once(':').map_or((name, None), |(repo, tag)| (repo, Some(tag)));
    let reference = match (digest, tag) {
        (Some(digest), _) => Some(digest.parse().map(Reference::Digest).map_err(|why| why.to_string())?),
        (None, tag) => {
            tag.map(|tag| tag.parse().map(Reference::Tag)).transpose().map_err(|why| why.to_string())?
        }
    };
    Ok((repo.parse::<RepoName>().map_err(|why| why.to_string())?, reference))
}

/// Returns the stored repository and the digest of a manifest, without asking an upstream registry.
pub(crate) fn find(
    view: &View,
    repository: &Repository,
    reference: &Reference,
) -> Result<Option<(RepoName, Digest)>, StateError> {
    let repo = match repository {
        Repository::Local(repo) => repo,
        Repository::Upstream(name) => match imported::find(view, name, reference)? {
            Some(found) => return Ok(Some(found)),
            None => name.as_stored(),
        },
    };
    Ok(image::resolve(view, repo, reference)?.map(|digest| (repo.clone(), digest)))
}

fn stored_name(repository: &Repository) -> &RepoName {
    match repository {
        Repository::Local(repo) => repo,
        Repository::Upstream(name) => name.as_stored(),
    }
}

/// Returns the tag in a name with its colon, even if the name also has a digest.
fn name_tag(name: &str, reference: &Reference) -> String {
    let written =
        || name.rsplit('/').next()?.split_once('@')?.0.split_once(':').map(|(_, tag)| tag.to_owned());
    let tag = if let Reference::Tag(tag) = reference { Some(tag.to_string()) } else { written() };
    tag.map(|tag| format!(":{tag}")).unwrap_or_default()
}

impl Scans {
    /// Resolves an image for a caller. The name may start with this registry's host, or with an upstream's.
    pub(crate) async fn resolve(
        &self,
        permissions: &Permissions,
        name: &str,
        host: Option<&str>,
    ) -> Result<(RepoName, Digest), ScanError> {
        let (repository, reference) = self.parse(permissions, name, host)?;
        let repo = stored_name(&repository);
        if !may_read(permissions, repo) {
            let who = permissions.caller().name();
            let why = format!(
                "{who} may not see the scans of {repo}: this requires a login and a rule with `can: [pull]`"
            );
            return Err(ScanError::Denied(why));
        }
        let not_found = || ScanError::NotFound(format!("{repo} has no image {reference}"));
        self.locate(&repository, &reference).await?.ok_or_else(not_found)
    }

    /// Returns the full references by which a workload may name an image, each with this registry's host in it.
    ///
    /// # Errors
    /// Fails if the caller may not pull the image, or if it does not exist.
    pub async fn references(
        &self,
        permissions: &Permissions,
        GetScanDecision { name, host, digest, .. }: &GetScanDecision,
    ) -> Result<Vec<(String, Option<String>)>, ScanError> {
        self.check_enabled()?;
        let (repository, reference) = self.parse(permissions, name, host.as_deref())?;
        let (path, tag) = (stored_name(&repository), name_tag(name, &reference));
        let pinned = digest.map(|digest| format!("{path}@{digest}"));
        let (_, digest) = self.resolve(permissions, pinned.as_ref().unwrap_or(name), host.as_deref()).await?;
        if let Repository::Upstream(name) = &repository {
            return Ok(vec![(format!("{}/{}{tag}@{digest}", name.host(), name.repo()), None)]);
        }
        let own = || self.parts.hostnames.iter().chain(host);
        let written = own().find(|own| name.split('/').any(|part| part.eq_ignore_ascii_case(own)));
        let hosts = match written {
            None if !self.parts.hostnames.is_empty() => self.parts.hostnames.iter().collect(),
            _ => vec![
                written.or(host.as_ref()).ok_or_else(|| ScanError::Invalid("specify `host`".to_owned()))?,
            ],
        };
        Ok(hosts.into_iter().map(|own| (format!("{own}/{path}{tag}@{digest}"), Some(own.clone()))).collect())
    }

    fn parse(
        &self,
        permissions: &Permissions,
        name: &str,
        host: Option<&str>,
    ) -> Result<(Repository, Reference), ScanError> {
        let invalid = |why: String| ScanError::Invalid(format!("expected REPO:TAG or REPO@DIGEST: {why}"));
        let name =
            ["docker://", "oci://"].iter().find_map(|scheme| name.strip_prefix(scheme)).unwrap_or(name);
        let is_repository = match split(name) {
            Ok((repo, _)) => {
                may_read(permissions, &repo) && self.parts.metadata.local().repo_exists(&repo)?
            }
            Err(_) => false,
        };
        let mut own = self.parts.hostnames.iter().map(String::as_str).chain(host);
        let (repo, reference) = match name.split_once('/').filter(|_| !is_repository) {
            Some((first, rest)) if own.any(|own| own.eq_ignore_ascii_case(first)) => split(rest),
            Some((first, _)) if is_registry_host(first) => split(&format!("{ROOT}/{name}")),
            _ => split(name),
        }
        .map_err(invalid)?;
        let repository = self.parts.resolver.resolve(&repo, &Namespace::Own);
        let latest = || Reference::Tag("latest".parse().expect("the tag is valid"));
        Ok((
            repository.map_err(|error| invalid(error.message().to_owned()))?,
            reference.unwrap_or_else(latest),
        ))
    }

    /// Returns the stored repository and the digest of the manifest that a pull would return, and caches it if needed.
    pub(crate) async fn locate(
        &self,
        repository: &Repository,
        reference: &Reference,
    ) -> Result<Option<(RepoName, Digest)>, ScanError> {
        let metadata = &self.parts.metadata;
        let stored = find(&metadata.local(), repository, reference)?;
        let Repository::Upstream(name) = repository else { return Ok(stored) };
        if stored.is_some() && matches!(reference, Reference::Digest(_)) {
            return Ok(stored);
        }
        let digest = match self.parts.upstreams.manifest(name, reference, false).await {
            Ok(pulled) => Reference::Digest(pulled.digest),
            // It can be scanned before it is approved.
            Err(PullError::InCooldown { digest, .. }) if matches!(reference, Reference::Tag(_)) => {
                return Box::pin(self.locate(repository, &Reference::Digest(digest))).await;
            }
            Err(PullError::NotFound) => return Ok(None),
            Err(error @ (PullError::Denied(_) | PullError::Offline)) => {
                return Err(ScanError::NotFound(error.to_string()));
            }
            Err(error) => return Err(ScanError::Unavailable(error.to_string())),
        };
        // The cache records a manifest in the background, and possibly on another node.
        let (mut applied, deadline) = (metadata.applied(), Instant::now() + CACHE_TIMEOUT);
        loop {
            if let Some(found) = find(&metadata.local(), repository, &digest)? {
                return Ok(Some(found));
            }
            if !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                return Err(ScanError::Unavailable(format!(
                    "the manifest of {name} is not cached yet: try again"
                )));
            }
        }
    }
}
