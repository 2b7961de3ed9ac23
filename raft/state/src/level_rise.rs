//! The rollback window before the feature level is raised after an upgrade.
//!
//! The leader records when all members began to support a higher level, and raises the level after a delay.
//! Until then, nodes can be downgraded. The record is replicated and uses cluster time, so it survives leader
//! changes. Although it is not a secret, it is stored with [`Command::PutSealed`], because every version in a
//! cluster supports that command and applies it identically.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use prost::Message as _;
use trow_raft_types::{Command, Member, NodeId};

use crate::{StateError, View, proto};

/// The name under which the window is stored among the sealed secrets.
const NAME: &str = "level-rise";

/// The feature level that introduced [`Command::PutSealed`]. Below it, the level is raised immediately.
pub(crate) const ROLLBACK_WINDOW_LEVEL: u32 = 3;

/// The period between all members supporting a higher feature level and that level being raised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollbackWindow {
    /// The highest level that all members support.
    pub(crate) level: u32,
    /// The start of the window, in milliseconds of cluster time.
    pub(crate) since: u64,
    /// The length of the window in milliseconds, or 0 once an administrator has ended it.
    pub(crate) delay: u64,
    /// The members that the window covers. It restarts when another member joins.
    pub(crate) members: BTreeSet<NodeId>,
}

impl RollbackWindow {
    /// Returns whether the window is for `level` and covers all of `members`.
    pub(crate) fn covers(&self, level: u32, members: &[Member]) -> bool {
        self.level == level && members.iter().all(|member| self.members.contains(&member.id))
    }

    /// Returns the cluster time at which the level is raised.
    pub(crate) fn ends_at(&self) -> u64 {
        self.since.saturating_add(self.delay)
    }

    fn encode(&self) -> Vec<u8> {
        let members = self.members.iter().map(|member| member.0).collect();
        proto::LevelRise { level: self.level, since: self.since, delay: self.delay, members }.encode_to_vec()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<RollbackWindow> {
        let note = proto::LevelRise::decode(bytes).ok()?;
        let members = note.members.into_iter().map(NodeId).collect();
        Some(RollbackWindow { level: note.level, since: note.since, delay: note.delay, members })
    }
}

/// The rollback window as read from the metadata store, with its revision.
#[derive(Clone, Debug, Default)]
pub struct StoredWindow {
    /// `None` if there is no window or the level has since been raised.
    pub window: Option<RollbackWindow>,
    /// The log index of the stored row, which the next write must pass as its `base`.
    base: u64,
}

impl StoredWindow {
    /// Reads the rollback window from the metadata store.
    pub fn read(view: &View) -> Result<StoredWindow, StateError> {
        let Some(row) = view.sealed(NAME)? else { return Ok(StoredWindow::default()) };
        let level = view.level()?;
        // A window that cannot be decoded is replaced, which restarts the delay.
        let note = RollbackWindow::decode(&row.ciphertext).filter(|note| note.level > level);
        Ok(StoredWindow { window: note, base: row.index })
    }

    /// Returns the command that replaces the stored window with `note`, or clears it.
    pub fn replace(&self, note: Option<&RollbackWindow>) -> Command {
        let ciphertext = note.map(RollbackWindow::encode).unwrap_or_default().into();
        Command::PutSealed { name: NAME.to_owned(), base: self.base, ciphertext }
    }
}

/// Returns a description of `command` if it sets or clears the rollback window.
pub fn describe(command: &Command) -> Option<String> {
    let Command::PutSealed { name, ciphertext, .. } = command else { return None };
    if name != NAME {
        return None;
    }
    let note = RollbackWindow::decode(ciphertext).filter(|note| note.level > 0);
    Some(match note {
        Some(RollbackWindow { level, since, delay, .. }) => {
            let rise = LevelRise { level, remaining: Duration::from_millis(delay) };
            format!("record that all nodes have supported a higher feature level since {since}: {rise}")
        }
        None => "record that some nodes no longer support a higher feature level".to_owned(),
    })
}

/// Returns the highest feature level that all of `members` support.
pub(crate) fn supported_level(members: &[Member]) -> u32 {
    members.iter().map(|member| member.max_level).min().unwrap_or_default()
}

/// A pending increase of the feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelRise {
    /// The new feature level.
    pub level: u32,
    /// The remaining cluster time, which stops while there is no leader and lags by at most a minute.
    pub remaining: Duration,
}

impl LevelRise {
    /// Returns the pending increase, if every member supports a higher level and the window is still open.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn next(view: &View) -> Result<Option<LevelRise>, StateError> {
        let members = view.members()?;
        let level = supported_level(&members);
        let note = StoredWindow::read(view)?.window.filter(|note| note.covers(level, &members));
        let Some(note) = note else { return Ok(None) };
        let left = Duration::from_millis(note.ends_at().saturating_sub(view.time()?));
        Ok(Some(LevelRise { level, remaining: left }))
    }

    /// Returns the new level and the command that makes the leader raise it immediately. Returns `None` unless
    /// every member supports a higher level.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn finish(view: &View) -> Result<Option<(u32, Command)>, StateError> {
        let members = view.members()?;
        let level = supported_level(&members);
        if level <= view.level()? {
            return Ok(None);
        }
        let note = RollbackWindow {
            level,
            since: view.time()?,
            delay: 0,
            members: members.iter().map(|member| member.id).collect(),
        };
        Ok(Some((level, StoredWindow::read(view)?.replace(Some(&note)))))
    }
}

impl fmt::Display for LevelRise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.remaining.as_secs() / 60;
        write!(f, "it rises to {} in ", self.level)?;
        match (minutes / 60, minutes % 60) {
            (0, 0) => write!(f, "less than a minute")?,
            (0, minutes) => write!(f, "{minutes} min")?,
            (hours, minutes) => write!(f, "{hours} h {minutes} min")?,
        }
        write!(f, ", or immediately with `trow cluster upgrade --finish`")
    }
}
