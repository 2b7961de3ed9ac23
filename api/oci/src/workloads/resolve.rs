//! Resolves the stored references to the manifests that this registry has.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use trow_api_policy::image_policy::Policy;
use trow_api_spec::image::{self, imported};
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{ImageName, Repository, UpstreamName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Tag, clock};

use super::{ImageUse, Listed, StoredUse, Users};
use crate::cooldown::{Consumer, Releases, image_name};
use crate::records::Record as _;

/// The number of workloads at which retention's list truncates its entries.
const RETENTION_USERS_MAX: usize = 10;

/// The images that workloads use.
#[derive(Debug, Default)]
pub struct ImagesInUse {
    /// The manifests that this registry has.
    pub present: BTreeMap<Digest, UsedImage>,
    /// The other images, by their reference.
    pub missing: BTreeMap<String, UsedImage>,
    /// The uses whose digest is known, by the repository and tag that they name.
    pub named: Vec<NamedUse>,
    /// Whether every image in use is included.
    pub is_complete: bool,
}

/// The workloads that name an image in the same way, and get the same digest.
#[derive(Debug)]
pub struct NamedUse {
    /// The repository from which they would pull it through this registry.
    pub repo: RepoName,
    /// The tag.
    pub tag: Option<Tag>,
    /// The digest, which this registry may not have.
    pub digest: Digest,
    /// The workloads.
    pub users: Users,
}

/// An image and its workloads in all namespaces.
#[derive(Clone, Debug, Default)]
pub struct UsedImage {
    /// The workloads.
    pub users: Users,
    /// The tags by which they name it.
    pub tags: BTreeSet<Tag>,
    /// The repository from which one of them would pull it through this registry.
    pub repo: Option<RepoName>,
}

/// A stored use with its parsed name.
struct Entry {
    image: ImageUse,
    users: Users,
    name: Option<ImageName>,
    repo: Option<RepoName>,
}

/// What a workload runs or would pull.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resolved {
    /// A manifest that this registry has.
    Present(Digest),
    /// Another image, with its digest if that is known.
    Missing(Option<Digest>),
}

/// What containers with the same repository and tag have started.
#[derive(Default)]
struct Started {
    running: BTreeSet<Resolved>,
    finished: BTreeSet<Resolved>,
}

struct Resolver<'v> {
    view: &'v View,
    /// The repositories whose Pods have run a manifest of the pushed repository with the same path. Their hosts are
    /// probably addresses of this registry that are not in `server.hostnames`.
    unlisted: HashSet<RepoName>,
    policy: OnceCell<Option<Policy>>,
}

/// Returns the repository that an image's name refers to. A name that starts with `f/<host>/` counts under any host,
/// because this registry may have unlisted addresses. `addresses` are those of the members.
pub fn repository_of(
    resolver: &RepositoryResolver,
    addresses: &[String],
    image: &ImageName,
) -> Option<Repository> {
    let host = image.host.as_str();
    let is_own =
        matches!(resolver.namespace(Some(host)), Ok(Namespace::Own)) || addresses.iter().any(|it| it == host);
    match resolver.resolve(&image.path, &Namespace::Own) {
        Ok(Repository::Upstream(name)) if image.path.is_cached() => Some(Repository::Upstream(name)),
        resolved if is_own => resolved.ok(),
        _ => UpstreamName::new(image.host.clone(), &image.path).map(Repository::Upstream),
    }
}

impl ImagesInUse {
    /// Reads and resolves the list. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn read(view: &View, names: &RepositoryResolver) -> Result<ImagesInUse, StateError> {
        let Some(listed) = Listed::get(view, "")? else { return ImagesInUse::from_retention(view) };
        let mut entries = entries(view, names)?;
        let resolver = Resolver::new(view, &entries)?;
        let mut all = ImagesInUse { is_complete: !listed.value.is_truncated, ..ImagesInUse::default() };

