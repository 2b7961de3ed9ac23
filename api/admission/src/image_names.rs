//! Resolves an image reference to the names under which the policy evaluates it.
//!
//! An image can have several names: `trow.example.com/f/docker.io/library/nginx` is Docker Hub's nginx.
//!
//! - An upstream image is evaluated under its upstream name, so that a rule for this registry's names does
//!   not allow it.
//! - A deny rule applies to every name of an image: the name as written, with port 443, with another of this
//!   registry's hostnames, or the local name of an upstream image.
//! - Unless the host is definitely this registry, rules for the upstream do not allow the image.

mod local;

pub(super) use local::LocalName;

use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{Error, Host, ImageName, InvalidImage, Prefixes, Repository, UpstreamName};

/// Maximum number of times this registry's names may be nested in one image name.
const NESTED_MAX: usize = 8;
/// The implied port of a host that has no explicit port.
const DEFAULT_PORT: &str = ":443";

/// Resolves image names, given this registry's hostnames and prefixes.
#[derive(Clone, Debug)]
pub(super) struct ImageNameResolver {
    resolver: RepositoryResolver,
    hostnames: Vec<String>,
}

/// The image that a name resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResolvedImage {
    /// The canonical name, under which the image is evaluated.
    pub(super) name: ImageName,
    /// Other names for the same image. A rule that denies any of them denies the image.
    pub(super) aliases: Vec<ImageName>,
    /// The names under which an upstream image can be pulled through this registry. A rule that denies any of them
    /// denies the image, provided that the rule names that upstream.
    pub(super) local_names: Vec<LocalName>,
    /// The repository to pull from, or `None` if the name is too long to be pulled through this registry.
    pub(super) repository: Option<Repository>,
}

impl ImageNameResolver {
    pub(super) fn new(hostnames: &[String], prefixes: &Prefixes) -> ImageNameResolver {
        ImageNameResolver {
            resolver: RepositoryResolver::new(hostnames, prefixes),
            hostnames: hostnames.to_vec(),
        }
    }

    /// Parses an image reference, and returns both the name as written and the resolved image. `other_hosts` are
    /// additional hostnames of this registry that are not in the configuration.
    pub(super) fn parse(
        &self,
        text: &str,
        other_hosts: &[String],
    ) -> Result<(ImageName, ResolvedImage), InvalidImage> {
        let written: ImageName = text.parse()?;
        let image = self.resolve(&written, other_hosts).map_err(|why| InvalidImage::new(text, why))?;
        Ok((written, image))
    }

    /// Resolves `written`. `other_hosts` are additional hostnames of this registry that are not in the
    /// configuration.
    ///
    /// # Errors
    /// Fails if the name is under `f/` or a prefix but identifies no repository there, or if it is too long after
    /// port 443 is removed.
    pub(super) fn resolve(
        &self,
        written: &ImageName,
        other_hosts: &[String],
    ) -> Result<ResolvedImage, String> {
        let is_ours = |matches: fn(&str, &Host) -> bool, host: &Host| {
            self.hosts(other_hosts).any(|ours| matches(ours, host))
        };
        let (mut spellings, mut local_names) = (Vec::new(), Vec::new());
        let mut name = written.clone();
        // Each iteration strips one of this registry's names from the front, which shortens the name. The exception is
        // Docker Hub, whose names can gain `library/`. If Docker Hub is listed as one of this registry's names, the
        // loop would never end without a limit.
        let mut rounds = 0;
        let repository = loop {
            if !is_ours(may_match_host, &name.host) {
                self.check_mirrored_name(&name)?;
                let hosts = self.parsed_hosts(other_hosts);
                local_names = local::names(&self.resolver, &hosts, &without_default_port(&name)?);
                break upstream_repository(&name);
            }
            let upstream = match self.resolver.resolve(&name.path, &Namespace::Own).map_err(message)? {
                Repository::Local(repo) => {
                    spellings.extend(self.aliases(&name, other_hosts));
                    break Some(Repository::Local(repo));
                }
                Repository::Upstream(upstream) => upstream,
            };
            rounds += 1;
            if rounds > NESTED_MAX {
                return Err(format!(
                    "{written} resolves to this registry in a loop: check that server.hostnames, prefixes and \
                     mutate.mirror do not list an upstream registry by mistake"
                ));
            }
            spellings.extend(self.aliases(&name, other_hosts));
            let at_upstream = upstream_image_name(&name, &upstream);
            if !is_ours(matches_host, &name.host) && !self.has_port(&name.host, other_hosts) {
                // An unknown server on that port could serve any content, so rules that allow the upstream's images must not
                // apply.
                let image = self.resolve(&at_upstream, other_hosts)?;
                spellings.extend(image.aliases.into_iter().chain([image.name]));
                local_names = image.local_names;
                break upstream_repository(&name);
            }
            name = at_upstream;
        };
        let judged = without_default_port(&name)?;
        spellings.push(name);
        spellings.retain(|spelling| *spelling != judged);
        spellings.dedup();
        Ok(ResolvedImage { name: judged, aliases: spellings, local_names, repository })
    }

