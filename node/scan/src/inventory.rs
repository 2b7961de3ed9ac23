//! Lists the images of all repositories with the workloads that use them.

use std::collections::{BTreeMap, HashSet};

use trow_api_admin::types::platform::Platform;
use trow_api_oci::records::Record as _;
use trow_api_oci::workloads::{ImagesInUse, UsedImage, Users};
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, RepoKind, RepoName, Tag, clock};

use crate::image::{self, Part};
use crate::names::pull_name;
use crate::pulled::Pulled;
use crate::records::{DAY, ScanResult};
use crate::settings::Settings;

/// How long a tagged image is watched after it was pushed, cached or pulled.
const WATCH_PERIOD: u64 = 30 * DAY;

/// All container images. A platform of an index is listed separately only if it has its own tag, workload or result.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// Running images first, and then the newest.
    pub(crate) images: Vec<Image>,
    /// The manifests that have a result and are not watched, oldest database first.
    pub(crate) unwatched_results: Vec<Digest>,
    /// The images and platforms that workloads use, but that no repository has, by name.
    pub(crate) missing: BTreeMap<String, UsedImage>,
    /// Whether every image that a workload uses is included.
    pub(crate) knows_all_running: bool,
    /// The cached manifests whose blobs have not been seen.
    pub(crate) not_pulled: Vec<(RepoName, Digest)>,
}

/// A container image in one repository.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) repo: RepoName,
    pub(crate) digest: Digest,
    pub(crate) tag: Option<Tag>,
    /// Empty for an image in use that cannot be scanned.
    pub(crate) parts: Vec<Part>,
    /// Whether it also has platforms that are not among its parts.
    pub(crate) has_other_platforms: bool,
    /// The platforms that running workloads use, if it has further ones.
    pub(crate) used_platforms: Option<Vec<Platform>>,
    pub(crate) users: Users,
    /// Whether its workloads name this repository, and not another one with the same manifest.
    pub(crate) is_named: bool,
    /// Whether its repository matches `scan.repos`.
    pub(crate) is_selected: bool,
    pub(crate) is_watched: bool,
    /// The log index of the push.
    order: u64,
}

struct Reader<'r> {
    view: &'r View,
    settings: &'r Settings,
    now: u64,
    in_use: ImagesInUse,
    images: Vec<Image>,
    not_pulled: Vec<(RepoName, Digest)>,
    /// The manifests that `images` covers.
    listed: HashSet<(RepoName, Digest)>,
}

impl Image {
    /// Returns whether a workload runs it or will.
    pub(crate) fn is_running(&self) -> bool {
        !self.users.running.is_empty()
    }
}

impl Inventory {
    /// Reads the list. Blocks.
    pub(crate) fn read(
        view: &View,
        settings: &Settings,
        names: &RepositoryResolver,
    ) -> Result<Inventory, StateError> {
        Inventory::read_at(view, settings, names, clock::now())
    }

    pub(crate) fn read_at(
        view: &View,
        settings: &Settings,
        names: &RepositoryResolver,
        now: u64,
    ) -> Result<Inventory, StateError> {
        let mut results = Vec::new();
        ScanResult::scan(view, |key, stored| {
            results.extend(
                key.parse::<Digest>().ok().map(|digest| (stored.value.scan.map(|it| it.database), digest)),
            );
        })?;
        results.sort_unstable();

        let (in_use, images, not_pulled) = (ImagesInUse::read(view, names)?, Vec::new(), Vec::new());
        let mut reader = Reader { view, settings, now, in_use, images, not_pulled, listed: HashSet::new() };
        reader.add_running_platforms()?;
        for repo in view.repos(None, usize::MAX)?.into_iter().chain(view.cached_repos(None, usize::MAX)?) {
            reader.add_tagged(&repo)?;
            reader.add_roots(&repo)?;
        }
        reader.add_untagged(reader.in_use.present.keys().copied().collect())?;
        reader.add_untagged(results.iter().map(|(_, digest)| *digest).collect())?;

        let Reader { mut images, in_use, not_pulled, .. } = reader;
        images.sort_by_key(|image| std::cmp::Reverse((image.is_running(), image.order)));
        let watched = images.iter().filter(|image| image.is_watched).flat_map(|image| &image.parts);
        let watched: HashSet<Digest> = watched.map(|part| part.digest).collect();
        let unwatched_results =
            results.into_iter().map(|(_, it)| it).filter(|it| !watched.contains(it)).collect();
        let ImagesInUse { missing, is_complete: knows_all_running, .. } = in_use;
        Ok(Inventory { images, unwatched_results, missing, knows_all_running, not_pulled })
    }
}

