//! Copies images from saved metadata and blob files into an OCI image layout. Every call blocks.

pub mod omitted;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_spec::image::attachment::Subject;
use trow_api_spec::image::imported;
use trow_layout::{Blob, BlobList, Entry, LayoutError, LayoutWriter, Manifest};
use trow_raft_disk::atomic_file;
use trow_raft_state::{Page, View};
use trow_raft_types::{Digest, RepoName, Tag, Visibility};

/// The file that marks a layout as salvaged. Another run may replace the index of such a layout.
pub const MARKER: &str = "trow-salvaged";

/// The result of a salvage.
#[derive(Debug, Default, Serialize)]
pub struct Salvaged {
    /// The images that were copied completely.
    pub images: Vec<String>,
    /// The images omitted from the index, because a part is missing or corrupt.
    pub incomplete: Vec<String>,
    /// See [`write_policies`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<&'static str, PathBuf>,
    /// See [`write_trust_roots`].
    pub trust_roots: BTreeMap<String, PathBuf>,
    /// The state that is not carried over.
    pub not_salvaged: Vec<omitted::Omitted>,
}

/// Writes the trust roots imported after the log index `after` to `dir`. Returns each file, keyed by the root's name.
///
/// # Errors
/// The metadata cannot be read, or a file cannot be written.
pub fn write_trust_roots(view: &View, after: u64, dir: &Path) -> anyhow::Result<BTreeMap<String, PathBuf>> {
    let (mut roots, mut written) = (Vec::new(), BTreeMap::new());
    StoredRoot::scan(view, |name, root| {
        roots.extend(
            (root.value.is_imported && root.revision > after).then(|| (name.to_owned(), root.value.json)),
        );
    })?;
    for (number, (name, json)) in (1..).zip(roots) {
        let file = format!("trow-trust-root-{number}.json");
        atomic_file::write(dir, &file, json.as_bytes())
            .with_context(|| format!("write {file} in {}", dir.display()))?;
        written.insert(name, dir.join(file));
    }
    Ok(written)
}

/// Writes the policies set after the log index `after` to `dir`. Returns each file, keyed by the CLI command
/// that sets it.
///
/// # Errors
/// The metadata cannot be read, or a file cannot be written.
pub fn write_policies(
    view: &View,
    after: u64,
    dir: &Path,
) -> anyhow::Result<BTreeMap<&'static str, PathBuf>> {
    let mut written = BTreeMap::new();
    for (command, row) in [
        ("access", view.access()?),
        ("policy", view.policy()?),
        ("retention", view.retention()?),
        ("replication", view.replication()?),
    ] {
        let Some(row) = row.filter(|row| row.revision > after && !row.document.is_empty()) else { continue };
        let name = format!("trow-{command}.yaml");
        atomic_file::write(dir, &name, &row.document)
            .with_context(|| format!("write {name} in {}", dir.display()))?;
        written.insert(command, dir.join(name));
    }
    Ok(written)
}

/// Copies the images that were pushed or tagged after the log index `after`. `stores` are data directories or layouts.
///
/// # Errors
/// The metadata cannot be read, or the layout cannot be written.
pub fn write(view: &View, after: u64, stores: &[PathBuf], writer: &LayoutWriter) -> anyhow::Result<Salvaged> {
    let (mut salvaged, mut entries) = (Salvaged::default(), Vec::new());
    let unknown_visibility = (!view.robots()?.is_empty()).then_some(Visibility::Restricted);
    let mut copier = Copier { view, stores, writer, unknown_visibility, copied: BTreeSet::new() };
    for repo in view.repos(None, usize::MAX)? {
        let mut wanted = Vec::new();
        for row in Page::all(|from| view.tag_rows(&repo, from)) {
            let (tag, row) = row?;
            if row.revision > after {
                wanted.push((format!("{repo}:{tag}"), Some(tag), row.digest));
            }
        }
        for row in Page::all(|from| view.manifests_of(&repo, from)) {
            let (digest, row) = row?;
            if row.index > after && view.tags_of(&repo, &digest)?.is_empty() {
                wanted.push((format!("{repo}@{digest}"), None, digest));
            }
        }
        let deleted = view.deleted_in(&repo)?.iter().map(|(digest, _)| Subject::of(digest)).collect();
        for (name, tag, digest) in wanted {
            match copier.copy_image(&repo, tag.as_ref(), digest, &deleted)? {
                Some(entry) => {
                    entries.push(entry);
                    salvaged.images.push(name);
                }
                None => salvaged.incomplete.push(name),
            }
        }
    }
    writer.finish(&entries, BlobList::default())?;
    Ok(salvaged)
}

