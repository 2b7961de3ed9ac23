//! The record of which repositories have ever had credentials.
//!
//! Content fetched with credentials is private, unless `public = true` is set. It remains private after the
//! credentials are removed. The history is therefore persisted in a file, and a new node learns it from the
//! others. Until a node has the complete history, it treats everything as private. A backup has a copy in
//! the metadata, which the nodes of a restored cluster add to theirs.

pub mod record;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::wire::KnownCredentials;
use trow_raft_state::{StateError, View};
use trow_raft_types::NodeId;
use trow_tls::watch;

use super::credentials::pattern::{RegistryPattern, WILDCARDS};

/// The file's name in the data directory.
const FILE: &str = "upstream-logins.json";
/// The maximum number of patterns. Once it is reached, everything counts as private.
const PATTERNS_MAX: usize = 2000;

/// This node's copy of the credential history.
#[derive(Default)]
pub struct CredentialHistory {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    dir: Option<PathBuf>,
    /// Registries and registry paths, with or without wildcards.
    patterns: BTreeSet<String>,
    /// Why the history may be incomplete.
    gap: Option<Gap>,
}

/// Why the history is not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gap {
    /// This node is new and has not yet learned the history from the others.
    New,
    /// The history file is unreadable.
    File,
    /// This node has no metadata yet, which may come from a backup.
    Metadata,
}

impl CredentialHistory {
    /// Loads the history file in `dir`, and persists later changes to it. If there is no file, the node is new
    /// and learns the history through [`merge`](Self::merge).
    pub fn persist_in(&self, dir: &Path) {
        let mut inner = self.inner.lock();
        let path = dir.join(FILE);
        let file = path.exists().then(|| {
            watch::read(&path).and_then(|bytes| {
                serde_json::from_slice::<BTreeSet<String>>(&bytes).map_err(|error| error.to_string())
            })
        });
        inner.dir = Some(dir.to_owned());
        match file {
            Some(Ok(patterns)) => {
                inner.patterns.extend(patterns);
                inner.write();
            }
            Some(Err(why)) => {
                tracing::error!(path = %path.display(), why, "failed to read the list of private upstreams, denying anonymous pulls from the cache");
                inner.gap = Some(Gap::File);
            }
            None => inner.gap = Some(Gap::New),
        }
    }

    /// Adds the patterns that currently have credentials.
    pub(super) fn add(&self, patterns: impl Iterator<Item = String>) {
        self.inner.lock().add(patterns);
    }