    fn hosts<'a>(&'a self, other_hosts: &'a [String]) -> impl Iterator<Item = &'a str> {
        self.hostnames.iter().chain(other_hosts).map(String::as_str)
    }

    fn parsed_hosts(&self, other_hosts: &[String]) -> Vec<Host> {
        self.hosts(other_hosts).filter_map(|host| host.parse().ok()).collect()
    }

    /// Returns whether any of this registry's hostnames has the same explicit port as `host`.
    fn has_port(&self, host: &Host, other_hosts: &[String]) -> bool {
        let port = host.as_str().split_once(':').map(|(_, port)| port);
        port.is_some()
            && self.hosts(other_hosts).any(|ours| ours.rsplit_once(':').map(|(_, port)| port) == port)
    }

    /// Checks that `name` identifies the same repository at its own registry and through this one. They can differ
    /// because, with `ns=`, a leading `f/<registry>` or a prefix for that registry is stripped from the name.
    fn check_mirrored_name(&self, name: &ImageName) -> Result<(), String> {
        let Some(direct) = UpstreamName::new(name.host.clone(), &name.path) else { return Ok(()) };
        match self.resolver.resolve(&name.path, &Namespace::Other(name.host.clone())).map_err(message)? {
            Repository::Upstream(other) if other != direct => Err(format!(
                "the name is ambiguous: through this registry it resolves to {other}. Use that name, or rename the \
                 prefix that conflicts with an organisation on {}",
                name.host
            )),
            _ => Ok(()),
        }
    }

    /// Returns `name` and its equivalent under each of this registry's hostnames.
    fn aliases(&self, name: &ImageName, other_hosts: &[String]) -> Vec<ImageName> {
        let by_host =
            self.parsed_hosts(other_hosts).into_iter().map(|host| ImageName { host, ..name.clone() });
        std::iter::once(name.clone()).chain(by_host).collect()
    }
}

/// Returns whether `host` may refer to `ours`, a hostname of this registry. A hostname without a port matches
/// any port.
fn may_match_host(ours: &str, host: &Host) -> bool {
    let without_port = host.as_str().split(':').next().unwrap_or_default();
    matches_host(ours, host) || ours.eq_ignore_ascii_case(without_port)
}

/// Returns whether `host` matches `ours`, including the port.
fn matches_host(ours: &str, host: &Host) -> bool {
    fn bare(text: &str) -> &str {
        text.strip_suffix(DEFAULT_PORT).unwrap_or(text)
    }
    bare(ours).eq_ignore_ascii_case(bare(host.as_str()))
}

fn upstream_repository(name: &ImageName) -> Option<Repository> {
    UpstreamName::new(name.host.clone(), &name.path).map(Repository::Upstream)
}

/// Returns the upstream name of the image that `name` refers to.
fn upstream_image_name(name: &ImageName, upstream: &UpstreamName) -> ImageName {
    ImageName { host: upstream.host().clone(), path: upstream.repo().clone(), ..name.clone() }
}

fn without_default_port(name: &ImageName) -> Result<ImageName, String> {
    let Some(host) = name.host.as_str().strip_suffix(DEFAULT_PORT) else { return Ok(name.clone()) };
    let host: Host = host.parse().map_err(|why| format!("{host}: {why}"))?;
    let path = host.with_library(&name.path).ok_or("the name is too long")?;
    Ok(ImageName { host, path, ..name.clone() })
}

fn message(error: Error) -> String {
    error.message().to_owned()
}

#[cfg(test)]
mod tests;
