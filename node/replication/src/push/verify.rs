//! Checks that the remote has everything that a rule selects. Changes nothing.

use std::collections::HashSet;

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use trow_api_admin::types::replication::VerifyResult::{Failed, Missing, Same};
use trow_api_spec::image;
use trow_cache::upstream::UpstreamError;
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Reference};

use super::signatures::{self, Overlap};
use super::{Pusher, record, selection, send};
use crate::error::CopyError;
use crate::repository::Repo;
use crate::verify::{REFERENCES_AT_ONCE, Verdict, Verification};

pub(crate) async fn run(verification: &Verification) {
    if let Err(error) = check_all(verification).await {
        verification.report(format!("rule {}", verification.rule.rule.name), error.into()).await;
    }
    verification.note_if_given_up().await;
}

async fn check_all(verification: &Verification) -> Result<(), CopyError> {
    let (rule, reader, mut is_empty) = (&verification.rule, verification.rule.clone(), true);
    for name in blocking(move || selection::repositories(&reader.cx.metadata.local(), &reader.rule)).await? {
        let repo = match Pusher::repo(rule, &name) {
            Ok(repo) => repo,
            Err(error) => {
                verification.report(name.to_string(), error.into()).await;
                continue;
            }
        };
        let (reader, found) = (repo.clone(), Mutex::default());
        let selected =
            blocking(move || selection::of(&reader.view(), &reader.rule, &reader.local)).await?.references;
        is_empty &= selected.is_empty();
        let (repo, found) = (&repo, &found);
        let check = |(reference, digest): (Reference, Digest)| async move {
            if !verification.has_given_up() {
                let verdict = check(verification, repo, (&reference, digest), found)
                    .await
                    .unwrap_or_else(Verdict::from);
                verification.report(repo.item(reference).to_string(), verdict).await;
            }
        };
        stream::iter(selected).for_each_concurrent(REFERENCES_AT_ONCE, check).await;
    }
    if is_empty {
        let why = "no image matches the rule: check `repos` and its filters";
        verification.report(format!("rule {}", rule.rule.name), Verdict(Failed, why.to_owned())).await;
    }
    Ok(())
}

/// `found` has the manifests and blobs of the repository that the remote is known to have.
async fn check(
    verification: &Verification,
    repo: &Repo,
    (reference, digest): (&Reference, Digest),
    found: &Mutex<HashSet<Digest>>,
) -> Result<Verdict, CopyError> {
    let (remote, reader, mut missing) = (repo.remote()?, repo.clone(), None);
    let theirs = absent_if_denied(remote.resolve(&repo.source, reference).await)?.map(|info| info.digest);
    if theirs.is_some_and(|theirs| theirs != digest)
        && signatures::compare(repo, reference, &digest).await? == Overlap::Contained
    {
        return Ok(Verdict(Same, String::new()));
    }
    let parts = blocking(move || {
        Ok::<_, StateError>(Vec::from_iter(image::with_descendants(&reader.view(), &reader.local, [digest])?))
    })
    .await?;
    // The rule of a preview has no row.
    let is_expired = || {
        let is_expired = |rule| record::is_expired(&repo.view(), &rule, &repo.local, reference, &digest);
        repo.rule.row().map_or(Ok(false), is_expired)
    };
    match theirs {
        None if is_expired()? => missing = Some("the remote has deleted it".to_owned()),
        None => missing = Some("it has not been pushed".to_owned()),
        Some(other) if other != digest => {
            missing = Some(format!("it is {digest} here, and {other} at the remote"))
        }
        Some(_) => drop(found.lock().insert(digest)),
    }
    for (part, row) in &parts {
        if !found.lock().contains(part)
            && missing.is_none()
            && remote.resolve(&repo.source, &Reference::Digest(*part)).await?.is_none()
        {
            missing = Some(format!("the remote lacks the manifest {part}"));
        }
        for blob in &row.blobs {
            if found.lock().contains(blob) {
                continue;
            }
            if absent_if_denied(remote.blob_size(&repo.source, blob).await)?.is_some() {
                found.lock().insert(*blob);
            } else {
                missing.get_or_insert_with(|| format!("the remote lacks the blob {blob}"));
                verification.count_to_copy(*blob, repo.local_blob(blob)?.unwrap_or(0));
            }
        }
        if let Some(subject) =
            row.subject.filter(|_| missing.is_none() && *reference == Reference::Digest(*part))
            && !send::is_listed(repo, &subject, part).await?
        {
            missing = Some("the remote does not list it as a referrer".to_owned());
        }
    }
    let queued = repo.view().queued(repo.rule.id, &repo.item(reference.clone()))?;
    Ok(match (missing, queued.filter(|row| !row.reason.is_empty())) {
        (None, _) => Verdict(Same, String::new()),
        (Some(_), Some(failed)) => Verdict(Missing, format!("its push failed: {}", failed.reason)),
        (Some(why), None) => Verdict(Missing, why),
    })
}

/// Many registries deny access to a repository that does not exist yet. In either case, the check does not pass.
fn absent_if_denied<T>(result: Result<Option<T>, UpstreamError>) -> Result<Option<T>, UpstreamError> {
    match result {
        Err(UpstreamError::Denied(_)) => Ok(None),
        other => other,
    }
}
