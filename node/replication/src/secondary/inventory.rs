//! The tags and manifests of a site.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use parking_lot::Mutex;
use trow_api_admin::types::secondary::InventoryEntry;
use trow_api_oci::registry::blob::visible_size;
use trow_raft_state::{Page, Position, Stamp, StateError, View};
use trow_raft_types::{
    Algorithm, ClusterId, Digest, Hasher, PushOrder, Reference, RepoKind, RepoName, SourceOrder,
};

/// The order of every copy whose own is unknown. Those rank by their arrival, which differs at the secondary, so they
/// must all tie there.
const UNORDERED: SourceOrder = SourceOrder { id: ClusterId(0), position: 1 };

/// The tags and manifests of one repository.
#[derive(Default)]
pub(super) struct Inventory {
    entries: BTreeMap<Reference, Entry>,
    /// The referrers of each subject.
    referrers: HashMap<Digest, Vec<Digest>>,
    /// The stored foreign layers of each manifest that has some.
    foreign_layers: HashMap<Digest, Vec<Digest>>,
}

/// A tag or a manifest.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) digest: Digest,
    pub(super) order: SourceOrder,
    pub(super) is_referrer: bool,
}

impl FromIterator<InventoryEntry> for Inventory {
    fn from_iter<I: IntoIterator<Item = InventoryEntry>>(entries: I) -> Inventory {
        let mut inventory = Inventory::default();
        for entry in entries {
            let InventoryEntry { digest, subject, origin: id, position, .. } = entry;
            let order = SourceOrder { id, position };
            inventory
                .entries
                .insert(reference(&entry), Entry { digest, order, is_referrer: subject.is_some() });
            if let Some(subject) = subject {
                inventory.referrers.entry(subject).or_default().push(digest);
            }
            if !entry.foreign_layers.is_empty() {
                inventory.foreign_layers.insert(digest, entry.foreign_layers);
            }
        }
        inventory
    }
}

impl Inventory {
    /// Reads this site's inventory of a repository.
    pub(super) fn read(view: &View, repo: &RepoName) -> Result<Inventory, StateError> {
        entries(view, repo, None)?.collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Reference, Entry)> {
        self.entries.iter().map(|(reference, entry)| (reference, *entry))
    }

    pub(super) fn get(&self, reference: &Reference) -> Option<Entry> {
        self.entries.get(reference).copied()
    }

    pub(super) fn digest(&self, reference: &Reference) -> Option<Digest> {
        self.get(reference).map(|entry| entry.digest)
    }

    pub(super) fn has(&self, reference: &Reference) -> bool {
        self.entries.contains_key(reference)
    }

    pub(super) fn referrers(&self, subject: &Digest) -> &[Digest] {
        self.referrers.get(subject).map_or(&[], Vec::as_slice)
    }

    pub(super) fn foreign_layers(&self, manifest: &Digest) -> &[Digest] {
        self.foreign_layers.get(manifest).map_or(&[], Vec::as_slice)
    }

    /// Returns whether this inventory has a reference with everything that `other` has of it.
    pub(super) fn matches(&self, other: &Inventory, reference: &Reference) -> bool {
        let has_layers = |digest: &Digest| {
            other.foreign_layers(digest).iter().all(|layer| self.foreign_layers(digest).contains(layer))
        };
        self.get(reference).zip(other.get(reference)).is_some_and(|(own, theirs)| {
            (own.digest, own.order) == (theirs.digest, theirs.order) && has_layers(&own.digest)
        })
    }
}

pub(super) fn reference(entry: &InventoryEntry) -> Reference {
    entry.tag.clone().map_or(Reference::Digest(entry.digest), Reference::Tag)
}

/// Returns the entries of a repository that follow `after`. The tags come first, so that a list whose pages are read
/// at different times has the manifest of each tag.
pub(super) fn entries(
    view: &View,
    repo: &RepoName,
    after: Option<&Reference>,
) -> Result<impl Iterator<Item = Result<InventoryEntry, StateError>>, StateError> {
    Ok(rows(view, repo, after)?.map(move |entry| {
        let entry = entry?;
        Ok(InventoryEntry { foreign_layers: stored(view, repo, &entry.foreign_layers)?, ..entry })
    }))
}

fn stored(view: &View, repo: &RepoName, layers: &[Digest]) -> Result<Vec<Digest>, StateError> {
    let stored =
        |layer: &Digest| visible_size(view, repo, layer).map(|size| size.map(|_| *layer)).transpose();
    layers.iter().filter_map(stored).collect()
}

