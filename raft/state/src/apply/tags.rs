//! Commands for tags, including tag history and conditional updates.

use trow_raft_types::command::{SAFE_DEFAULTS_LEVEL, TagCondition};
use trow_raft_types::limits::TAG_HISTORY;
use trow_raft_types::{Digest, PushOrder, Reference, Rejection, RepoName, Tag};

use super::{Context, Effect, replication, undo};
use crate::StateError;
use crate::key::{self, Table};
use crate::row::{self, Row as _, TagMove, TagRow};
use crate::rows::Rows;
use crate::writer::Writer;

/// Checks that the tag satisfies `condition`.
pub(super) fn check_condition(
    writer: &Writer<'_>,
    repo: &RepoName,
    tag: &Tag,
    condition: TagCondition,
) -> Result<Result<(), Rejection>, StateError> {
    let current = writer.tag(repo, tag)?.map(|row| row.digest);
    let met = match condition {
        TagCondition::Absent => current.is_none(),
        TagCondition::Is(digest) => current == Some(digest),
    };
    Ok(if met { Ok(()) } else { Err(Rejection::ConditionFailed { current }) })
}

/// Points the tag to `digest`. Returns the index of the entry that moved it there, which may be an earlier one.
pub(super) fn set(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    tag: &Tag,
    digest: &Digest,
    order: Option<PushOrder>,
) -> Result<u64, StateError> {
    let mut history = Vec::new();
    let old = writer.tag(repo, tag)?;
    let is_new = old.is_none();
    if let Some(mut old) = old {
        // Pushing the tag again cancels its pending expiry.
        writer.remove(Table::Due, &key::pin(repo, &Reference::Tag(tag.clone())))?;
        if old.digest == *digest {
            // The source has set the tag to this image again. Its exports from before that must not count as newer.
            let (own, source) = (old.push_order(), order.and_then(|order| order.source));
            let is_later = source.zip(own.source).is_some_and(|(source, own)| source.is_after(own));
            if is_later && cx.level >= SAFE_DEFAULTS_LEVEL {
                old.order = Some(PushOrder { source, ..own });
                writer.put_row(Table::Tag, &key::tag(repo, tag), &old)?;
            }
            return Ok(old.revision);
        }
        writer.remove(Table::TagOf, &key::tag_of(repo, &old.digest, tag))?;
        history = std::mem::take(&mut old.history);
        undo::keep_tag(writer, cx, repo, tag, old.clone(), false)?;
        history.insert(0, TagMove { digest: old.digest, revision: old.revision, at: old.at, by: old.by });
        history.truncate(TAG_HISTORY);
    }
    let row =
        TagRow { digest: *digest, revision: cx.index, at: cx.now, by: cx.actor.to_owned(), history, order };
    if is_new {
        writer.put_new(Table::Tag, &key::tag(repo, tag), &row.encode())?;
    } else {
        writer.put_row(Table::Tag, &key::tag(repo, tag), &row)?;
    }
    writer.entry_changes.image(repo, Some(tag), digest);
    // This row is new, because the tag did not point to this digest.
    writer.mark_new(Table::TagOf, &key::tag_of(repo, digest, tag))?;
    Ok(cx.index)
}

/// Applies `DeleteTag`.
pub(super) fn delete(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    tag: &Tag,
    condition: Option<TagCondition>,
) -> Effect {
    if let Some(condition) = condition
        && let Err(rejection) = check_condition(writer, repo, tag, condition)?
    {
        return Ok(Err(rejection));
    }
    let Some(digest) = remove(writer, cx, repo, tag)? else {
        return Ok(Err(Rejection::NotFound));
    };
    if writer.is_cached(repo, &digest)? {
        writer.count_cached(0, row::TAG_WEIGHT)?;
    }
    Ok(Ok(cx.index))
}

/// Removes the tag. Returns the digest that it pointed to, if it existed.
pub(super) fn remove(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    repo: &RepoName,
    tag: &Tag,
) -> Result<Option<Digest>, StateError> {
    let Some(row) = writer.tag(repo, tag)? else { return Ok(None) };
    let digest = row.digest;
    writer.remove(Table::Tag, &key::tag(repo, tag))?;
    writer.remove(Table::TagOf, &key::tag_of(repo, &digest, tag))?;
    writer.remove(Table::Due, &key::pin(repo, &Reference::Tag(tag.clone())))?;
    undo::keep_tag(writer, cx, repo, tag, row, true)?;
    replication::record::deletion(writer, cx, repo, &Reference::Tag(tag.clone()), digest, None)?;
    writer.entry_changes.image(repo, Some(tag), &digest);
    Ok(Some(digest))
}
