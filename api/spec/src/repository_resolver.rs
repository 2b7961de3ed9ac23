//! Resolves a request to a local or an upstream repository.
//!
//! An upstream repository is addressed as `f/<host>/…`, under a prefix, or with `ns=<host>`. Names under `f/`
//! or a prefix are never local, regardless of stored content, so a pushed image cannot impersonate an upstream
//! image. The exception is `f/imported_from/…`, to which only administrators have access.
//!
//! With `ns=`, the name is the repository's name at that registry. A leading prefix counts only if it maps to
//! the same registry, because `acme` may be a prefix here and an organisation there.

use std::borrow::Cow;
use std::iter;

use serde_json::json;
use trow_raft_types::RepoName;

use crate::error::{Error, Problem};
use crate::prefixes::Prefixes;
use crate::text::excerpt;
use crate::upstream_name::{Host, ROOT, Repository, UpstreamName};

/// Determines from the configured hostnames and prefixes whether a repository is local or upstream.
#[derive(Clone, Debug, Default)]
pub struct RepositoryResolver {
    hostnames: Vec<String>,
    prefixes: Prefixes,
}

/// The registry that the `ns=` parameter selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Namespace {
    /// This registry: `ns=` is absent or is one of its hostnames.
    Own,
    /// An upstream registry.
    Other(Host),
}

impl RepositoryResolver {
    /// Creates a resolver for this registry's own `hostnames` and the upstream `prefixes`.
    pub fn new(hostnames: &[String], prefixes: &Prefixes) -> Self {
        RepositoryResolver { hostnames: hostnames.to_vec(), prefixes: prefixes.clone() }
    }

    /// Parses the value of `ns=`.
    ///
    /// # Errors
    /// Returns `NameInvalid` if the value is not a registry host.
    pub fn namespace(&self, ns: Option<&str>) -> Result<Namespace, Error> {
        let Some(ns) = ns else { return Ok(Namespace::Own) };
        if self.is_own(ns) {
            return Ok(Namespace::Own);
        }
        match ns.parse() {
            Ok(host) => Ok(Namespace::Other(host)),
            Err(why) => Err(invalid(format!("ns: {why}")).detail(json!({ "ns": excerpt(ns) }))),
        }
    }

