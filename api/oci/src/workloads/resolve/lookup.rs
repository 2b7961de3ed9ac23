//! Looks up the digests that one recorded use stands for.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use trow_api_policy::image_policy::{Fact, Policy};
use trow_api_spec::image::{self, imported};
use trow_api_spec::{ImageName, UpstreamName};
use trow_raft_state::{StateError, View};
use trow_raft_types::limits::TAG_HISTORY;
use trow_raft_types::{Digest, Reference, RepoName, Tag, clock};

use super::{Entry, Resolved};
use crate::cooldown::{Consumer, Releases, Tenant, image_name};

pub(super) struct Resolver<'v> {
    view: &'v View,
    /// The repositories whose Pods have run a manifest of the pushed repository with the same path. Their hosts are
    /// probably addresses of this registry that are not in `server.hostnames`.
    unlisted: HashSet<RepoName>,
    policy: OnceCell<Option<Policy>>,
    /// The digests that retention protects, by `PATH:TAG`.
    retained: OnceCell<HashMap<String, Vec<Digest>>>,
}

impl<'v> Resolver<'v> {
    pub(super) fn new(view: &'v View, entries: &[Entry]) -> Result<Resolver<'v>, StateError> {
        let mut unlisted = HashSet::new();
        for Entry { image, name, repo, .. } in entries {
            if let (Some(reported), Some(name), Some(repo)) = (image.reported, name, repo)
                && view.manifest(&name.path, &reported)?.is_some()
            {
                unlisted.insert(repo.clone());
            }
        }
        Ok(Resolver { view, unlisted, policy: OnceCell::new(), retained: OnceCell::new() })
    }

    /// Returns the manifest that the workloads run or would pull, if this registry has it.
    pub(super) fn resolve(
        &self,
        entry @ Entry { image, name, .. }: &Entry,
    ) -> Result<Option<Digest>, StateError> {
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
    pub(super) fn mounted(
        &self,
        entry: &Entry,
        repo: &RepoName,
        tag: &Tag,
    ) -> Result<Vec<Resolved>, StateError> {
        let Some(since) = entry.users.mounted_since else { return Ok(Vec::new()) };
        let stored = self.by_tag(entry)?.map(|(repo, _)| repo);
        let row = self.view.tag(stored.as_ref().unwrap_or(repo), tag)?;
        let (mut all, mut replaced_at) = (Vec::new(), row.as_ref().map_or(u64::MAX, |row| row.at));
        for earlier in row.iter().flat_map(|row| &row.history) {
            if replaced_at > since {
                all.push(self.digest(earlier.digest)?);
                replaced_at = earlier.at;
            }
        }
        // The history is limited, and ends where the tag was deleted. Retention has seen the digests before that.
        if let Some(name) = entry.name.as_ref().filter(|_| replaced_at > since) {
            for digest in self.retained()?.get(&format!("{}:{tag}", name.path)).into_iter().flatten() {
                all.push(self.digest(*digest)?);
            }
            all.extend((repo.is_cached() && all.len() >= TAG_HISTORY).then_some(Resolved::Missing(None)));
        }
        Ok(all)
    }

    fn retained(&self) -> Result<&HashMap<String, Vec<Digest>>, StateError> {
        let mut all: HashMap<String, Vec<Digest>> = HashMap::new();
        if self.retained.get().is_none() {
            for row in self.view.running(None)?.into_iter().filter(|row| row.gone_since.is_none()) {
                all.entry(row.via).or_default().push(row.digest);
            }
        }
        Ok(self.retained.get_or_init(|| all))
    }

    fn digest(&self, digest: Digest) -> Result<Resolved, StateError> {
        Ok(match self.view.has_manifest(&digest)? {
            true => Resolved::Present(digest),
            false => Resolved::Missing(Some(digest)),
        })
    }

    /// Returns the digests that a namespace's own minimum release age may select for a tag.
    pub(super) fn in_namespace(
        &self,
        namespace: &str,
        repo: &RepoName,
        tag: &Tag,
    ) -> Result<Vec<Resolved>, StateError> {
        let (Some(name), Some(policy)) = (UpstreamName::from_stored(repo), self.policy()) else {
            return Ok(Vec::new());
        };
        let (reference, mut all) = (Reference::Tag(tag.clone()), Vec::new());
        let (image, releases) =
            (image_name(&name, &reference), Releases { view: self.view, name: &name, now: clock::now() });
        if policy.release_age_anywhere(&image).is_zero()
            || imported::find(self.view, &name, &reference)?.is_some()
        {
            return Ok(all);
        }
        for section in policy.scope(namespace, &Fact::NotChecked).possible() {
            let enforced = section.enforced_release_age(&image);
            if !enforced.is_zero() || section.release_age(&image).is_zero() {
                let consumer = Consumer::Namespace(Tenant { namespace, tag: Some(tag), enforced });
                let chosen = releases.resolve(tag, consumer, enforced, &[])?.chosen;
                all.extend(chosen.map(|age| self.digest(age.digest)).transpose()?);
            }
        }
        Ok(all)
    }

    fn policy(&self) -> Option<&Policy> {
        let parse = || Policy::parse(&String::from_utf8_lossy(&self.view.policy().ok()??.document)).ok();
        self.policy.get_or_init(parse).as_ref()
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
        let image = image_name(name, &Reference::Tag(tag.clone()));
        match self.policy().map(|policy| policy.release_age_for_pulls(&image)) {
            Some(minimum) if !minimum.is_zero() => {
                Ok(releases.resolve(tag, Consumer::Pulls(tag), minimum, &[])?.chosen.map(|age| age.digest))
            }
            _ => Ok(None),
        }
    }
}