    /// Adds the patterns in the metadata. Until this node is a member, the history is incomplete.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn add_recorded(&self, view: &View, me: NodeId) -> Result<(), StateError> {
        let (is_member, patterns) = (view.member(me)?.is_some(), record::patterns(view)?);
        let mut inner = self.inner.lock();
        inner.add(patterns.into_iter());
        match (inner.gap, is_member) {
            (None, false) => inner.gap = Some(Gap::Metadata),
            (Some(Gap::Metadata), true) => {
                inner.gap = None;
                inner.write();
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns this node's history, for sending to a peer.
    pub fn known(&self) -> KnownCredentials {
        let inner = self.inner.lock();
        KnownCredentials { is_known: inner.gap.is_none(), places: inner.patterns.clone() }
    }

    /// Merges the histories of other members. `all_answered` indicates that every member responded.
    ///
    /// One member with the complete history is enough. If none has it, all have responded, and this node is
    /// new, then there is no earlier history.
    pub fn merge(&self, answers: Vec<KnownCredentials>, all_answered: bool) {
        let mut inner = self.inner.lock();
        let is_known = answers.iter().any(|answer| answer.is_known);
        let is_new = inner.gap == Some(Gap::New);
        inner.add(answers.into_iter().flat_map(|answer| answer.places));
        if inner.gap.is_some() && (is_known || is_new && all_answered) {
            inner.gap = None;
            inner.write();
        }
    }

    /// Returns whether this node has the complete history.
    pub fn is_complete(&self) -> bool {
        self.inner.lock().gap.is_none()
    }

    /// Returns whether any repository had, or may have had, credentials.
    pub(super) fn has_any(&self) -> bool {
        let inner = self.inner.lock();
        inner.gap.is_some() || !inner.patterns.is_empty()
    }

    /// Returns whether the repository had, or may have had, credentials.
    pub(super) fn covers(&self, name: &UpstreamName) -> bool {
        let inner = self.inner.lock();
        if inner.gap.is_some() || inner.patterns.len() >= PATTERNS_MAX {
            return true;
        }
        // The repository itself, then each path above it, then its registry.
        let mut path = format!("{}/{}", name.host(), name.repo());
        loop {
            if inner.patterns.contains(&path) {
                return true;
            }
            match path.rfind('/') {
                Some(end) => path.truncate(end),
                None => break,
            }
        }
        let wild = inner.patterns.iter().filter(|pattern| pattern.contains(WILDCARDS));
        wild.filter_map(|pattern| RegistryPattern::parse(pattern)).any(|pattern| pattern.covers(name))
    }
}

impl Inner {
    fn add(&mut self, patterns: impl Iterator<Item = String>) {
        let before = self.patterns.len();
        for pattern in patterns {
            if self.patterns.len() < PATTERNS_MAX {
                self.patterns.insert(pattern);
            }
        }
        if self.patterns.len() > before {
            self.write();
        }
    }

    fn write(&self) {
        // The file marks the history as complete, so it is not written before that.
        let Some(dir) = self.dir.as_ref().filter(|_| self.gap.is_none()) else { return };
        let text = serde_json::to_vec(&self.patterns).unwrap_or_default();
        if let Err(error) = trow_raft_disk::atomic_file::write(dir, FILE, &text) {
            tracing::error!(dir = %dir.display(), cause = %error, "failed to save the list of private upstreams");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(host: &str, repo: &str) -> UpstreamName {
        UpstreamName::new(host.parse().unwrap(), &repo.parse().unwrap()).unwrap()
    }

    #[test]
    fn a_place_covers_what_is_below_it_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let logins = CredentialHistory::default();
        logins.add(["a.example".to_owned()].into_iter());
        logins.persist_in(dir.path());
        logins.merge(Vec::new(), true);
        logins.add(["b.example:5000/team".to_owned(), "*.wild.example/team".to_owned()].into_iter());
        let again = CredentialHistory::default();
        again.persist_in(dir.path());
        for logins in [logins, again] {
            assert!(logins.covers(&name("a.example", "x")) && logins.covers(&name("a.example", "x/y/z")));
            assert!(logins.covers(&name("b.example:5000", "team/app")));
            assert!(logins.covers(&name("b.example:5000", "team")));
            assert!(!logins.covers(&name("b.example:5000", "teams/app")));
            assert!(logins.covers(&name("r.wild.example", "team/app")));
            assert!(
                !logins.covers(&name("r.wild.example", "app"))
                    && !logins.covers(&name("wild.example", "team"))
            );
            assert!(
                !logins.covers(&name("b.example", "team/app")) && !logins.covers(&name("c.example", "x"))
            );
        }
    }

    fn said(is_known: bool, places: &[&str]) -> KnownCredentials {
        KnownCredentials { is_known, places: places.iter().map(|place| (*place).to_owned()).collect() }
    }

    #[test]
    fn a_new_node_takes_all_for_private_until_it_heard_from_one_that_knows_or_from_all() {
        let (public, private) = (name("a.example", "x"), name("b.example", "x"));
        let new = || {
            let (logins, dir) = (CredentialHistory::default(), tempfile::tempdir().unwrap());
            logins.persist_in(dir.path());
            assert!(logins.covers(&public) && logins.has_any() && !logins.is_complete());
            (logins, dir)
        };
        let (logins, dir) = new();
        logins.merge(vec![said(false, &["b.example"])], false);
        assert!(logins.covers(&public) && !logins.known().is_known, "somebody else may know more");
        // A crash now leaves it as new as it was.
        let again = CredentialHistory::default();
        again.persist_in(dir.path());
        assert!(again.covers(&public));
        logins.merge(vec![said(true, &[]), said(false, &[])], false);
        for logins in [&logins, &CredentialHistory::default()] {
            logins.persist_in(dir.path());
            assert!(!logins.covers(&public) && logins.covers(&private) && logins.is_complete());
            assert_eq!(logins.known(), said(true, &["b.example"]));
        }
        let (logins, dir) = new();
        logins.merge(vec![said(false, &[])], true);
        assert!(!logins.covers(&public) && !logins.has_any() && logins.is_complete());
        let again = CredentialHistory::default();
        again.persist_in(dir.path());
        assert!(again.is_complete() && !again.has_any(), "that there were none is known after a restart");
    }

    #[test]
    fn who_lost_its_file_needs_one_that_knows_and_too_many_places_are_all() {
        let (dir, public) = (tempfile::tempdir().unwrap(), name("a.example", "x"));
        std::fs::write(dir.path().join(FILE), "[\"b.exam").unwrap();
        let logins = CredentialHistory::default();
        logins.persist_in(dir.path());
        logins.merge(vec![said(false, &[])], true);
        assert!(logins.covers(&public), "nobody knows what was in it");
        logins.merge(vec![said(true, &["b.example"])], false);
        assert!(!logins.covers(&public) && logins.covers(&name("b.example", "x")));
        logins.add((0..PATTERNS_MAX).map(|n| format!("c{n}.example")));
        assert!(logins.covers(&public) && logins.known().places.len() == PATTERNS_MAX);
    }
}
