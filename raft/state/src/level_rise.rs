//! When the feature level rises after an upgrade.
//!
//! The leader notes since when every member supports a higher level, and raises the level after a delay. Until
//! then the version before can come back. The note lies in the agreed state and counts in state time, so it
//! holds whoever leads. It is no secret. It is kept by [`Command::PutSealed`] because all versions in a
//! cluster know that command and apply it alike.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use prost::Message as _;
use trow_raft_types::{Command, Member, NodeId};

use crate::{StateError, View, proto};

/// The name of the note among the sealed rows.
const NAME: &str = "level-rise";

/// The feature level that introduced [`Command::PutSealed`]. Below it the level rises at once.
pub(crate) const NOTED_FROM: u32 = 3;

/// Since when every member supports a higher feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The highest level that all of them support.
    pub(crate) level: u32,
    /// Since when, in milliseconds of state time.
    pub(crate) since: u64,
    /// After how many milliseconds the level rises; 0 once an administrator has ended the wait.
    pub(crate) delay: u64,
    /// The members. The delay begins anew when another one joins.
    pub(crate) members: BTreeSet<NodeId>,
}

impl Note {
    /// Whether it is about `level`, and about all of `members`.
    pub(crate) fn covers(&self, level: u32, members: &[Member]) -> bool {
        self.level == level && members.iter().all(|member| self.members.contains(&member.id))
    }

    /// When the level rises, in state time.
    pub(crate) fn ends(&self) -> u64 {
        self.since.saturating_add(self.delay)
    }

    fn encode(&self) -> Vec<u8> {
        let members = self.members.iter().map(|member| member.0).collect();
        proto::LevelRise { level: self.level, since: self.since, delay: self.delay, members }.encode_to_vec()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Note> {
        let note = proto::LevelRise::decode(bytes).ok()?;
        let members = note.members.into_iter().map(NodeId).collect();
        Some(Note { level: note.level, since: note.since, delay: note.delay, members })
    }
}

/// The note as the state has it.
#[derive(Clone, Debug, Default)]
pub struct Noted {
    /// None when there is none, or the level has risen since.
    pub note: Option<Note>,
    /// The log index of the row, which the next one has to name.
    base: u64,
}

impl Noted {
    /// Reads the rollback window from the metadata store.
    pub fn read(view: &View) -> Result<Noted, StateError> {
        let Some(row) = view.sealed(NAME)? else { return Ok(Noted::default()) };
        let level = view.level()?;
        // A note that cannot be read is replaced, and the delay begins anew.
        let note = Note::decode(&row.ciphertext).filter(|note| note.level > level);
        Ok(Noted { note, base: row.index })
    }

    /// Puts `note` in its place, or takes it back.
    pub fn replace(&self, note: Option<&Note>) -> Command {
        let ciphertext = note.map(Note::encode).unwrap_or_default().into();
        Command::PutSealed { name: NAME.to_owned(), base: self.base, ciphertext }
    }
}

/// What `command` says, if it writes the note or takes it back.
pub fn describe(command: &Command) -> Option<String> {
    let Command::PutSealed { name, ciphertext, .. } = command else { return None };
    if name != NAME {
        return None;
    }
    let note = Note::decode(ciphertext).filter(|note| note.level > 0);
    Some(match note {
        Some(Note { level, since, delay, .. }) => {
            let rise = LevelRise { level, left: Duration::from_millis(delay) };
            format!("record that all nodes have supported a higher feature level since {since}: {rise}")
        }
        None => "record that some nodes no longer support a higher feature level".to_owned(),
    })
}

/// The highest feature level that all of `members` support.
pub(crate) fn supported(members: &[Member]) -> u32 {
    members.iter().map(|member| member.max_level).min().unwrap_or_default()
}

/// A rise of the feature level that is to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelRise {
    /// The level to which it rises.
    pub level: u32,
    /// In how long, in state time. That stands still without a leader, and lags by a minute at most.
    pub left: Duration,
}

impl LevelRise {
    /// The next rise, if every member supports a higher level and the delay is not over.
    ///
    /// # Errors
    /// The state failed.
    pub fn next(view: &View) -> Result<Option<LevelRise>, StateError> {
        let members = view.members()?;
        let level = supported(&members);
        let note = Noted::read(view)?.note.filter(|note| note.covers(level, &members));
        let Some(note) = note else { return Ok(None) };
        let left = Duration::from_millis(note.ends().saturating_sub(view.time()?));
        Ok(Some(LevelRise { level, left }))
    }

    /// The command after which the leader raises the level at once, and the level to which it does. None if no
    /// higher one is supported by every member.
    ///
    /// # Errors
    /// The state failed.
    pub fn finish(view: &View) -> Result<Option<(u32, Command)>, StateError> {
        let members = view.members()?;
        let level = supported(&members);
        if level <= view.level()? {
            return Ok(None);
        }
        let note = Note {
            level,
            since: view.time()?,
            delay: 0,
            members: members.iter().map(|member| member.id).collect(),
        };
        Ok(Some((level, Noted::read(view)?.replace(Some(&note)))))
    }
}

impl fmt::Display for LevelRise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.left.as_secs() / 60;
        write!(f, "it rises to {} in ", self.level)?;
        match (minutes / 60, minutes % 60) {
            (0, 0) => write!(f, "less than a minute")?,
            (0, minutes) => write!(f, "{minutes} min")?,
            (hours, minutes) => write!(f, "{hours} h {minutes} min")?,
        }
        write!(f, ", or immediately with `trow cluster upgrade --finish`")
    }
}