struct Copier<'a> {
    view: &'a View,
    stores: &'a [PathBuf],
    writer: &'a LayoutWriter,
    /// What an imported image of unknown visibility gets. Robot accounts make it require a login, but are not salvaged.
    unknown_visibility: Option<Visibility>,
    /// The blobs that were verified already; many images share them.
    copied: BTreeSet<Blob>,
}

impl Copier<'_> {
    /// Copies every available part of an image, and returns its index entry if it is complete.
    fn copy_image(
        &mut self,
        repo: &RepoName,
        tag: Option<&Tag>,
        root: Digest,
        deleted: &BTreeSet<Subject>,
    ) -> anyhow::Result<Option<Entry>> {
        let (mut unvisited, mut seen) = (vec![root], BTreeSet::new());
        let (mut found, mut is_complete, mut absent) = (None, true, Vec::new());
        let mut absent_platforms = Vec::new();
        while let Some(digest) = unvisited.pop() {
            let stored = self.view.manifest(repo, &digest)?.zip(self.view.body(&digest)?);
            let is_sparse = stored.as_ref().is_some_and(|(row, _)| row.marks.is_sparse);
            let intact = stored.filter(|(_, body)| Digest::of(digest.algorithm(), body) == digest);
            let parsed = intact.and_then(|(row, body)| {
                Manifest::parse(digest, Some(&row.media_type), body.clone()).ok().zip(Some(body))
            });
            let Some((manifest, body)) = parsed else {
                is_complete = false;
                continue;
            };
            self.writer.add(manifest.file, &body)?;
            for blob in &manifest.blobs {
                is_complete &= self.copy_blob(*blob)?;
            }
            for layer in &manifest.foreign_layers {
                // A layer with URLs belongs to the image if it was pushed.
                if self.view.link(repo, &layer.digest)?.is_some() {
                    is_complete &= self.copy_blob(*layer)?;
                } else if self.view.are_layers_migrated()? || !self.view.repos_of(&layer.digest)?.is_empty() {
                    absent.push(layer.digest);
                } else {
                    // Before the migration, garbage collection unlinked such layers.
                    self.copy_blob(*layer)?;
                }
            }
            for child in
                manifest.children.iter().map(|child| child.digest).filter(|child| seen.insert(*child))
            {
                match is_sparse && self.view.manifest(repo, &child)?.is_none() {
                    true => absent_platforms.push(child),
                    false => unvisited.push(child),
                }
            }
            found.get_or_insert(manifest);
        }
        let Some(manifest) = found.filter(|_| is_complete) else { return Ok(None) };
        let subject =
            tag.map_or_else(|| manifest.subject.as_ref().map(Subject::of), |tag| Subject::of_tag(tag, &root));
        let has_own_subject = match subject {
            Some(subject) => deleted.contains(&subject) || subject.is_in(self.view, repo)?,
            None => false,
        };
        let otherwise = self.unknown_visibility.filter(|_| repo.is_imported());
        Ok(Some(
            Entry::new(repo, tag, &manifest)
                .with_own_subject(has_own_subject)
                .with_absent_layers(absent)
                .with_absent_manifests(absent_platforms)
                .with_visibility(imported::visibility(self.view, repo, &root)?.or(otherwise)),
        ))
    }

    /// Copies the first intact file of `blob`. Returns whether the layout has the blob.
    fn copy_blob(&mut self, blob: Blob) -> Result<bool, LayoutError> {
        if self.copied.contains(&blob) {
            return Ok(true);
        }
        let hex = blob.digest.hex();
        let dirs = self.stores.iter().map(|store| store.join("blobs").join(blob.digest.algorithm().as_str()));
        let mut files = dirs
            .flat_map(|dir| [dir.join(&hex[..2]).join(&hex), dir.join(&hex)])
            .filter_map(|path| File::open(path).ok());
        let mut piece = vec![0; 256 << 10];
        while let Some(mut partial) = self.writer.begin(blob)? {
            let Some(mut file) = files.next() else { return Ok(false) };
            // An earlier run may have written the beginning. After a read error the digest is wrong, and the next file is tried.
            let _ = file.seek(SeekFrom::Start(partial.written()));
            while let Ok(len @ 1..) = file.read(&mut piece) {
                partial.append(&piece[..len])?;
            }
            match partial.finish() {
                Ok(()) => break,
                Err(LayoutError::Corrupt(..)) => {}
                Err(error) => return Err(error),
            }
        }
        self.copied.insert(blob);
        Ok(true)
    }
}