    fn is_own(&self, host: &str) -> bool {
        self.hostnames.iter().any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Resolves `repo` within `namespace`.
    ///
    /// # Errors
    /// Returns `NameInvalid` if the name is under `f/` or a prefix but identifies no repository there.
    pub fn resolve(&self, repo: &RepoName, namespace: &Namespace) -> Result<Repository, Error> {
        let imported = UpstreamName::from_imported(repo);
        let is_imported = imported.is_some();
        let below_f = imported.map(Ok).or_else(|| parse_upstream_path(repo));
        match namespace {
            Namespace::Other(host) => {
                // Some clients request the repository's local name and also send `ns=`. The upstream is unlikely to have a
                // repository that is actually named `f/<that registry>/…`.
                let named = match below_f {
                    Some(Ok(name)) if name.host() == host && !is_imported => Ok(name),
                    _ => upstream_repository(
                        host,
                        self.without_own_prefix(repo, host).as_ref().unwrap_or(repo),
                        repo,
                    ),
                };
                named.map(Repository::Upstream)
            }
            Namespace::Own => match below_f {
                Some(Ok(name)) if self.is_own(name.host().as_str()) => {
                    let why = format!("{} is this registry: omit {ROOT}/ and the host", name.host());
                    Err(invalid(why).detail(json!({ "name": repo })))
                }
                Some(_) if is_imported => Ok(Repository::Local(repo.clone())),
                Some(name) => name.map(Repository::Upstream),
                None => self.resolve_by_prefix(repo),
            },
        }
    }

    /// Returns the prefixes that map to `host`.
    pub fn prefixes_of(&self, host: &Host) -> Vec<String> {
        self.prefixes.for_host(host).iter().map(ToString::to_string).collect()
    }

    /// Rewrites a path that names a registry before `/v2`. Clients send `/hub/v2/library/nginx/…` or
    /// `/f/docker.io/v2/…` to a mirror whose URL has a path. The result uses the registry's own name, because a
    /// prefix could also be the name of an organisation.
    pub fn without_path_prefix(&self, path: &str) -> Option<String> {
        let (name, rest) = match path.split_once("/v2/") {
            Some((name, rest)) => (name, rest),
            None => (path.strip_suffix("/v2")?, ""),
        };
        let name = name.strip_prefix('/')?;
        let host = match name.strip_prefix(ROOT).and_then(|rest| rest.strip_prefix('/')) {
            Some(host) => host.parse().ok()?,
            None => self.prefixes.get(name)?,
        };
        Some(if rest.is_empty() { "/v2/".to_owned() } else { format!("/v2/{}{rest}", host.stored_prefix()) })
    }

    /// Resolves a name that is not under `f/`. It is a local repository unless it is under a prefix.
    fn resolve_by_prefix(&self, repo: &RepoName) -> Result<Repository, Error> {
        let Some((prefix, host, rest)) = self.prefixes_in(repo).next() else {
            return Ok(Repository::Local(repo.clone()));
        };
        let rest = rest.ok_or_else(|| {
            invalid(format!("{prefix} is the prefix for {host}: use {prefix}/<repository>"))
                .detail(json!({ "name": repo }))
        })?;
        upstream_repository(&host, &rest, repo).map(Repository::Upstream)
    }

    /// Strips the prefix from `repo` if it maps to the registry that `ns=` selects. Clients send both to mirrors
    /// whose path follows `/v2`.
    ///
    /// The prefix is stripped only if it cannot be part of the upstream name. On docker.io, `hub/nginx` is a
    /// repository of the organisation `hub`, whereas the official image would be requested as `hub/library/nginx`.
    /// On registries without organisations, any name could be a real repository.
    fn without_own_prefix(&self, repo: &RepoName, host: &Host) -> Option<RepoName> {
        let rest = self.prefixes_in(repo).find_map(|(_, of, rest)| rest.filter(|_| of == *host))?;
        (rest.as_str().contains('/') && host.requires_organisation()).then_some(rest)
    }

    /// Returns the prefixes that `repo` starts with, each with its registry and the rest of the name. The longest
    /// comes first, so a name under `hub/eu` belongs to `hub/eu` rather than `hub`.
    fn prefixes_in<'r>(
        &'r self,
        repo: &'r RepoName,
    ) -> impl Iterator<Item = (&'r str, Host, Option<RepoName>)> + 'r {
        let whole = repo.as_str();
        let ends = iter::once(whole.len()).chain(whole.rmatch_indices('/').map(|(end, _)| end));
        ends.filter_map(|end| {
            let (prefix, rest) = whole.split_at(end);
            let host = self.prefixes.get(prefix)?;
            Some((prefix, host, rest.strip_prefix('/').and_then(|rest| rest.parse().ok())))
        })
    }
}

/// Parses a name under `f/` as an upstream repository. Returns `None` for any other name.
fn parse_upstream_path(repo: &RepoName) -> Option<Result<UpstreamName, Error>> {
    let mut components = repo.as_str().split('/');
    (components.next() == Some(ROOT)).then(|| {
        UpstreamName::from_stored(repo).ok_or_else(|| {
            invalid(format!(
                "names that start with {ROOT}/ must have the form {ROOT}/<registry>/<repository>"
            ))
            .detail(json!({ "name": repo }))
        })
    })
}

fn upstream_repository(host: &Host, repo: &RepoName, asked: &RepoName) -> Result<UpstreamName, Error> {
    UpstreamName::new(host.clone(), repo).ok_or_else(|| {
        invalid("the registry and repository names are too long in total")
            .detail(json!({ "name": asked, "registry": host.as_str() }))
    })
}

fn invalid(why: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Problem::NameInvalid, why)
}

#[cfg(test)]
mod tests;
