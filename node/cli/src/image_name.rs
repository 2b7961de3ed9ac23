//! Image names on the command line, which may start with the registry's host.

use std::str::FromStr;

use trow_api_admin::endpoints::browse::{ResolveName, Search};
use trow_api_admin::types::browse::DigestKind;
use trow_api_admin::types::target::Target;
use trow_raft_types::{Reference, RepoName};

use super::client::{ClientError, address, block_on};
use super::common::Common;
use super::digest_prefix::DigestPrefix;
use super::failure::Failure;

/// `[HOST/]REPO`, optionally with a tag or a digest.
#[derive(Clone, Debug)]
pub struct ImageName {
    text: String,
    /// The meaning of the text, given that a first segment with a port is a host and any other is not.
    literal: Target,
    /// An abbreviated digest, which the other fields omit.
    prefix: Option<DigestPrefix>,
}

impl FromStr for ImageName {
    type Err = String;

    fn from_str(text: &str) -> Result<ImageName, String> {
        let text =
            ["docker://", "oci://"].iter().find_map(|scheme| text.strip_prefix(scheme)).unwrap_or(text);
        let abbreviated = text.split_once('@').and_then(|(name, digest)| {
            Some((name, Some(digest.parse::<DigestPrefix>().ok().filter(|it| it.whole().is_none())?)))
        });
        let (text, prefix) = abbreviated.unwrap_or((text, None));
        let literal = match text.split_once('/') {
            Some((first, rest)) if is_certainly_host(first) => Target::parse_any(rest)?,
            _ => Target::parse_any(text)?,
        };
        Ok(ImageName { text: text.to_owned(), literal, prefix })
    }
}

/// Returns whether a first segment has a port, or is a domain that no repository name can contain.
fn is_certainly_host(first: &str) -> bool {
    first.contains(':') || first.contains('.') && first.parse::<RepoName>().is_err()
}

impl ImageName {
    /// Returns whether the name has neither a tag nor a digest.
    pub(crate) fn is_repository(&self) -> bool {
        self.literal.reference.is_none() && self.prefix.is_none()
    }

    /// Returns the name without the host. It must not be in the pull-through cache.
    pub(crate) fn resolve(&self, common: &Common) -> Result<Target, Failure> {
        self.literal.clone().unless_cached().map_err(Failure::Usage)?;
        self.with_digest(self.ask(common, false)?, common)
    }

    /// Like [`ImageName::resolve`], but also finds cached images, by their upstream names and prefixes too.
    pub(crate) fn resolve_any(&self, common: &Common) -> Result<Target, Failure> {
        // Earlier versions reject the parameter `cached`.
        self.with_digest(self.ask(common, true).or_else(|_| self.ask(common, false))?, common)
    }

    /// Completes an abbreviated digest from the manifests of the repository.
    fn with_digest(&self, target: Target, common: &Common) -> Result<Target, Failure> {
        let Some(prefix) = &self.prefix else { return Ok(target) };
        let found = common.call(Search { q: prefix.to_string() })?;
        if !found.complete {
            return Err(Failure::Failed(format!(
                "too many repositories have {prefix}: use the whole digest"
            )));
        }
        let manifests = found
            .digests
            .iter()
            .filter(|it| it.kind == DigestKind::Manifest && it.repos.contains(&target.repo));
        let digest = prefix.select(manifests.map(|it| it.digest), target.repo.as_str())?;
        Ok(Target::of(&target.repo, Reference::Digest(digest)))
    }

    /// Only the server knows its other host names, its prefixes and its repositories.
    fn ask(&self, common: &Common, cached: bool) -> Result<Target, Failure> {
        let host = address::registry_host(&common.server.connection()?.base);
        let Some((first, _)) = self.text.split_once('/') else { return Ok(self.literal.clone()) };
        let (is_own, is_host) = (first.eq_ignore_ascii_case(host), is_certainly_host(first));
        let may_be_host = is_own || is_host || first.contains('.') || first == "localhost";
        if !cached && (!may_be_host || is_own && is_host) {
            return Ok(self.literal.clone());
        }
        let (client, question) = (
            common.server.client()?,
            ResolveName { name: self.text.clone(), host: Some(host.to_owned()), cached },
        );
        block_on(async {
            match client.call(question).await {
                Ok(resolved) => Ok(resolved.name),
                // Earlier versions have no such route. Any other cause makes the command itself fail.
                Err(ClientError::Rejected(_)) if !is_host && !cached => Ok(self.literal.clone()),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Resolves a name for an irreversible command. Once a repository with the full name is purged, repeating the
    /// command must not reach the repository without the first segment.
    pub(crate) fn resolve_unambiguously(&self, common: &Common) -> Result<Target, Failure> {
        match self.resolve(common)? {
            target if target.repo == self.literal.repo => Ok(target),
            target => Err(Failure::Usage(format!(
                "there is no repository {}: if its first segment is the registry's host, omit it and write {target}",
                self.literal.repo
            ))),
        }
    }

    /// Checks that the name has neither a tag nor a digest.
    pub(crate) fn repository(&self) -> Result<&ImageName, Failure> {
        if !self.is_repository() {
            return Err(Failure::Usage(format!(
                "expected a repository without a tag or a digest, not {}{}",
                self.text,
                self.prefix.as_ref().map(|prefix| format!("@{prefix}")).unwrap_or_default()
            )));
        }
        Ok(self)
    }

    /// Resolves a name that must not have a tag or a digest.
    pub(crate) fn resolve_repository(&self, common: &Common) -> Result<RepoName, Failure> {
        Ok(self.repository()?.resolve(common)?.repo)
    }
}
