//! Measures the space used by untagged manifests. CI jobs that move a tag leave these behind, and only
//! retention deletes them automatically.

use std::collections::{HashMap, HashSet};

use trow_api_admin::types::gc::UntaggedUsage;
use trow_api_spec::image;
use trow_api_spec::image::contents::RepositoryContents;
use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

use super::report::add_blob;

/// Counts untagged manifests by scanning all manifests. Blocks.
pub fn count(view: &View) -> Result<UntaggedUsage, StateError> {
    let mut untagged = UntaggedUsage::default();
    // For each blob, the number of repositories in which only untagged manifests reference it.
    let mut held: HashMap<Digest, usize> = HashMap::new();
    for repo in view.repos(None, usize::MAX)? {
        let contents = RepositoryContents::read(view, &repo)?;
        let (tagged, mut blobs) = (contents.tagged(), HashSet::new());
        let blobs_of = |digest| match view.manifest(&repo, digest)? {
            Some(row) => image::blobs(view, &repo, digest, &row),
            None => Ok(Vec::new()),
        };
        for digest in contents.manifests.keys().filter(|digest| !tagged.contains(digest)) {
            untagged.manifests += 1;
            blobs.extend(blobs_of(digest)?);
        }
        if blobs.is_empty() {
            continue;
        }
        for digest in &tagged {
            for blob in blobs_of(digest)? {
                blobs.remove(&blob);
            }
        }
        blobs.into_iter().for_each(|blob| *held.entry(blob).or_default() += 1);
    }
    for (blob, repos) in held {
        let mut used_in = 0;
        for repo in view.repos_of(&blob)? {
            used_in += usize::from(view.in_use(&repo, &blob)?);
        }
        if used_in <= repos {
            add_blob(&mut untagged.held, view, &blob)?;
        }
    }
    Ok(untagged)
}