/// Like [`entries`], but includes the foreign layers that are not stored.
fn rows(
    view: &View,
    repo: &RepoName,
    after: Option<&Reference>,
) -> Result<impl Iterator<Item = Result<InventoryEntry, StateError>>, StateError> {
    let (tags_from, manifests_from) = match after {
        None => (Some(Position::default()), Position::default()),
        Some(tag @ Reference::Tag(_)) => (Some(Position::after(tag)), Position::default()),
        Some(digest @ Reference::Digest(_)) => (None, Position::after(digest)),
    };
    let cluster = view.cluster()?.ok_or(StateError::Row { table: "meta" })?;
    let entry = move |tag, digest, subject, order: PushOrder| {
        let SourceOrder { id: origin, position } = match order.source {
            None => SourceOrder { id: cluster, position: order.index },
            Some(source) if source.is_known() => source,
            Some(_) => UNORDERED,
        };
        InventoryEntry { tag, digest, subject, foreign_layers: Vec::new(), origin, position }
    };
    let tags = Page::all_from(tags_from, move |from| view.tag_rows(repo, from))
        .map(move |row| row.map(|(tag, row)| entry(Some(tag), row.digest, None, row.push_order())));
    let manifests =
        Page::all_from(Some(manifests_from), move |from| view.manifests_of(repo, from)).map(move |row| {
            row.map(|(digest, row)| {
                let entry = entry(None, digest, row.subject, row.push_order());
                InventoryEntry { foreign_layers: row.foreign_layers, ..entry }
            })
        });
    Ok(tags.chain(manifests))
}

/// Remembers the hash of each repository until that changes, so that an idle pass reads no manifest.
#[derive(Default)]
pub(crate) struct Hashes(Mutex<HashMap<RepoName, (Stamp, Summary)>>);

/// What stays the same until a tag or a manifest of a repository changes.
#[derive(Clone)]
struct Summary {
    hash: Option<Digest>,
    /// These may be pushed after their manifests.
    foreign_layers: Vec<Digest>,
}

impl Hashes {
    /// Returns the local repositories with manifests that follow `after`, each with its hash.
    pub(super) fn after<'a>(
        &'a self,
        view: &'a View,
        mut after: Option<RepoName>,
    ) -> impl Iterator<Item = Result<(RepoName, Digest), StateError>> {
        if after.is_none() {
            self.0.lock().retain(|_, (stamp, _)| stamp.is_valid());
        }
        let mut next = move || {
            while let Some(repo) = view.next_repo("", after.as_ref().map(RepoName::as_str))? {
                after = Some(repo.clone());
                if repo.kind() == RepoKind::Local
                    && let Some(hash) = self.of(view, &repo)?
                {
                    return Ok(Some((repo, hash)));
                }
            }
            Ok(None)
        };
        std::iter::from_fn(move || next().transpose())
    }

    /// The sites may run different versions, so the format of the hashed text must not change.
    fn of(&self, view: &View, repo: &RepoName) -> Result<Option<Digest>, StateError> {
        let Summary { hash, foreign_layers } = self.summary(view, repo)?;
        let layers = stored(view, repo, &foreign_layers)?;
        let add = |hash, layer| Digest::sha256(format!("{hash} {layer}").as_bytes());
        Ok(hash.map(|hash| layers.into_iter().fold(hash, add)))
    }

    fn summary(&self, view: &View, repo: &RepoName) -> Result<Summary, StateError> {
        if let Some((_, summary)) = self.0.lock().get(repo).filter(|(stamp, _)| stamp.is_valid()) {
            return Ok(summary.clone());
        }
        let (stamp, mut hasher, mut layers) = (view.stamp_of_repo(repo)?, None, BTreeSet::new());
        for entry in rows(view, repo, None)? {
            let InventoryEntry { tag, digest, origin, position, foreign_layers, .. } = entry?;
            let line =
                format!("{} {digest} {origin} {position}\n", tag.as_ref().map_or("", |tag| tag.as_str()));
            hasher.get_or_insert_with(|| Hasher::new(Algorithm::Sha256)).update(line.as_bytes());
            layers.extend(foreign_layers);
        }
        let summary = Summary { hash: hasher.map(Hasher::finish), foreign_layers: Vec::from_iter(layers) };
        self.0.lock().insert(repo.clone(), (stamp, summary.clone()));
        Ok(summary)
    }
}
