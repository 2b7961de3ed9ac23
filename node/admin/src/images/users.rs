//! `GET images/users`: the workloads that use an image.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::endpoints::images::ListImageUsers;
use trow_api_admin::types::images::{ImageWorkload, WorkloadList};
use trow_api_admin::types::target::Target;
use trow_api_oci::workloads::{ImagesInUse, NamedUse, repository_of};
use trow_api_policy::retention::running;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_api_spec::{ImageName, Repository, image};
use trow_blobs::gc::Settings;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};
use trow_scan::pull_name;

use super::retention::in_use_tracking;
use crate::error::AdminError;

pub(crate) async fn list(
    steps: &StepRunner,
    settings: Settings,
    resolver: RepositoryResolver,
    ListImageUsers { image }: ListImageUsers,
) -> Result<WorkloadList, AdminError> {
    let read = move |view: &View| {
        let (targets, in_use) = (targets(&image, &resolver), ImagesInUse::read(view, &resolver)?);
        let mut stored = None;
        for target in &targets {
            let manifests = super::target::manifests(target, view)?;
            if !manifests.is_empty() {
                stored = Some((target, manifests));
                break;
            }
        }
        // Workloads may have got another digest for the name, or an image that this registry lacks.
        let named =
            Vec::from_iter(in_use.named.iter().filter(|it| targets.iter().any(|target| names(it, target))));
        let related = match stored {
            Some((target, manifests)) => related(view, &target.repo, manifests)?,
            None if !named.is_empty() => BTreeSet::new(),
            None => {
                let why = format!("no image {image:?} was pushed to this registry or is cached");
                return Ok(Err(AdminError::NotFound(why)));
            }
        };
        let users = users_of(view, &in_use, &related, &named)?;
        Ok(Ok(WorkloadList { running: in_use_tracking(view, settings)?, users }))
    };
    steps.read(read).await?
}

/// Returns what `text` may refer to: a stored name, or the name in a Pod spec.
fn targets(text: &str, resolver: &RepositoryResolver) -> Vec<Target> {
    let mut targets = Vec::from_iter(text.parse::<Target>().ok());
    if let Ok(name) = text.parse::<ImageName>() {
        let upstream = match repository_of(resolver, &[], &name) {
            Some(Repository::Upstream(name)) => [name.imported(), Some(name.as_stored().clone())],
            _ => [None, None],
        };
        // A name without a tag means the whole repository, and not `latest`.
        let tag = name.tag.filter(|tag| text.ends_with(&format!(":{tag}")));
        let reference = name.digest.map(Reference::Digest).or(tag.map(Reference::Tag));
        let repos = upstream.into_iter().flatten().chain([name.path]);
        targets.extend(repos.map(|repo| Target { repo, reference: reference.clone() }));
    }
    targets
}

fn names(used: &NamedUse, target: &Target) -> bool {
    used.repo == pull_name(&target.repo)
        && match &target.reference {
            Some(Reference::Tag(tag)) => used.tag.as_ref() == Some(tag),
            Some(Reference::Digest(digest)) => used.digest == *digest,
            None => true,
        }
}

/// Returns the manifests, their platforms, and all indexes with one of those.
fn related(view: &View, repo: &RepoName, manifests: Vec<Digest>) -> Result<BTreeSet<Digest>, StateError> {
    let mut related = BTreeSet::new();
    for (part, _) in image::with_descendants(view, repo, manifests)? {
        related.extend(running::images_with(view, part)?);
    }
    Ok(related)
}

fn users_of(
    view: &View,
    in_use: &ImagesInUse,
    related: &BTreeSet<Digest>,
    named: &[&NamedUse],
) -> Result<Vec<ImageWorkload>, StateError> {
    // For each workload and digest, the state that is closest to running.
    let (mut states, time) = (BTreeMap::new(), view.time()?);
    let mut add = |user: &String, digest: Digest, state: (Option<u64>, bool)| {
        let known = states.entry((user.clone(), digest)).or_insert(state);
        *known = state.min(*known);
    };
    let users = || related.iter().filter_map(|digest| Some((*digest, &in_use.present.get(digest)?.users)));
    for (digest, users) in users().chain(named.iter().map(|it| (it.digest, &it.users))) {
        users.running.iter().for_each(|user| add(user, digest, (None, false)));
        users.idle.iter().for_each(|user| add(user, digest, (None, true)));
    }
    // Retention also protects the images of deleted workloads, and the earlier digests of a tag.
    let running = users().map(|(_, users)| users).chain(in_use.missing.values().map(|it| &it.users));
    let running: BTreeSet<&String> = running.flat_map(|users| &users.running).collect();
    for digest in related {
        for row in view.running(Some(digest))? {
            let gone_ms = row.gone_since.map(|since| time.saturating_sub(since));
            for user in &row.users {
                add(user, *digest, (gone_ms, gone_ms.is_none() && !running.contains(user)));
            }
        }
    }
    let workload = |((user, digest), (gone_ms, is_idle))| ImageWorkload { user, digest, gone_ms, is_idle };
    Ok(states.into_iter().map(workload).collect())
}
