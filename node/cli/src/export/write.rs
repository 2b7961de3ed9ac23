//! Writes the layout: the manifests, the blobs that the destination lacks, and finally the index.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use trow_api_spec::image::attachment::Subject;
use trow_layout::{BlobList, Entry, Layout, LayoutWriter};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::download::Download;
use super::earlier;
use super::selection::Selection;
use crate::client::registry::Registry;
use crate::failure::Failure;
use crate::transfer::contents::{Contents, Repositories};
use crate::transfer::report::Amount;
use crate::transfer::{concurrently, progress};

/// The totals of this run.
#[derive(Serialize)]
pub struct Summary {
    copied: Amount,
    left_out: Amount,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The export is complete. Copied {}, excluded {}.", self.copied, self.left_out)
    }
}

/// Writes the contents in `found`, and finishes the layout.
pub async fn layout(
    registry: &Registry,
    writer: LayoutWriter,
    files: &Layout,
    selection: &Selection,
    found: &Repositories,
    without: &BlobList,
) -> Result<Summary, Failure> {
    let (mut manifests, mut blobs) = (BTreeMap::new(), BTreeMap::new());
    for (repo, contents) in found {
        manifests.extend(contents.manifests.values().map(|manifest| (manifest.file, repo)));
        blobs.extend(contents.blobs.iter().map(|blob| (*blob, repo)));
    }
    // An existing file is transferred with the layout anyway, so it must be verified.
    let (left_out, blobs): (BTreeMap<_, _>, _) = blobs
        .into_iter()
        .partition(|(blob, _)| without.0.contains_key(&blob.digest) && !writer.has_file(*blob));
    let download = Download { registry, writer: Arc::new(writer) };

    let manifests = progress::of_count("copying manifests", manifests.len()).wrap_iter(manifests.into_iter());
    concurrently(manifests, async |(file, repo)| download.manifest(repo, file).await).await?;
    let bar = progress::of_bytes("copying blobs", blobs.keys());
    let copied = concurrently(blobs, async |(blob, repo)| {
        download.blob(repo, blob, progress::of_one_file(&bar)).await
    })
    .await?;

    let earlier = download.writer.earlier_entries();
    let mut index = earlier::still_valid(registry, files, earlier, selection, found).await?;
    index.extend(found.iter().flat_map(|(repo, contents)| entries(repo, contents)));
    let list = left_out.keys().map(|blob| (blob.digest, without.0[&blob.digest].clone()));
    download.writer.finish(&index, BlobList(list.collect()))?;
    Ok(Summary {
        copied: copied.into_iter().flatten().collect(),
        left_out: left_out.keys().map(|blob| blob.size).collect(),
    })
}

/// Returns an index entry for each tag, and for each manifest that no tag or index references.
fn entries(repo: &RepoName, contents: &Contents) -> Vec<Entry> {
    let mut reached = contents.children();
    reached.extend(contents.tags.values());
    let tagged = contents.tags.iter().map(|(tag, digest)| (Some(tag), digest));
    let others =
        contents.manifests.keys().filter(|digest| !reached.contains(digest)).map(|digest| (None, digest));
    let entry = |(tag, digest): (Option<&Tag>, &Digest)| {
        let reference = tag.cloned().map_or(Reference::Digest(*digest), Reference::Tag);
        let parts: Vec<_> = contents.parts(*digest).iter().map(|part| &contents.manifests[part]).collect();
        let foreign = parts.iter().flat_map(|part| &part.foreign_layers);
        let children = parts.iter().flat_map(|part| &part.children).map(|child| child.digest);
        let is_attachment = tag.map_or(contents.manifests[digest].subject.is_some(), |tag| {
            Subject::of_tag(tag, digest).is_some()
        });
        Entry::new(repo, tag, &contents.manifests[digest])
            .with_order(contents.order.get(&reference).copied())
            .with_visibility(contents.visibility.get(digest).copied())
            .with_absent_manifests(children.filter(|child| !contents.manifests.contains_key(child)))
            .with_own_subject(is_attachment && !contents.detached.contains(&reference))
            .with_absent_layers(
                foreign.filter(|layer| !contents.blobs.contains(layer)).map(|layer| layer.digest),
            )
    };
    tagged.chain(others).map(entry).collect()
}