        // Started containers come first, because they show what templates get.
        entries.retain(|entry| !entry.users.is_empty());
        entries.sort_by_key(|entry| entry.image.reported.is_none());
        let mut started: HashMap<_, Started> = HashMap::new();
        for entry @ Entry { image, users, name, repo } in &entries {
            let pinned = name.as_ref().and_then(|name| name.digest);
            let resolved = resolver
                .resolve(entry)?
                .map_or(Resolved::Missing(image.reported.or(pinned)), Resolved::Present);
            let mut found = BTreeSet::from([resolved]);
            if let Some((repo, tag)) = repo.as_ref().zip(name.as_ref().and_then(|name| name.tag.as_ref())) {
                let started = started.entry((repo, tag)).or_default();
                match (image.reported, pinned) {
                    (Some(_), _) if !users.running.is_empty() => drop(started.running.insert(resolved)),
                    (Some(_), None) => drop(started.finished.insert(resolved)),
                    (None, None) => {
                        found = started.for_template(resolved, repo, users);
                        found.extend(resolver.mounted(entry, repo, tag)?);
                    }
                    (_, Some(_)) => {}
                }
            }
            found.into_iter().for_each(|resolved| all.add(resolved, entry));
        }
        Ok(all)
    }

    /// Reads retention's list, in which all workloads count as running. It is the only one during an upgrade.
    fn from_retention(view: &View) -> Result<ImagesInUse, StateError> {
        let mut all = ImagesInUse::default();
        for row in view.running(None)?.into_iter().filter(|row| row.gone_since.is_none()) {
            let image = all.present.entry(row.digest).or_default();
            image.tags.extend(row.via.rsplit_once(':').and_then(|(_, tag)| tag.parse().ok()));
            image.users.has_more |= row.users.len() >= RETENTION_USERS_MAX;
            image.users.running.extend(row.users);
        }
        Ok(all)
    }

    fn add(&mut self, resolved: Resolved, Entry { image, users, name, repo }: &Entry) {
        let (used, digest) = match resolved {
            Resolved::Present(digest) => (self.present.entry(digest).or_default(), Some(digest)),
            Resolved::Missing(digest) => {
                let name = name.as_ref().map_or(image.image.clone(), ToString::to_string);
                (self.missing.entry(name).or_default(), digest)
            }
        };
        let tag = name.as_ref().and_then(|name| name.tag.clone());
        used.users.add(users);
        used.tags.extend(tag.clone());
        used.repo.clone_from(repo);
        self.named.extend(repo.clone().zip(digest).map(|(repo, digest)| NamedUse {
            repo,
            tag,
            digest,
            users: users.clone(),
        }));
    }
}

impl Started {
    /// Returns what a template may start. `stored` is the tag's digest in this registry.
    fn for_template(&self, stored: Resolved, repo: &RepoName, users: &Users) -> BTreeSet<Resolved> {
        let is_missing = |it: &Resolved| matches!(it, Resolved::Missing(_));
        // Kubernetes nodes may pull directly from an upstream registry. A cached tag then says nothing.
        let is_direct = |it: &Resolved| repo.is_cached() && is_missing(it);
        let mut all = BTreeSet::from([stored]);
        if self.running.is_empty() && !self.finished.contains(&stored) {
            all.extend(self.finished.iter().filter(|it| users.may_reuse || is_direct(it)));
        } else if !self.running.is_empty() && (is_missing(&stored) || self.running.iter().all(is_direct)) {
            all.clone_from(&self.running);
        }
        all
    }
}

fn entries(view: &View, resolver: &RepositoryResolver) -> Result<Vec<Entry>, StateError> {
    let addresses: Vec<String> = view.members()?.into_iter().map(|member| member.client).collect();
    let mut entries = Vec::new();
    StoredUse::scan(view, |key, stored| {
        entries.extend(ImageUse::from_key(key).map(|image| {
            let name = image.image.parse::<ImageName>().ok();
            let repo = name.as_ref().and_then(|name| match repository_of(resolver, &addresses, name)? {
                Repository::Local(repo) => Some(repo),
                Repository::Upstream(name) => Some(name.as_stored().clone()),
            });
            Entry { image, users: stored.value.users, name, repo }
        }));
    })?;
    Ok(entries)
}

