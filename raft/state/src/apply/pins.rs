//! Pins, which keep an image in the pull-through cache. A pinned reference need not resolve yet.

use std::collections::BTreeSet;

use trow_raft_types::limits::PINS_MAX;
use trow_raft_types::{Digest, Reference, Rejection, RepoName};

use super::{Context, Effect};
use crate::StateError;
use crate::journal::Change;
use crate::key::{self, Table, meta};
use crate::rows::Rows;
use crate::writer::Writer;

/// Applies `SetPins`. A pin in both lists is added.
pub(super) fn set(
    writer: &mut Writer<'_>,
    cx: &Context<'_>,
    add: &[(RepoName, Reference)],
    remove: &[(RepoName, Reference)],
) -> Effect {
    if add.iter().any(|(repo, _)| !repo.is_cached()) {
        return Ok(Err(Rejection::Invalid));
    }
    let keys = |pins: &[(RepoName, Reference)]| {
        pins.iter().map(|(repo, of)| key::pin(repo, of)).collect::<BTreeSet<_>>()
    };
    let (add, remove) = (keys(add), keys(remove));
    let (mut new, mut gone) = (Vec::new(), Vec::new());
    for key in &add {
        if !writer.has(Table::Pin, key)? {
            new.push(key);
        }
    }
    for key in remove.difference(&add) {
        if writer.has(Table::Pin, key)? {
            gone.push(key);
        }
    }
    let count = writer.number(Table::Meta, meta::PINS)?;
    let after = count.saturating_sub(gone.len() as u64) + new.len() as u64;
    if after > PINS_MAX && !new.is_empty() {
        return Ok(Err(Rejection::TooMany { limit: PINS_MAX }));
    }
    for key in &new {
        writer.mark_new(Table::Pin, key)?;
    }
    for key in &gone {
        writer.remove(Table::Pin, key)?;
    }
    let pinned = new.iter().filter_map(|at| key::split_pin(at)).map(|(repo, of)| Change::Pinned(repo, of));
    let unpinned =
        gone.iter().filter_map(|at| key::split_pin(at)).map(|(repo, of)| Change::Unpinned(repo, of));
    pinned.chain(unpinned).for_each(|change| writer.entry_changes.other(change));
    if !(new.is_empty() && gone.is_empty()) {
        writer.set_number(Table::Meta, meta::PINS, after)?;
    }
    Ok(Ok(cx.index))
}

/// Returns whether the manifest is pinned, by digest or by a tag that points to it.
pub(super) fn is_pinned(writer: &Writer<'_>, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
    if writer.has(Table::Pin, &key::pin(repo, &Reference::Digest(*digest)))? {
        return Ok(true);
    }
    for name in writer.suffixes(Table::TagOf, &key::repo_digest(repo, digest))? {
        if writer.has(Table::Pin, &[&key::repo(repo), &name[..]].concat())? {
            return Ok(true);
        }
    }
    Ok(false)
}
