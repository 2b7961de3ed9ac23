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
    /// Whether every image in use is included.
    pub is_complete: bool,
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

        // Started containers come first, because they stand in for the templates whose tag is unknown.
        entries.retain(|entry| !entry.users.is_empty());
        entries.sort_by_key(|entry| entry.image.reported.is_none());
        let mut started: HashMap<_, BTreeSet<Option<Digest>>> = HashMap::new();
        for entry in &entries {
            let digest = resolver.resolve(entry)?;
            let tagged = entry.repo.as_ref().zip(entry.name.as_ref().and_then(|name| name.tag.as_ref()));
            let is_pinned = entry.name.as_ref().is_some_and(|name| name.digest.is_some());
            if entry.image.reported.is_some() && !entry.users.running.is_empty() {
                started.entry(tagged).or_default().insert(digest);
            }
            let is_unknown_tag = digest.is_none() && entry.image.reported.is_none() && !is_pinned;
            match started.get(&tagged).filter(|_| is_unknown_tag && tagged.is_some()) {
                Some(digests) => digests.iter().for_each(|digest| all.add(*digest, entry)),
                None => all.add(digest, entry),
            }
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

    fn add(&mut self, digest: Option<Digest>, Entry { image, users, name, repo }: &Entry) {
        let used = match digest {
            Some(digest) => self.present.entry(digest).or_default(),
            None => self
                .missing
                .entry(name.as_ref().map_or(image.image.clone(), ToString::to_string))
                .or_default(),
        };
        used.users.add(users);
        used.tags.extend(name.as_ref().and_then(|name| name.tag.clone()));
        used.repo.clone_from(repo);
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
    fn resolve(&self, Entry { image, name, repo, .. }: &Entry) -> Result<Option<Digest>, StateError> {
        let named = name.as_ref().and_then(|name| name.digest);
        for digest in image.reported.into_iter().chain(named) {
            if self.view.has_manifest(&digest)? {
                return Ok(Some(digest));
            }
        }
        let (Some(ImageName { path, tag: Some(tag), digest: None, .. }), Some(repo)) = (name, repo) else {
            return Ok(None);
        };
        let mut found = self.tag(repo, tag)?;
        if found.is_none() && self.unlisted.contains(repo) {
            found = self.tag(path, tag)?;
        }
        let Some((repo, digest)) = found else { return Ok(None) };
        let Some(reported) = image.reported else { return Ok(Some(digest)) };
        // A runtime reports the config's digest for an image that it did not pull.
        let manifests = image::with_descendants(self.view, &repo, [digest])?;
        Ok(manifests.into_iter().find(|(_, row)| row.blobs.contains(&reported)).map(|(digest, _)| digest))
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