impl<'v> Resolver<'v> {
    fn new(view: &'v View, entries: &[Entry]) -> Result<Resolver<'v>, StateError> {
        let mut unlisted = HashSet::new();
        for Entry { image, name, repo, .. } in entries {
            if let (Some(reported), Some(name), Some(repo)) = (image.reported, name, repo)
                && view.manifest(&name.path, &reported)?.is_some()
            {
                unlisted.insert(repo.clone());
            }
        }
        Ok(Resolver { view, unlisted, policy: OnceCell::new() })
    }

    /// Returns the manifest that the workloads run or would pull, if this registry has it.
    fn resolve(&self, entry @ Entry { image, name, .. }: &Entry) -> Result<Option<Digest>, StateError> {
        let named = name.as_ref().and_then(|name| name.digest);
        for digest in image.reported.into_iter().chain(named) {
            if self.view.has_manifest(&digest)? {
                return Ok(Some(digest));
            }
        }
        let Some((repo, digest)) = self.by_tag(entry)? else { return Ok(None) };
        let Some(reported) = image.reported else { return Ok(Some(digest)) };
        // A runtime reports the config's digest for an image that it did not pull.
        let manifests = image::with_descendants(self.view, &repo, [digest])?;
        Ok(manifests.into_iter().find(|(_, row)| row.blobs.contains(&reported)).map(|(digest, _)| digest))
    }

    /// Returns the digests that a tag has had while a Pod mounts it. Pods report no digest for a volume.
    fn mounted(&self, entry: &Entry, repo: &RepoName, tag: &Tag) -> Result<Vec<Resolved>, StateError> {
        let Some(since) = entry.users.mounted_since else { return Ok(Vec::new()) };
        let stored = self.by_tag(entry)?.map(|(repo, _)| repo);
        let Some(row) = self.view.tag(stored.as_ref().unwrap_or(repo), tag)? else { return Ok(Vec::new()) };
        let (mut all, mut replaced_at) = (Vec::new(), row.at);
        for earlier in &row.history {
            if replaced_at <= since {
                break;
            }
            all.push(match self.view.has_manifest(&earlier.digest)? {
                true => Resolved::Present(earlier.digest),
                false => Resolved::Missing(Some(earlier.digest)),
            });
            replaced_at = earlier.at;
        }
        Ok(all)
    }

    /// Like [`Resolver::tag`], for a name without a digest.
    fn by_tag(&self, Entry { name, repo, .. }: &Entry) -> Result<Option<(RepoName, Digest)>, StateError> {
        let (Some(ImageName { path, tag: Some(tag), digest: None, .. }), Some(repo)) = (name, repo) else {
            return Ok(None);
        };
        match self.tag(repo, tag)? {
            None if self.unlisted.contains(repo) => self.tag(path, tag),
            found => Ok(found),
        }
    }

    /// Returns the stored repository and the manifest that a pull of the tag gets, without asking an upstream.
    fn tag(&self, repo: &RepoName, tag: &Tag) -> Result<Option<(RepoName, Digest)>, StateError> {
        let reference = Reference::Tag(tag.clone());
        if let Some(name) = UpstreamName::from_stored(repo) {
            if let Some(found) = imported::find(self.view, &name, &reference)? {
                return Ok(Some(found));
            }
            if let Some(digest) = self.old_enough(&name, tag)? {
                return Ok(self.view.has_manifest(&digest)?.then(|| (repo.clone(), digest)));
            }
        }
        Ok(image::resolve(self.view, repo, &reference)?.map(|digest| (repo.clone(), digest)))
    }

    /// Returns the digest that a minimum release age selects for the tag, if there is a choice.
    fn old_enough(&self, name: &UpstreamName, tag: &Tag) -> Result<Option<Digest>, StateError> {
        let releases = Releases { view: self.view, name, now: clock::now() };
        if releases.history(tag)?.value.digests.len() < 2 {
            return Ok(None);
        }
        let parse = || Policy::parse(&String::from_utf8_lossy(&self.view.policy().ok()??.document)).ok();
        let image = image_name(name, &Reference::Tag(tag.clone()));
        match self.policy.get_or_init(parse).as_ref().map(|policy| policy.release_age_for_pulls(&image)) {
            Some(minimum) if !minimum.is_zero() => {
                Ok(releases.resolve(tag, Consumer::Pulls(tag), minimum, &[])?.chosen.map(|age| age.digest))
            }
            _ => Ok(None),
        }
    }
}
