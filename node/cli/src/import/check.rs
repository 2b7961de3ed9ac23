//! Checks a plan before anything is pushed. It changes neither the layout nor the registry.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::UpstreamName;
use trow_layout::{Blob, Layout, LayoutError};
use trow_raft_types::command::IMPORT_LEVEL;
use trow_raft_types::{Reference, RepoName};

use super::naming::Naming;
use crate::client::registry::{Registry, WriteAccess};
use crate::failure::Failure;
use crate::output::note;
use crate::transfer::contents::Repositories;
use crate::transfer::{concurrently, fail_on_problems, progress, run_blocking, with_outcome};

/// Removes the repositories that `--only` does not select and that the login may not push to.
pub async fn skip_denied_attachments(
    registry: &Registry,
    naming: &Naming,
    plan: &mut Repositories,
) -> Result<(), Failure> {
    let implied: Vec<RepoName> = plan.keys().filter(|repo| naming.is_implied(repo)).cloned().collect();
    for repo in implied {
        match registry.check_push(&repo).await {
            Err(Failure::Denied(why)) => {
                note(&format_args!(
                    "warning: skipping the signatures and other attachments in {repo}: {why}"
                ));
                plan.remove(&repo);
            }
            checked => checked?,
        }
    }
    Ok(())
}

/// Checks that the registry supports the plan, and that the login may push the manifests that it lacks.
pub async fn destination(registry: &Registry, plan: &Repositories) -> Result<(), Failure> {
    let mut hosts = BTreeSet::new();
    for (repo, contents) in plan {
        if UpstreamName::from_imported(repo).is_some_and(|name| hosts.insert(name.host().clone())) {
            let requirements = format!(
                "Upstream names require an administrator, feature level {IMPORT_LEVEL}, and a host other than this \
                 registry's. To choose another name, use --only and --into."
            );
            registry.check_push(repo).await.map_err(with_outcome(&requirements))?;
        }
        let Some(first) = contents.manifests.keys().next() else { continue };
        let probe = registry.probe(repo, &Reference::Digest(*first)).await?;
        let sparse = contents.manifests.iter().find(|(_, manifest)| manifest.is_sparse);
        if let Some((digest, _)) = sparse.filter(|_| probe.level < IMPORT_LEVEL) {
            return Err(Failure::Failed(format!(
                "{repo}@{digest} lacks some of its platforms, which requires feature level {IMPORT_LEVEL}: upgrade the \
                 registry, or export all platforms"
            )));
        }
        for digest in contents.manifests.keys().filter(|_| probe.access == WriteAccess::Denied) {
            if registry.resolve(repo, &Reference::Digest(*digest)).await?.is_none() {
                // This fails with the registry's explanation.
                registry.check_push(repo).await?;
            }
        }
    }
    Ok(())
}

/// Checks that every blob is intact in the layout, or already in the registry. Reports all bad blobs, so that
/// one more transfer across the air gap is enough.
pub async fn blobs(registry: &Registry, layout: &Layout, plan: &Repositories) -> Result<(), Failure> {
    let left_out = layout.omitted()?.0;
    let mut needed: BTreeMap<Blob, Vec<&RepoName>> = BTreeMap::new();
    for (repo, contents) in plan {
        for blob in &contents.blobs {
            needed.entry(*blob).or_default().push(repo);
        }
    }
    let bar = progress::of_bytes("checking", needed.keys());
    let problems = concurrently(needed, async |(blob, repos)| {
        let (layout, reading) = (layout.clone(), bar.clone());
        let checked =
            run_blocking(move || layout.verify(blob, |piece| reading.inc(piece.len() as u64))).await;
        let Err(missing @ LayoutError::Missing(_)) = checked else {
            return Ok(checked.err().map(|error| error.to_string()));
        };
        bar.dec_length(blob.size);
        let listed_in = left_out.get(&blob.digest);
        if is_in_registry(registry, listed_in.into_iter().chain(repos), blob).await? {
            return Ok(None);
        }
        Ok(Some(match listed_in {
            Some(repo) => format!(
                "{repo}@{} was excluded from the layout, but is missing from this registry: write a new list here \
                 with `trow export --all --list`, and export again",
                blob.digest
            ),
            None => missing.to_string(),
        }))
    });
    fail_on_problems(problems.await?.into_iter().flatten().collect())
}

/// Returns whether the login can mount `blob` from one of `repos`. A denial is an error only if no other has it.
async fn is_in_registry(
    registry: &Registry,
    repos: impl Iterator<Item = &RepoName>,
    blob: Blob,
) -> Result<bool, Failure> {
    let mut result = Ok(false);
    // Cached blobs cannot be mounted, and checking for one would query the upstream registry.
    for repo in repos.filter(|repo| !repo.is_cached()) {
        let found = match (registry.has_blob(repo, blob).await, UpstreamName::from_imported(repo)) {
            (Err(Failure::Denied(_)), Some(name)) => registry.has_blob(name.as_stored(), blob).await,
            (found, _) => found,
        };
        match found {
            Ok(false) => {}
            Err(Failure::Denied(_)) => result = found,
            _ => return found,
        }
    }
    result
}
