//! Finds the subjects of the signatures and other attachments in a layout.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::image::attachment::Subject;
use trow_raft_types::{RepoName, Tag};

use super::{Entry, EntryName, Layout};

impl Layout {
    /// Returns an entry's subject, based on its tag or, if it has none, the `subject` in its manifest.
    pub fn subject(&self, tag: Option<&Tag>, entry: &Entry) -> Option<Subject> {
        match tag {
            Some(tag) => Subject::of_tag(tag, &entry.file().digest),
            None => {
                self.manifest(entry.file(), Some(&entry.media_type)).ok()?.subject.as_ref().map(Subject::of)
            }
        }
    }

    /// Returns the positions of the `entries` that are stored apart from their subject, as with `COSIGN_REPOSITORY`,
    /// grouped by subject. An attachment whose own repository has the subject belongs to that copy, and is excluded.
    pub fn detached_attachments(&self, entries: &[(EntryName, Entry)]) -> BTreeMap<Subject, Vec<usize>> {
        let mut by_repo: BTreeMap<&RepoName, Vec<_>> = BTreeMap::new();
        for (at, (EntryName { repo, tag }, entry)) in entries.iter().enumerate() {
            if let Some(repo) = repo.as_ref().filter(|repo| !repo.is_cached()) {
                by_repo.entry(repo).or_default().push((at, tag.as_ref(), entry));
            }
        }
        let mut detached: BTreeMap<Subject, Vec<usize>> = BTreeMap::new();
        for entries in by_repo.values() {
            let mut stored = None;
            for (at, tag, entry) in entries.iter().filter(|(.., entry)| !entry.has_own_subject()) {
                let Some(subject) = self.subject(*tag, entry) else { continue };
                let read = || self.manifests_of(entries.iter().map(|(.., entry)| *entry));
                if !stored.get_or_insert_with(read).contains(&subject) {
                    detached.entry(subject).or_default().push(*at);
                }
            }
        }
        detached
    }

    /// Returns the manifests of `entries` and their child manifests. Unreadable indexes are not followed.
    fn manifests_of<'e>(&self, entries: impl Iterator<Item = &'e Entry>) -> BTreeSet<Subject> {
        let mut unread: Vec<_> =
            entries.map(|entry| (entry.file(), Some(entry.media_type.as_str()))).collect();
        let mut found = BTreeSet::new();
        while let Some((file, media_type)) = unread.pop() {
            if found.insert(Subject::of(&file.digest))
                && let Ok(manifest) = self.manifest(file, media_type)
            {
                unread.extend(manifest.children.into_iter().map(|child| (child, None)));
            }
        }
        found
    }
}
