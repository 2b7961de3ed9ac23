//! The write-ahead file of the log: power cuts, torn writes and damage.

use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, RaftLogStorage};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::disk::Disk;
use super::*;
use crate::log_store::Loss;
use crate::log_store::frame::PAGE;

/// A disk after a power cut. The entries 0 to 2 are in the pages 1 to 3 of its write-ahead file, and nowhere else.
async fn with_three_records(planted: Planted) -> Disk {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(planted).unwrap()).await;
    let before = disk.database.syncs();
    for index in 0..3 {
        append(&mut log, [entry(1, index, 100)]).await;
    }
    assert_eq!(disk.database.syncs(), before, "a small append writes the database");
    disk.after_power_cut()
}

async fn entries_on(disk: &Disk) -> Vec<Entry> {
    disk.open(Planted::NONE).unwrap().try_get_log_entries(..).await.unwrap()
}

fn refusal_of(disk: &Disk) -> String {
    let why = disk.open(Planted::NONE).err().expect("it is opened").to_string();
    assert!(why.contains("log.wal"), "{why}");
    why
}

#[tokio::test]
async fn small_appends_survive_a_power_cut_and_another_after_the_start() {
    let disk = with_three_records(Planted::NONE).await;
    let _started = disk.open(Planted::NONE).unwrap();
    assert_eq!(entries_on(&disk.after_power_cut()).await, [0, 1, 2].map(|index| entry(1, index, 100)));
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn an_fsync_left_out_of_the_write_ahead_file_is_caught() {
    let disk = with_three_records(Planted::new(trow_raft_types::Variant::SkipFsyncLogAppend)).await;
    assert_eq!(entries_on(&disk).await, []);
}

#[tokio::test]
async fn an_unreadable_last_record_is_left_out_and_remembered_until_the_loss_is_cleared() {
    let disk = with_three_records(Planted::NONE).await;
    assert_eq!(disk.after_power_cut().open(Planted::NONE).unwrap().loss_at_start(), None);
    disk.wal.change(|bytes| bytes[3 * PAGE + 64..].fill(0));
    assert_eq!(entries_on(&disk).await, [0, 1].map(|index| entry(1, index, 100)));
    let log = disk.open(Planted::NONE).unwrap();
    assert_eq!(log.loss_at_start(), Some(Loss::Entries), "a second start has forgotten it");
    log.clear_loss().await.unwrap();
    assert_eq!(disk.after_power_cut().open(Planted::NONE).unwrap().loss_at_start(), None);
}

#[tokio::test]
async fn a_last_record_that_vanished_without_a_trace_is_detected_by_the_end_marker() {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    append(&mut log, [entry(1, 0, 100)]).await;
    disk.wal.change(|bytes| bytes[PAGE..2 * PAGE].fill(0));
    assert_eq!(disk.after_power_cut().open(Planted::NONE).unwrap().loss_at_start(), Some(Loss::Entries));
}

#[tokio::test]
async fn a_flipped_bit_in_any_record_or_the_first_page_loses_nothing() {
    let (disk, mut random) = (with_three_records(Planted::NONE).await, StdRng::seed_from_u64(1));
    for (page, byte) in (0..4).flat_map(|page| [7, 11, 19, 25, 90].map(|byte| (page, byte))) {
        let flipped = disk.after_power_cut();
        flipped.wal.change(|bytes| bytes[page * PAGE + byte] ^= 1 << random.random_range(0..8));
        let mut log = flipped.open(Planted::NONE).unwrap();
        let found = (log.try_get_log_entries(..).await.unwrap().len(), log.loss_at_start());
        assert_eq!(found, (3, None), "byte {byte} of page {page}");
    }
}

#[tokio::test]
async fn a_database_that_lost_its_last_commit_is_rejected_even_without_a_later_record() {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    let database = disk.after_power_cut().database;
    append(&mut log, [entry(1, 0, 100_000)]).await;
    // The process is killed, and the kernel writes what it has cached.
    disk.wal.change(|_| ());
    assert!(refusal_of(&Disk { database, ..disk.after_power_cut() }).contains("older"));
}

#[tokio::test]
async fn a_page_that_changes_under_an_open_log_is_detected() {
    let disk = Disk::default();
    let mut log = disk.open(Planted::NONE).unwrap();
    append(&mut log, (0..20).map(|index| entry(1, index, 1000))).await;
    log.purge(log_id(1, 5)).await.unwrap();
    log.verify().unwrap();
    disk.database.change(|bytes| {
        let at = bytes.windows(1000).rposition(|window| window == [b'x'; 1000]).unwrap();
        bytes[at] ^= 1;
    });
    assert!(log.verify().unwrap_err().to_string().contains("log.redb is corrupt"));
}

#[tokio::test]
async fn damage_to_a_record_before_the_last_is_refused() {
    let disk = with_three_records(Planted::NONE).await;
    let end = disk.wal.change(|bytes| bytes[..3 * PAGE].iter().rposition(|byte| *byte != 0).unwrap());
    for at in (2 * PAGE..=end).step_by(3) {
        let damaged = disk.after_power_cut();
        damaged.wal.change(|bytes| bytes[at] ^= 0x11);
        assert!(refusal_of(&damaged).contains("in the middle"), "at {at}");
    }
}

#[tokio::test]
async fn after_a_crash_the_log_is_refused_without_its_own_write_ahead_file() {
    let disk = with_three_records(Planted::NONE).await;
    let own = disk.wal.change(|bytes| bytes.clone());
    let of_another = with_three_records(Planted::NONE).await.wal.change(|bytes| bytes.clone());
    for other in [Vec::new(), own[..2 * PAGE].to_vec(), vec![0; own.len()], of_another] {
        let damaged = disk.after_power_cut();
        damaged.wal.change(|bytes| *bytes = other);
        assert!(refusal_of(&damaged).contains("missing"));
    }
}

/// redb goes back by one commit without a word if the last one is damaged.
#[tokio::test]
async fn a_database_that_fell_behind_the_write_ahead_file_is_refused() {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    let database = disk.after_power_cut().database;
    log.save_vote(&vote(1)).await.unwrap();
    append(&mut log, [entry(1, 0, 100)]).await;
    assert!(refusal_of(&Disk { database, ..disk.after_power_cut() }).contains("older"));
}

#[tokio::test]
async fn a_log_that_was_closed_needs_no_write_ahead_file() {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    append(&mut log, [entry(1, 0, 100)]).await;
    log.close();
    let left = Disk { database: disk.after_power_cut().database, ..Disk::default() };
    assert_eq!(entries_on(&left).await, [entry(1, 0, 100)]);
}

#[tokio::test]
async fn a_log_goes_on_without_a_write_ahead_file_that_cannot_be_written() {
    let disk = Disk::default();
    disk.wal.fill();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    append(&mut log, [entry(1, 0, 100)]).await;
    assert_eq!(entries_on(&disk.after_power_cut()).await, [entry(1, 0, 100)]);
}

/// A large entry waits behind a small one, and leaves no room for it among the newest in memory.
#[tokio::test]
async fn an_entry_is_read_and_survives_a_power_cut_while_the_database_takes_it_over() {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    log.limit_tail_bytes(20_000);
    let entries = [entry(1, 0, 100), entry(1, 1, 100_000)];
    let syncs = (disk.wal.syncs(), disk.database.syncs());
    disk.stick(true);
    log.append([entries[0].clone()], IOFlushed::noop()).await.unwrap();
    disk.wal.wait_for_sync_after(syncs.0);
    log.append([entries[1].clone()], IOFlushed::noop()).await.unwrap();
    disk.wal.stick(false);
    disk.database.wait_for_sync_after(syncs.1);
    let (read, left) = (log.try_get_log_entries(..).await, disk.after_power_cut());
    disk.stick(false);
    assert!(read.unwrap() == entries);
    assert_eq!(entries_on(&left).await, entries[..1]);
}

#[tokio::test]
async fn appends_that_wait_share_a_record() {
    let disk = Disk::default();
    let mut log = with_wal(disk.open(Planted::NONE).unwrap()).await;
    let syncs = disk.wal.syncs();
    disk.stick(true);
    for index in 0..5 {
        // Only one in the middle says what is committed.
        log.save_committed((index >= 2).then(|| log_id(1, 0))).await.unwrap();
        log.append([entry(1, index, 100)], IOFlushed::noop()).await.unwrap();
        disk.wal.wait_for_sync_after(syncs);
    }
    disk.stick(false);
    log.flushed().wait_for(|end| *end == 5).await.unwrap();
    assert_eq!(disk.wal.syncs(), syncs + 2);
    let mut left = disk.after_power_cut().open(Planted::NONE).unwrap();
    assert_eq!(
        left.try_get_log_entries(..).await.unwrap(),
        [0, 1, 2, 3, 4].map(|index| entry(1, index, 100))
    );
    assert_eq!((left.read_committed().await.unwrap(), left.bytes()), (Some(log_id(1, 0)), log.bytes()));
}

#[tokio::test]
async fn until_it_is_allowed_the_write_ahead_file_stays_empty() {
    let disk = Disk::default();
    let mut log = disk.open(Planted::NONE).unwrap();
    for index in 0..3 {
        append(&mut log, [entry(1, index, 100)]).await;
    }
    assert_eq!(disk.wal.change(|bytes| bytes.len()), 0);
}

/// Appends of all sizes, truncations, cuts and votes, through many turns, and with little of the log in memory.
#[tokio::test]
async fn after_any_steps_and_a_power_cut_the_log_has_exactly_what_was_acknowledged() {
    for seed in 0..12 {
        let (mut random, mut disk) = (StdRng::seed_from_u64(seed), Disk::default());
        let (mut expected, mut next, mut term, mut committed) = (Vec::<Entry>::new(), 0, 1, None);
        for _start in 0..3 {
            let mut log = disk.open(Planted::NONE).unwrap();
            assert!(log.try_get_log_entries(..).await.unwrap() == expected, "seed {seed}");
            assert_eq!(log.read_committed().await.unwrap(), committed, "seed {seed}");
            log.limit_tail_bytes([20_000, u64::MAX][seed as usize % 2]);
            log.use_wal();
            // With the higher number the file fills up.
            let one_in = [10, 1000][seed as usize / 2 % 2];
            for _step in 0..random.random_range(1..400) {
                let at = random.random_range(0..=expected.len());
                match (random.random_range(0..3 * one_in), expected.get(at).map(|entry| entry.log_id)) {
                    (0, Some(last)) => {
                        log.truncate_after(Some(last)).await.unwrap();
                        expected.truncate(at + 1);
                        (next, term) = (last.index + 1, term + 1);
                    }
                    (1, Some(upto)) => {
                        log.purge(upto).await.unwrap();
                        expected.drain(..=at);
                    }
                    (2, _) => log.save_vote(&vote(term)).await.unwrap(),
                    (kind, _) => {
                        committed = expected.first().map(|entry| entry.log_id).or(committed);
                        log.save_committed(committed).await.unwrap();
                        let bytes = random.random_range(0..if kind == 3 { 100_000 } else { 3000 });
                        let new = next..next + random.random_range(1..4);
                        next = new.end;
                        expected.extend(new.clone().map(|index| entry(term, index, bytes)));
                        append(&mut log, new.map(|index| entry(term, index, bytes))).await;
                    }
                }
            }
            assert!(log.try_get_log_entries(..).await.unwrap() == expected, "seed {seed}");
            disk = disk.after_power_cut();
        }
        assert!(entries_on(&disk).await == expected, "seed {seed}");
    }
}
