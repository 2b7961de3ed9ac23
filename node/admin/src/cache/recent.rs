//! Lists cached images, most recently requested first. All reads block.

use std::cmp::Reverse;

use trow_raft_state::{Cached, StateError, View};
use trow_raft_types::{Digest, RepoName};

use super::names::{cursor, parse_cursor};
use crate::error::AdminError;

/// The number of manifests read per batch.
const BATCH_SIZE: usize = 4096;

/// The position of a manifest in the sort order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cursor(Reverse<u64>, RepoName, Digest);

impl Cursor {
    /// Parses the `next` cursor of a page.
    pub(super) fn parse(text: &str) -> Result<Cursor, AdminError> {
        let place = text.split_once(',').and_then(|(time, rest)| {
            let (repo, digest) = parse_cursor(Some(rest)).ok()??;
            Some(Cursor(Reverse(time.parse().ok()?), repo, digest))
        });
        place.ok_or_else(|| {
            AdminError::BadRequest(format!("after={text}: expected the `next` value of an earlier response"))
        })
    }
}

/// Returns the `n` images that follow `after`, and the cursor of the next page.
pub(super) fn page(
    view: &View,
    prefix: &str,
    after: Option<&Cursor>,
    n: usize,
) -> Result<(Vec<Cached>, Option<String>), StateError> {
    let mut first: Vec<Cursor> = Vec::new();
    each_image(view, prefix, &mut |Cached { repo, digest, requested_at: asked_for }| {
        let place = Cursor(Reverse(asked_for), repo, digest);
        if after.is_none_or(|after| place > *after) {
            first.insert(first.partition_point(|earlier| *earlier < place), place);
            first.truncate(n + 1);
        }
    })?;
    let has_more = first.len() > n;
    first.truncate(n);
    let last = first.last().filter(|_| has_more);
    let next = last.map(|Cursor(Reverse(time), repo, digest)| format!("{time},{}", cursor(repo, digest)));
    let cached = |Cursor(Reverse(asked_for), repo, digest)| Cached { repo, digest, requested_at: asked_for };
    Ok((first.into_iter().map(cached).collect(), next))
}

/// Visits each cached manifest that is tagged or has no parent index.
pub(super) fn each_image(view: &View, prefix: &str, visit: &mut dyn FnMut(Cached)) -> Result<(), StateError> {
    let mut after: Option<(RepoName, Digest)> = None;
    loop {
        let found = view.cached(prefix, after.as_ref().map(|(repo, digest)| (repo, digest)), BATCH_SIZE)?;
        after = found.get(BATCH_SIZE - 1).map(|last| (last.repo.clone(), last.digest));
        for one in found {
            if view.tag_count(&one.repo, &one.digest)? > 0 || view.parents(&one.repo, &one.digest)?.is_empty()
            {
                visit(one);
            }
        }
        if after.is_none() {
            return Ok(());
        }
    }
}
