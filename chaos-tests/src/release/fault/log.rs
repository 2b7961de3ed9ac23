//! Bit flips in `raft/log.redb` and `raft/log.wal`.
//!
//! A tag is pushed first and looked up in the files, so that the flips hit the part of the log that is in use.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::{Hold, PlannedFault, Struck, member};
use crate::image::MANIFEST;
use crate::release::WAIT_LIMIT;
use crate::release::testbed::{CorruptLog, KEPT, Reaction, Remedy};
use crate::wait::until_ok;

/// The format of `log.wal`: after the first page, each record starts a page with its turn (8 bytes) and length (4
/// bytes), and ends with a CRC.
const PAGE: usize = 4096;
const HEADER: usize = 12;
const CRC: usize = 8;
/// More bits than a checksum can correct.
const MANY: usize = 8;

/// Where the bits flip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// Several bits of the last record of `log.wal`, after a crash.
    LastRecord,
    /// An acknowledged entry in `log.redb`, after a clean stop.
    Database,
    /// An acknowledged entry and random bytes of both files, while the node runs.
    RunningNode,
    /// One bit of any record of `log.wal`, after a crash.
    AnyRecord,
    /// Random bytes of both files, after a crash.
    Anywhere,
}

const TARGETS: [Target; 5] =
    [Target::LastRecord, Target::Database, Target::RunningNode, Target::AnyRecord, Target::Anywhere];

impl PlannedFault<'_> {
    pub(super) async fn flip_log_bits(&mut self) -> Result<Struck> {
        let target = TARGETS[self.nth as usize % TARGETS.len()];
        let raft = self.testbed.node(self.node).data_dir.join("raft");
        let (database, wal) = (raft.join("log.redb"), raft.join("log.wal"));
        let tag = self.push_tag_into(&wal).await?;
        let (testbed, node, rng) = (&mut *self.testbed, self.node, &mut *self.rng);
        let output_len = fs::read(&testbed.node(node).log)?.len();
        match target {
            Target::RunningNode => (),
            Target::Database => member::stop(testbed, node)?,
            _ => testbed.kill(node),
        }

        let records = newest_records(&fs::read(&wal)?);
        let (expected, evidence) = match target {
            Target::LastRecord => {
                let last = records.last().context("log.wal has no record")?;
                flip(&wal, &last.clone().sample(rng, MANY), rng)?;
                (Reaction::Starts, format!("{MANY} bits of the last record of log.wal"))
            }
            Target::AnyRecord => {
                let record = records.choose(rng).context("log.wal has no record")?;
                flip(&wal, &[rng.random_range(record.clone())], rng)?;
                (Reaction::Starts, format!("a bit of one of {} records of log.wal", records.len()))
            }
            Target::Database => {
                let copies = occurrences(&fs::read(&database)?, &tag);
                ensure!(!copies.is_empty(), "log.redb does not have the entry after a clean stop");
                flip(&database, &copies, rng)?;
                (Reaction::Exits, "a bit of an entry in log.redb".to_owned())
            }
            Target::RunningNode | Target::Anywhere => {
                let mut flipped = 0;
                for file in [&database, &wal] {
                    let bytes = fs::read(file)?;
                    // Most of both files is zeros that nothing reads.
                    let mut offsets = (0..bytes.len()).filter(|at| bytes[*at] != 0).sample(rng, MANY);
                    offsets.extend(
                        occurrences(&bytes, &tag).into_iter().filter(|_| target == Target::RunningNode),
                    );
                    flip(file, &offsets, rng)?;
                    flipped += offsets.len();
                }
                let state = if target == Target::RunningNode { "running" } else { "dead" };
                (Reaction::Either, format!("{flipped} bits of both files, under a {state} node"))
            }
        };
        let remedy = if rng.random() { Remedy::Repair } else { Remedy::Replace };
        testbed.machines[node].corrupt_log = Some(CorruptLog::new(expected, remedy, output_len));
        Ok((Hold::CorruptLog { crashes: rng.random() }, Some(evidence)))
    }

    /// Pushes a new tag until the newest records of `wal` have it, and returns it.
    async fn push_tag_into(&self, wal: &Path) -> Result<String> {
        let (client, manifest) = (&self.testbed.machines[self.node].client, &self.testbed.layers.manifest);
        until_ok("log.wal has an acknowledged entry", WAIT_LIMIT, async || {
            let tag = format!("flip-{:016x}", rand::random::<u64>());
            let response = client.put_manifest(KEPT, &tag, MANIFEST, manifest.clone()).await?;
            ensure!(response.status == 201, "{response}");
            let bytes = fs::read(wal)?;
            let has_tag = |record: Range<usize>| !occurrences(&bytes[record], &tag).is_empty();
            ensure!(newest_records(&bytes).into_iter().any(has_tag), "it is not in the file");
            Ok(tag)
        })
        .await
    }
}

/// The records of the newest turn, which always starts on the second page. Records of earlier turns may follow them.
fn newest_records(wal: &[u8]) -> Vec<Range<usize>> {
    let header = |at: usize| {
        let (turn, length) = wal.get(at..at + HEADER)?.split_first_chunk::<8>()?;
        let end = at + HEADER + u32::from_be_bytes(length.try_into().ok()?) as usize + CRC;
        (end <= wal.len()).then_some((u64::from_be_bytes(*turn), at..end))
    };
    let first = header(PAGE).filter(|(turn, _)| *turn > 0);
    let records = std::iter::successors(first, |(turn, record)| {
        header(record.end.next_multiple_of(PAGE)).filter(|(next, _)| next == turn)
    });
    records.map(|(_, record)| record).collect()
}

fn occurrences(bytes: &[u8], text: &str) -> Vec<usize> {
    let text = text.as_bytes();
    (0..bytes.len()).filter(|at| bytes[*at] == text[0] && bytes[*at..].starts_with(text)).collect()
}

/// Flips a random bit at each offset.
fn flip(path: &Path, offsets: &[usize], rng: &mut StdRng) -> Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    for at in offsets {
        let mut byte = [0];
        file.read_exact_at(&mut byte, *at as u64)?;
        file.write_all_at(&[byte[0] ^ (1 << rng.random_range(0..8))], *at as u64)?;
    }
    Ok(file.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_an_earlier_turn_are_not_among_the_newest() {
        let mut wal = vec![0; 8 * PAGE];
        assert_eq!(newest_records(&wal), []);
        for (page, turn, length) in [(1, 7_u64, 5_000_u32), (3, 7, 10), (4, 6, 10)] {
            wal[page * PAGE..][..8].copy_from_slice(&turn.to_be_bytes());
            wal[page * PAGE + 8..][..4].copy_from_slice(&length.to_be_bytes());
        }
        assert_eq!(newest_records(&wal), [PAGE..PAGE + 5_020, 3 * PAGE..3 * PAGE + 30]);
    }
}
