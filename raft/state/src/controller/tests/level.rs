//! When the feature level rises after an upgrade.

use super::*;
use crate::level_rise::RollbackWindow;

const DELAY: u64 = 24 * 3_600_000;

/// Three members at level 3 whose programs support these levels, and a leader that waits.
fn upgrading(levels: [u32; 3]) -> World {
    let mut world = world(3);
    (world.level, world.supported, world.level_delay, world.time) = (3, 4, DELAY, 1000);
    world.runs(levels);
    world
}

impl World {
    fn runs(&mut self, levels: [u32; 3]) {
        self.members.iter_mut().zip(levels).for_each(|(member, level)| member.max_level = level);
    }

    /// What the leader does about the level, done: the note is in the state.
    fn noted(&mut self) -> Option<RollbackWindow> {
        let command = self.next()?.command?;
        let Command::PutSealed { ciphertext, .. } = &command else { panic!("{command:?}") };
        self.noted.window = RollbackWindow::decode(ciphertext).filter(|note| note.level > self.level);
        self.noted.window.clone()
    }

    fn rises(&self) -> bool {
        matches!(self.next(), Some(Step { command: Some(Command::SetLevel { level: 4, kept: None }), .. }))
    }

    /// Whether the leader has nothing to do about the level: the planner comes next.
    fn waits(&self) -> bool {
        matches!(self.next(), None | Some(Step { command: Some(Command::SetPartitions { .. }), .. }))
    }
}

#[test]
fn the_level_rises_when_the_delay_since_the_last_upgrade_is_over() {
    let mut world = upgrading([4, 4, 3]);
    assert!(world.waits(), "one is not upgraded");
    world.runs([4, 4, 4]);
    let note = world.noted().unwrap();
    assert_eq!((note.level, note.since, note.delay), (4, 1000, DELAY));
    // Whoever leads now sees the same note.
    world.time = 999 + DELAY;
    assert!(world.waits());
    world.time = 1000 + DELAY;
    assert!(world.rises());
}

#[test]
fn a_member_that_goes_back_or_joins_begins_the_delay_anew() {
    let mut world = upgrading([4, 4, 4]);
    world.noted().unwrap();
    world.time = 5000;
    world.runs([4, 3, 4]);
    assert_eq!(world.noted(), None);
    assert!(world.waits());
    world.runs([4, 4, 4]);
    assert_eq!(world.noted().unwrap().since, 5000);

    world.time = 9000;
    world.add(7, MemberState::Active, 0);
    world.voters.insert(NodeId(7));
    world.members[3].max_level = 4;
    assert_eq!(world.noted().unwrap().since, 9000);
    world.members.pop();
    assert!(!matches!(world.next(), Some(Step { command: Some(Command::PutSealed { .. }), .. })), "one left");
}

#[test]
fn another_setting_of_the_next_leader_counts_from_the_same_moment() {
    let mut world = upgrading([4, 4, 4]);
    world.noted().unwrap();
    (world.time, world.level_delay) = (50_000, 60_000);
    let note = world.noted().unwrap();
    assert_eq!((note.since, note.delay), (1000, 60_000));
    world.level_delay = 0;
    assert!(world.rises());
}

#[test]
fn an_administrator_ends_the_wait() {
    let mut world = upgrading([4, 4, 4]);
    let note = world.noted().unwrap();
    world.noted.window = Some(RollbackWindow { delay: 0, ..note });
    assert!(world.rises());
    // Unless it was about another version, or about other members.
    world.noted.window = Some(RollbackWindow { delay: 0, level: 5, ..world.noted.window.clone().unwrap() });
    assert_eq!(world.noted().unwrap().delay, DELAY);
}

#[test]
fn where_no_note_can_be_kept_the_level_rises_at_once() {
    let mut world = upgrading([4, 4, 4]);
    world.level = 2;
    assert!(world.rises());
}
