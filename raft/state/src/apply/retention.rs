//! Commands that record the inputs of the retention policy and carry out its deletions.
//!
//! The leader evaluates the policy and plans the deletions. The state machine only checks that no image has
//! become protected since.

use trow_raft_types::command::{DATA_SAFETY_LEVEL, RunningImage, SAFE_DEFAULTS_LEVEL};
use trow_raft_types::{Digest, Reference, Rejection, RepoName};

use super::{Context, Effect, manifests, tags};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::Moment;
use crate::rows::Rows;
use crate::writer::Writer;

fn now(cx: &Context<'_>) -> Moment {
    Moment { index: cx.index, time: cx.time }
}

/// Applies `NotePulls`.
pub(super) fn record_pulls(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    digests: &[Digest],
    all: bool,
) -> Effect {
    for at in digests.iter().map(key::digest) {
        if writer.has_prefix(Table::BodyIn, &at)? {
            writer.put_row(Table::Pulled, &at, &now(cx))?;
        }
    }
    if all {
        writer.put_row(Table::Pulled, &[], &now(cx))?;
    }
    Ok(Ok(cx.index))
}

/// Applies `SetRunning`.
pub(super) fn set_running(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    set: &[RunningImage],
    remove: &[RunningImage],
    is_complete: bool,
) -> Effect {
    for one in remove {
        let at = key::running(&one.digest, &one.via);
        // The image may be running again by now.
        if writer.row::<RunningImage>(Table::Running, &at)?.as_ref() == Some(one) {
            writer.remove(Table::Running, &at)?;
        }
    }
    for one in set {
        writer.put_row(Table::Running, &key::running(&one.digest, &one.via), one)?;
    }
    if is_complete {
        writer.set_number(Table::Meta, meta::RUNNING_AT, cx.time)?;
    }
    Ok(Ok(cx.index))
}

/// Applies `SetDue`.
pub(super) fn set_due(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    add: &[(RepoName, Reference)],
    remove: &[(RepoName, Reference)],
) -> Effect {
    for (repo, reference) in remove {
        writer.remove(Table::Due, &key::pin(repo, reference))?;
    }
    for (repo, reference) in add.iter().filter(|(repo, _)| repo.kind().has_retention()) {
        let at = key::pin(repo, reference);
        if resolve(writer, repo, reference)?.is_some() && !writer.has(Table::Due, &at)? {
            writer.put_row(Table::Due, &at, &now(cx))?;
        }
    }
    Ok(Ok(cx.index))
}

/// Applies `DeleteDue`.
pub(super) fn delete_due(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    references: &[(RepoName, Reference)],
    planned: u64,
) -> Effect {
    let mut current = writer.number(Table::Meta, meta::RETENTION)?;
    // The access policy says which tags are immutable.
    if cx.level >= SAFE_DEFAULTS_LEVEL {
        current = current.max(writer.number(Table::Meta, meta::ACCESS)?);
    }
    if current > planned {
        return Ok(Err(Rejection::RevisionDiffers { current }));
    }
    for (repo, reference) in references {
        let Some(digest) = resolve(writer, repo, reference)? else { continue };
        let due: Option<Moment> = writer.row(Table::Due, &key::pin(repo, reference))?;
        if due.is_none_or(|due| due.index > planned) || is_protected(writer, &digest, planned)? {
            continue;
        }
        match reference {
            Reference::Tag(tag) => drop(tags::remove(writer, cx, repo, tag)?),
            Reference::Digest(_) if is_referred_to(writer, cx, repo, &digest)? => {}
            Reference::Digest(_) => drop(manifests::remove(writer, cx, repo, &digest)?),
        }
    }
    Ok(Ok(cx.index))
}

fn resolve(
    writer: &Writer<'_>,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<Digest>, StateError> {
    Ok(match reference {
        Reference::Tag(tag) => writer.tag(repo, tag)?.map(|row| row.digest),
        Reference::Digest(digest) => writer.manifest(repo, digest)?.map(|_| *digest),
    })
}

/// Returns whether the manifest is running, or may have been pulled after log index `planned`.
fn is_protected(writer: &Writer<'_>, digest: &Digest, planned: u64) -> Result<bool, StateError> {
    let at = key::digest(digest);
    let pulls: [Option<Moment>; 2] = [writer.row(Table::Pulled, &at)?, writer.row(Table::Pulled, &[])?];
    Ok(pulls.iter().flatten().any(|pull| pull.index > planned) || writer.has_prefix(Table::Running, &at)?)
}

/// Returns whether the manifest is tagged, is the child of an index, or has a subject that exists.
fn is_referred_to(
    writer: &Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    digest: &Digest,
) -> Result<bool, StateError> {
    let at = key::repo_digest(repo, digest);
    let has_subject = match writer.manifest(repo, digest)?.and_then(|row| row.subject) {
        // A signature may be stored in a different repository from its image.
        Some(subject) if cx.level >= DATA_SAFETY_LEVEL => {
            writer.has_prefix(Table::BodyIn, &key::digest(&subject))?
        }
        Some(subject) => writer.has(Table::Manifest, &key::repo_digest(repo, &subject))?,
        None => false,
    };
    Ok(has_subject || writer.has_prefix(Table::TagOf, &at)? || writer.has_prefix(Table::Child, &at)?)
}
