//! Resolves the stored references to the manifests that this registry has.

mod lookup;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{ImageName, Repository, UpstreamName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName, Tag};

use super::{ImageUse, Listed, StoredUse, Users};
use crate::records::Record as _;
use lookup::Resolver;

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
#[derive(Clone)]
struct Entry {
    image: ImageUse,
    users: Users,
    gone_since: Option<u64>,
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
struct Started<'e> {
    running: BTreeSet<Resolved>,
    /// By namespace.
    finished: HashMap<&'e str, BTreeSet<Resolved>>,
    /// The last one that was deleted, for each namespace that has no such Pod any more.
    deleted: HashMap<&'e str, Resolved>,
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

        // Started containers come first, oldest first, because they show what templates get.
        entries.sort_by_key(|entry| (entry.image.reported.is_none(), entry.gone_since.unwrap_or(u64::MAX)));
        let mut started: HashMap<_, Started<'_>> = HashMap::new();
        for entry @ Entry { image, users, name, repo, .. } in &entries {
            let pinned = name.as_ref().and_then(|name| name.digest);
            let resolved = resolver
                .resolve(entry)?
                .map_or(Resolved::Missing(image.reported.or(pinned)), Resolved::Present);
            let mut found = BTreeSet::from([resolved]);
            let tag = name.as_ref().and_then(|name| name.tag.as_ref()).filter(|_| pinned.is_none());
            if let Some((repo, tag)) = repo.as_ref().zip(tag) {
                let started = started.entry((repo, tag)).or_default();
                if image.reported.is_some() {
                    started.add(resolved, entry);
                } else {
                    found = started.for_template(resolved, repo, &image.namespace);
                    found.extend(resolver.in_namespace(&image.namespace, repo, tag)?);
                    found.extend(resolver.mounted(entry, repo, tag)?);
                    for earlier in started
                        .ended(&image.namespace)
                        .filter(|it| !users.reusing.is_empty() && !found.contains(it))
                    {
                        let users = Users {
                            running: users.reusing.clone(),
                            platforms: users.platforms.clone(),
                            ..Users::default()
                        };
                        all.add(earlier, &Entry { users, ..entry.clone() });
                    }
                }
            }
            found.into_iter().filter(|_| !users.is_empty()).for_each(|resolved| all.add(resolved, entry));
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

    fn add(&mut self, resolved: Resolved, Entry { image, users, name, repo, .. }: &Entry) {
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

impl<'e> Started<'e> {
    fn add(&mut self, resolved: Resolved, Entry { image, users, .. }: &'e Entry) {
        if users.is_empty() {
            self.deleted.insert(&image.namespace, resolved);
            return;
        }
        self.deleted.remove(&*image.namespace);
        match users.running.is_empty() {
            true => self.finished.entry(&image.namespace).or_default().insert(resolved),
            false => self.running.insert(resolved),
        };
    }

    /// Returns what the Pods of a namespace ran that have ended. Their Kubernetes nodes may still have it.
    fn ended(&self, namespace: &str) -> impl Iterator<Item = Resolved> {
        self.finished.get(namespace).into_iter().flatten().chain(self.deleted.get(namespace)).copied()
    }

    /// Returns what a template gets if it pulls. `stored` is the tag's digest in this registry.
    fn for_template(&self, stored: Resolved, repo: &RepoName, namespace: &str) -> BTreeSet<Resolved> {
        let is_missing = |it: &Resolved| matches!(it, Resolved::Missing(_));
        // Kubernetes nodes may pull directly from an upstream registry. A cached tag then says nothing.
        let is_direct = |it: &Resolved| repo.is_cached() && is_missing(it);
        let mut all = BTreeSet::from([stored]);
        if self.running.is_empty() && self.ended(namespace).all(|it| it != stored) {
            all.extend(self.ended(namespace).filter(is_direct));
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
            Entry { image, users: stored.value.users, gone_since: stored.value.gone_since, name, repo }
        }));
    })?;
    Ok(entries)
}
