//! Verifies a secondary: compares the inventories, policies and accounts, and locates the blobs. Changes nothing.

use std::collections::{HashMap, HashSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_api_admin::types::replication::VerifyResult::{self, ChangedHere, Extra, Missing, Same};
use trow_raft_consensus::blocking;
use trow_raft_types::{Digest, RepoName};

use super::compare::{REPOSITORIES_AT_ONCE, Repositories};
use super::deletions::Extras;
use super::inventory::Inventory;
use super::{Effect, Primary, SharedState};
use crate::error::CopyError;
use crate::repository::Repo;
use crate::verify::{Verdict, Verification};

/// The number of manifests in one repository whose blobs are located at a time.
const MANIFESTS_AT_ONCE: usize = 4;

pub(crate) async fn run(verification: &Verification, shared: &dyn SharedState) {
    if let Err(error) = compare(verification, shared).await {
        verification.report(format!("remote {}", verification.rule.rule.remote), error.into()).await;
    }
}

async fn compare(verification: &Verification, shared: &dyn SharedState) -> Result<(), CopyError> {
    let (primary, mut notes) = (&Primary::observed(verification.rule.clone()), Vec::new());
    for difference in shared.differences(primary, &mut notes).await? {
        let verdict = match difference.effect {
            Effect::Deleted => verdict(Extra, "the primary does not have it"),
            Effect::Added | Effect::Replaced => verdict(Missing, "the primary's version has not been copied"),
        };
        verification.report(difference.name, verdict).await;
    }
    let Repositories { same, differing, .. } = Repositories::compare(&verification.rule, primary).await?;
    let names = same
        .into_iter()
        .map(|name| (name, None))
        .chain(differing.into_iter().map(|name| (name, Some(primary))));
    let checks: Vec<_> = names.map(|(name, primary)| repository(verification, name, primary)).collect();
    stream::iter(checks).buffer_unordered(REPOSITORIES_AT_ONCE).try_collect::<()>().await?;
    for note in notes.into_iter().chain(primary.known().notes()) {
        verification.note(note).await;
    }
    Ok(())
}

/// Without `primary`, the repository is known to have the same inventory there.
async fn repository(
    verification: &Verification,
    name: RepoName,
    primary: Option<&Primary>,
) -> Result<(), CopyError> {
    let repo = &Repo::of_secondary(&verification.rule, &name);
    let (reader, listed) = (
        repo.clone(),
        match primary {
            Some(primary) => Some(primary.inventory(&name).await?),
            None => None,
        },
    );
    let (own, listed, extras) = blocking(move || {
        let own = Inventory::read(&reader.view(), &reader.local)?;
        let extras = listed.as_ref().map(|theirs| Extras::find(reader, theirs)).transpose()?;
        Ok::<_, CopyError>((own, listed, extras))
    })
    .await?;
    let theirs = listed.as_ref().unwrap_or(&own);
    let digests: HashSet<Digest> = theirs.iter().map(|(_, entry)| entry.digest).collect();
    let check = |digest| async move {
        Ok::<_, CopyError>((digest, manifest(verification, repo, theirs, digest).await?))
    };
    let manifests: HashMap<Digest, Verdict> =
        stream::iter(digests).map(check).buffer_unordered(MANIFESTS_AT_ONCE).try_collect().await?;
    for (reference, entry) in theirs.iter() {
        let queued = repo.view().queued(repo.rule.id, &repo.item(reference.clone()))?;
        let found = match (&manifests[&entry.digest], queued.filter(|row| !row.reason.is_empty())) {
            (found, _) if found.0 == ChangedHere || own.digest(reference) == Some(entry.digest) => {
                found.clone()
            }
            (_, Some(failed)) => Verdict(Missing, format!("its copy failed: {}", failed.reason)),
            (_, None) => verdict(Missing, "it has not been copied"),
        };
        verification.report(repo.item(reference.clone()).to_string(), found).await;
    }
    let Some(Extras { deletable, in_use, still_tagged, .. }) = extras else { return Ok(()) };
    for reference in deletable.into_values().flatten().chain(still_tagged) {
        verification
            .report(repo.item(reference).to_string(), verdict(Extra, "the primary does not have it"))
            .await;
    }
    for reference in in_use {
        verification
            .note(format!("the primary has deleted {}, which workloads use here", repo.item(reference)))
            .await;
    }
    Ok(())
}

/// Checks that a manifest is here with its blobs.
async fn manifest(
    verification: &Verification,
    repo: &Repo,
    theirs: &Inventory,
    digest: Digest,
) -> Result<Verdict, CopyError> {
    let Some(row) = repo.view().manifest(&repo.local, &digest)? else {
        return Ok(match repo.is_purged(&digest, 0)? {
            true => verdict(ChangedHere, "it was purged here"),
            false => verdict(Missing, "it has not been copied"),
        });
    };
    for blob in row.blobs.iter().chain(theirs.foreign_layers(&digest)) {
        if repo.local_blob(blob)?.is_none() || !verification.is_reachable(blob).await? {
            let remedy = format!("`trow replication approve {} IMAGE` copies it again", repo.rule.rule.name);
            return Ok(Verdict(
                Missing,
                format!("no reachable node has the blob {blob}: after `trow scrub`, {remedy}"),
            ));
        }
    }
    Ok(verdict(Same, ""))
}

fn verdict(result: VerifyResult, reason: &str) -> Verdict {
    Verdict(result, reason.to_owned())
}
