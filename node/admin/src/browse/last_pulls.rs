//! The times of the last pulls, from the record that retention keeps.
//!
//! A pull is recorded by digest, about once a day, and in cluster time, which stands still without a leader.

use std::collections::HashMap;

use trow_raft_state::{Page, StateError, View};
use trow_raft_types::clock;
use trow_raft_types::{Digest, RepoName};

use crate::blob::rfc3339;

/// The cluster time of the last pull from each repository.
#[derive(Default)]
pub(super) struct LastPulls {
    pub(super) repos: HashMap<RepoName, u64>,
    /// The number of rows that were read.
    pub(super) rows: usize,
}

impl LastPulls {
    pub(super) fn read(view: &View) -> Result<LastPulls, StateError> {
        let mut all = LastPulls::default();
        for row in Page::all(|from| view.pulls(from)) {
            let (Some(digest), pulled) = row? else { continue };
            all.rows += 1;
            for repo in view.repos_with_manifest(&digest)? {
                let last = all.repos.entry(repo).or_default();
                *last = pulled.time.max(*last);
            }
        }
        Ok(all)
    }
}

/// Returns the time of the last pull of any of these manifests.
pub(super) fn of_manifests(
    view: &View,
    repo: &RepoName,
    digests: impl Iterator<Item = Digest>,
) -> Result<Option<String>, StateError> {
    let mut last = None;
    for digest in digests {
        last = last.max(match repo.is_cached() {
            true => view.requested_at(repo, &digest)?,
            false => view.pulled(&digest)?.map(|pulled| pulled.time),
        });
    }
    Ok(match last {
        Some(time) => to_rfc3339(time, view.time()?),
        None => None,
    })
}

/// Converts a cluster time, given the current one.
pub(super) fn to_rfc3339(time: u64, now: u64) -> Option<String> {
    rfc3339(clock::now().saturating_sub(now.saturating_sub(time)))
}