impl Reader<'_> {
    /// Counts the workloads of an index also for each of its platforms that they run on, and that is not scanned with it.
    fn add_running_platforms(&mut self) -> Result<(), StateError> {
        let mut found = Vec::new();
        for (digest, used) in self.in_use.present.iter().filter(|(_, used)| !used.users.platforms.is_empty())
        {
            let repos = self.view.repos_with_manifest(digest)?;
            let named = repos.iter().find(|repo| Some(pull_name(repo)) == used.repo);
            let Some(repo) = named.or(repos.first()) else { continue };
            let parts = image::parts(self.view, repo, *digest, &self.settings.platforms)?;
            let others = image::other_platforms(self.view, repo, *digest, &parts)?;
            for wanted in
                used.users.platforms.iter().filter_map(|it| it.parse().ok()).map(Platform::normalized)
            {
                let (mut present, mut is_listed) = (Vec::new(), false);
                for (child, _) in others.iter().filter(|(_, platform)| wanted.matches(platform)) {
                    present.extend(self.view.has_manifest(child)?.then_some(Ok(*child)));
                    is_listed = true;
                }
                if is_listed && present.is_empty() {
                    let reference = used.tags.first().map_or(format!("@{digest}"), |tag| format!(":{tag}"));
                    present.push(Err(format!("{}{reference} for {wanted}", pull_name(repo))));
                }
                let users = Users { idle: Default::default(), ..used.users.clone() };
                found.extend(present.into_iter().map(|child| (child, users.clone(), pull_name(repo))));
            }
        }
        for (child, users, repo) in found {
            let used = match child {
                Ok(digest) => self.in_use.present.entry(digest).or_default(),
                Err(name) => self.in_use.missing.entry(name).or_default(),
            };
            used.users.add(&users);
            used.repo = Some(repo);
        }
        Ok(())
    }

    fn add_tagged(&mut self, repo: &RepoName) -> Result<(), StateError> {
        // For each image, its best tag: one that a workload names, or else the newest.
        let mut tagged: BTreeMap<Digest, ((bool, u64), Tag)> = BTreeMap::new();
        let mut newest: BTreeMap<Digest, u64> = BTreeMap::new();
        for row in Page::all(|from| self.view.tag_rows(repo, from)) {
            let (tag, row) = row?;
            let is_used = self.in_use.present.get(&row.digest).is_some_and(|used| used.tags.contains(&tag));
            let rank = (is_used, row.revision);
            newest.entry(row.digest).and_modify(|at| *at = row.at.max(*at)).or_insert(row.at);
            if tagged.get(&row.digest).is_none_or(|(best, _)| *best < rank) {
                tagged.insert(row.digest, (rank, tag));
            }
        }
        for (digest, (_, tag)) in tagged {
            let is_recent =
                self.now.saturating_sub(newest[&digest]) < WATCH_PERIOD || self.was_pulled(repo, &digest)?;
            self.add(repo, digest, Some(tag), is_recent)?;
        }
        Ok(())
    }

    /// Adds the untagged manifests that are neither attached to an image nor part of one.
    fn add_roots(&mut self, repo: &RepoName) -> Result<(), StateError> {
        let view = self.view;
        for row in Page::all(|from| view.manifests_of(repo, from)) {
            let (digest, row) = row?;
            if row.subject.is_none()
                && !self.listed.contains(&(repo.clone(), digest))
                && view.parents(repo, &digest)?.is_empty()
            {
                self.add(repo, digest, None, false)?;
            }
        }
        Ok(())
    }

    fn was_pulled(&self, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
        let last = self.view.pulled(digest)?.map(|pull| pull.time).max(self.view.requested_at(repo, digest)?);
        let now = self.view.time()?;
        Ok(last.is_some_and(|at| now.saturating_sub(at) < WATCH_PERIOD))
    }

    /// Adds the manifests that no listed image covers, in every repository that has them.
    fn add_untagged(&mut self, digests: Vec<Digest>) -> Result<(), StateError> {
        let mut found = Vec::new();
        for digest in digests {
            for repo in self.view.repos_with_manifest(&digest)? {
                if repo.kind() != RepoKind::ScanResults && !self.listed.contains(&(repo.clone(), digest)) {
                    let is_leaf =
                        self.view.manifest(&repo, &digest)?.is_none_or(|row| row.children.is_empty());
                    found.push((is_leaf, repo, digest));
                }
            }
        }
        // An index comes first, because it covers its platforms.
        found.sort();
        for (_, repo, digest) in found {
            if !self.listed.contains(&(repo.clone(), digest)) {
                self.add(&repo, digest, None, false)?;
            }
        }
        Ok(())
    }

    fn is_selected(&self, repo: &RepoName) -> bool {
        self.settings.repos.iter().any(|pattern| pattern.matches(pull_name(repo).as_str()))
    }

    /// Returns whether the workloads of a manifest name another repository, and it was pushed to a selected one.
    fn runs_from_elsewhere(&self, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
        Ok(self.in_use.present.get(digest).is_some_and(|used| used.repo.as_ref() != Some(repo))
            && self
                .view
                .repos_with_manifest(digest)?
                .iter()
                .any(|it| !it.is_cached() && self.is_selected(it)))
    }

    fn add(
        &mut self,
        repo: &RepoName,
        digest: Digest,
        tag: Option<Tag>,
        is_recent: bool,
    ) -> Result<(), StateError> {
        let Some(row) = self.view.manifest(repo, &digest)? else { return Ok(()) };
        let parts = image::parts(self.view, repo, digest, &self.settings.platforms)?;
        let manifests: Vec<Digest> = parts.iter().map(|part| part.digest).chain([digest]).collect();
        let mut users = Users::default();
        manifests.iter().filter_map(|it| self.in_use.present.get(it)).for_each(|used| users.add(&used.users));
        if parts.is_empty() && users.is_empty() {
            return Ok(());
        }
        let mut was_pulled = !repo.is_cached();
        let others = image::other_platforms(self.view, repo, digest, &parts)?;
        let platforms = parts.iter().map(|part| part.digest).chain(others.iter().map(|(child, _)| *child));
        for manifest in platforms.filter(|_| repo.is_cached()) {
            if Pulled::exists(self.view, repo, &manifest)? {
                was_pulled = true;
            } else if self.view.manifest(repo, &manifest)?.is_some() {
                self.not_pulled.push((repo.clone(), manifest));
            }
        }
        let name = pull_name(repo);
        if !was_pulled && self.runs_from_elsewhere(&name, &digest)? {
            users = Users::default();
        }
        let runs =
            |child: &Digest| self.in_use.present.get(child).is_some_and(|it| !it.users.running.is_empty());
        let used = others.iter().filter(|(child, _)| runs(child)).map(|(_, platform)| platform.clone());
        let used_platforms = Some(Vec::from_iter(used)).filter(|used| used.len() < others.len());
        let is_selected = self.is_selected(repo);
        let mut uses = manifests.iter().filter_map(|it| self.in_use.present.get(it));
        let is_named = uses.any(|used| used.repo.as_ref() == Some(&name));
        self.listed.extend(manifests.into_iter().map(|manifest| (repo.clone(), manifest)));
        self.images.push(Image {
            repo: repo.clone(),
            digest,
            tag,
            has_other_platforms: !others.is_empty(),
            used_platforms,
            parts,
            is_selected,
            is_watched: is_selected && (!users.is_empty() || is_recent && was_pulled),
            users,
            is_named,
            order: row.index,
        });
        Ok(())
    }
}
